"""The input of a call that ends without a worker, in its record and in the report to its error plug."""

import json
from typing import Any

import pytest

from flowctl.model.calls.joining import ExpiredValue, Slot
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import MAX_SENT
from flowctl.model.networks.flow import PlugKind
from flowctl.model.networks.waits import Join
from flowctl.planning.unrun_calls import Destination, UnrunCall, outcome, timed_out
from tests.support.flows import NET, NOW, plug
from tests.support.stores import message

TEXT = "x" * 100_000


def destination(**fields: Any) -> Destination:
    errors = [plug("parse.rows", "log.write", kind=PlugKind.ERROR)]
    return Destination(
        queue=f"{NET}.parse.rows", network=NET, socket="parse.rows", error_plugs=errors, **fields
    )


def slot(argument: str, value: object, **fields: Any) -> Slot:
    sent = message(argument, body=json.dumps(value).encode(), **fields)
    return Slot(socket=f"{NET}.parse.rows", key="", argument=argument, message=sent)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({}, {"b": TEXT, "a": 1}), ({"is_gather": True}, [TEXT, 1]), ({"waits": "ab"}, [1, TEXT])],
    ids=["join", "gather", "wait for all"],
)
def test_a_complete_join_expires_with_all_its_values(
    fields: dict[str, Any], expected: object
) -> None:
    slots = [slot("b", TEXT), slot("c", None, content_type=ABSENT), slot("a", 1)]
    failure = Failure(type="expired", message="too late")
    unrun = UnrunCall(message=slots[-1].message, destination=destination(**fields), failure=failure)
    finished, _ = outcome(unrun, NOW, slots)
    (report,) = finished.outgoing
    assert json.loads(report.message.body)["input"] == json.loads(finished.given.text) == expected


@pytest.mark.slow
def test_a_value_that_no_report_can_hold_becomes_a_dead_letter() -> None:
    value = ExpiredValue(slot=slot("a", "x" * (MAX_SENT - 10)), field="", present=("a",))
    report, letter = timed_out(value, destination(), Join(timeout=1), "ab", NOW).outgoing
    assert json.loads(report.message.body)["input"] is None
    assert letter.queue == f"{NET}.parse.rows.dead"


@pytest.mark.parametrize(("sent_with", "expected"), [("", "high"), ("low", "low")])
def test_the_report_of_an_expired_call_inherits_the_priority_of_its_task(
    sent_with: str, expected: str
) -> None:
    unrun = UnrunCall(
        message=message("a", priority=sent_with),
        destination=destination(priority="high"),
        failure=Failure(type="expired", message="too late"),
    )
    (report,) = outcome(unrun, NOW)[0].outgoing
    assert report.message.priority == expected
