"""What is committed for the failures of calls with `at_most_once` or `hide_input`."""

import json
from dataclasses import replace

import pytest
from celery.exceptions import TimeLimitExceeded

from agentd.runtime.failures import failure_of
from agentd.runtime.values import Fault, ProgramError
from agentd.worker.call.emitted_events import emission
from agentd.worker.call.input_masks import has_secrets, mask_of
from agentd.worker.call.masking import Mask
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Send
from agentd.worker.commit.commits import commit_of, unrun_commits
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.flow import PlugKind, Track
from flowctl.model.networks.limits import Retry
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.portable.formats.type_marks import box, marked
from tests.support import flows


@pytest.mark.parametrize("kind", ["killed", "memory", "MemoryError", "interrupted", "timeout"])
def test_a_call_that_was_ended_from_outside_is_not_retried(kind: str) -> None:
    route = replace(flows.route(), socket=flows.socket(at_most_once=True, retry=Retry(max=3)))
    ended = flows.outcome(failure=Failure(type=kind, message="it ended"))
    (letter,) = commit_of(flows.item(route), ended).finished.outgoing
    assert letter.queue == "shop.parse.rows.dead"
    assert "`at_most_once`" in letter.message.reason


def status_after(outcome: CallEnd) -> CallStatus:
    """Return the status of a call with `at_most_once` and `retry` after an attempt."""
    route = replace(flows.route(), socket=flows.socket(at_most_once=True, retry=Retry(max=3)))
    return commit_of(flows.item(route), outcome).finished.call.status


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (KeyError("tea"), CallStatus.RETRYING),
        (ProgramError("declined"), CallStatus.RETRYING),
        (Fault("result", "it cannot be sent as JSON"), CallStatus.FAILED),
        (Fault("command", "the program exited before it answered"), CallStatus.FAILED),
        (TimeLimitExceeded(1), CallStatus.FAILED),
    ],
)
def test_only_an_error_of_the_function_is_retried(error: Exception, status: CallStatus) -> None:
    head = failure_of(error)
    outcome = flows.outcome(failure=Failure(type=head["type"], message=head["message"]))
    outcome.classes = tuple(head.get("classes", ()))
    assert status_after(outcome) is status


def test_a_function_that_has_returned_does_not_start_again_for_its_sends() -> None:
    outcome = flows.outcome(sends=(Send("removed.task", "", 0.0, "{}"),))
    assert status_after(outcome) is CallStatus.FAILED


def test_a_field_of_the_user_hides_nothing() -> None:
    errors = flows.plug("parse.rows", "store.save", kind=PlugKind.ERROR)
    call = flows.item(flows.route(errors), body=b'{"form":{"$hidden":true}}')
    failed = flows.outcome(failure=Failure(type="KeyError", message="tea"))
    (report,) = commit_of(call, failed).finished.outgoing
    assert json.loads(report.message.body)["input"] == {"form": {"$hidden": True}}


@pytest.mark.parametrize("has_run", [True, False])
@pytest.mark.parametrize("padding", [0, 100_000])
def test_only_the_dead_letter_has_a_hidden_input(has_run: bool, padding: int) -> None:
    errors = flows.plug("parse.rows", "store.save", kind=PlugKind.ERROR)
    route = replace(flows.route(errors), socket=flows.socket(hide_input=True))
    call = flows.item(route, body=b'"hunter2%b"' % (b" " * padding))
    failure = Failure(type="schema", message="'hunt...' is too long")
    if has_run:
        finished = commit_of(call, flows.outcome(failure=failure)).finished
    else:
        finished = unrun_commits((), [(call, failure)], flows.NOW)[0].finished
    report, letter = finished.outgoing
    assert b"hunter2" in letter.message.body
    assert "hunt" not in repr((report, letter.message.reason, finished.call, finished.events))
    assert (finished.given.text, finished.given.type) == ("(hidden)", "")


def test_the_values_of_a_hidden_input_are_masked_beside_secrets() -> None:
    route = replace(flows.route(), socket=flows.socket(hide_input=True))
    call = flows.item(route, body=b'{"cards": [{"number": 41111111, "name": "Ann Lee"}], "n": 1}')
    masked = mask_of(call, Mask(["s3cret"])).hide("1 number: 41111111, Ann Lee, s3cret")
    assert masked == "1 number: ***, ***, ***"


def test_a_secret_field_is_recorded_for_programs_and_masked_for_people() -> None:
    body = b'{"n": 1, "login": {"user": "anna", "password": "hush-4711"}}'
    call = flows.item(flows.route(), body=body)
    assert has_secrets(call)

    call.mask = mask_of(call, Mask())
    assert call.mask.hide("anna, hush-4711") == "anna, ***"
    assert commit_of(call, flows.outcome()).finished.given.text == body.decode()
    assert '"password": "***"' in pretty(call.input)


def test_an_excluded_field_of_a_hidden_input_is_masked() -> None:
    route = replace(flows.route(), socket=flows.socket(hide_input=True))
    login = marked({"n": 1}, {"hidden": {"password": box("hunter22")}})
    call = flows.item(route, body=json.dumps(login).encode())
    assert mask_of(call, Mask()).hide("password hunter22") == "password ***"


@pytest.mark.parametrize("ending", ["failed", "retrying", "cancelled", "refused"])
def test_track_none_records_a_failure_without_payloads(ending: str) -> None:
    errors = flows.plug("parse.rows", "store.save", kind=PlugKind.ERROR)
    route = flows.route(errors, track=Track.NONE, retry=Retry(max=int(ending == "retrying")))
    call = flows.item(route, body=b'"hunter2"')
    call.emitted.take(
        emission(call.message, ("shop", "parse.rows"), "data", b'"hunter2"', flows.NOW)
    )
    kind = "cancelled" if ending == "cancelled" else "KeyError"
    failure = Failure(type=kind, message="tea", details=["hunter2"])
    if ending == "refused":
        finished = unrun_commits((), [(call, failure)], flows.NOW)[0].finished
    else:
        finished = commit_of(call, flows.outcome(failure=failure, printed="hunter2")).finished
    assert finished.record
    assert finished.call.status == ending.replace("refused", "failed")
    assert finished.call.failure.message == "tea"
    assert "hunter2" not in repr((finished.call, finished.given, finished.events))
    assert ending == "cancelled" or b"hunter2" in finished.outgoing[0].message.body
