"""What `show run` and `wait` report about runs that are large, have failed or are stuck."""

import re
from datetime import datetime

import pytest

from flowctl import App, Composition, Context, LocalFlow, parallel
from flowctl.client.values import payload
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, new_id
from flowctl.services.calls import calls, run_states
from tests.apps.scoped_app import BROKEN, PLANS, calls_at, entry, flow, inner, review, scatter, work
from tests.support.advice import mentions, run_command

__all__ = ["flow"]
pytestmark = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)


def test_show_run_keeps_its_summary_on_the_screen(flow: LocalFlow) -> None:
    BROKEN.add("item 39")
    later = work.options(delay="1h")
    PLANS["many"] = lambda: (
        work.map([f"item {n}" for n in range(40)], on_failure="keep") | later.s("end")
    )
    run = entry.send("many").id
    code, text = run_command(flow._control, ["show", "run", run])
    assert code == 0
    assert len(text.splitlines()) < 40
    assert re.search(r"tasks\.work +failed", text)
    assert re.search(rf"\d+ more calls: flowctl trace {run[:12]}", text)
    assert re.search(r"running: +0\n", text)
    assert (
        run_command(flow._control, ["show", "run", run, "-o", "json"])[1].count("tasks.work") > 40
    )


def timed_out(flow: LocalFlow, kind: str, name: str) -> tuple[str, list[list[str]]]:
    """Return the error of a wait, and the commands that it advises."""
    code, text = run_command(flow._control, ["-q", "wait", kind, name, "--timeout", "0.01s"])
    assert code == 124
    error, _, remedy = text.partition("try: ")
    return error, [mention.words for mention in mentions(remedy)]


def test_wait_call_reports_a_failure(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    bad, good = work.send("bad").id, work.send("good").id
    control = flow._control
    assert run_command(control, ["wait", "call", good]) == (0, f"call {good} is done\n")
    failure = f"call {bad} has failed: ValueError: bad\n"
    assert run_command(control, ["wait", "call", bad]) == (0, failure)
    assert '"status": "failed"' in run_command(control, ["wait", "call", bad, "-o", "json"])[1]


@pytest.mark.slow
def test_a_gather_that_no_retry_can_continue_is_not_advised_one(flow: LocalFlow) -> None:
    PLANS["late"] = lambda: review.s("late").options(deadline="1h")
    run = scatter.send(["late"]).id
    flow.advance("2h")
    control = flow._control
    commands = [["cancel", "--run", run], ["replay", run[:12]]]
    assert timed_out(flow, "run", run)[1] == commands
    code, refusal = run_command(control, ["errors", "retry", "--run", run])
    assert (code, [own.words for own in mentions(refusal.partition("try: ")[2])]) == (5, commands)
    assert [run_command(control, words)[0] for words in commands] == [0, 0]
    flow.resume()
    assert run_states.read(control, run).has_ended


def test_a_wait_for_a_decision_names_the_approval(flow: LocalFlow) -> None:
    PLANS["ask"] = lambda: review.s("ask") | work
    handle = inner.send("ask")
    approve, reject = timed_out(flow, "call", handle.id)[1]
    assert (approve[0], reject[0]) == ("approve", "reject")
    assert run_command(flow._control, approve)[0] == 0
    flow.resume()
    assert handle.result() == "ask"


def test_a_wait_for_a_paused_task_advises_to_resume_it(flow: LocalFlow) -> None:
    assert run_command(flow._control, ["pause", "tasks.work"])[0] == 0
    (resume,) = timed_out(
        flow, "run", calls.send(flow._control, flow._socket("tasks.work"), [payload("a")])[0]
    )[1]
    assert resume == ["resume", "scopes/tasks.work"]
    assert run_command(flow._control, resume)[0] == 0


orders = App("orders")


@orders.task
def charge(name: str) -> str:
    if name in BROKEN:
        raise ValueError(name)
    return name


@orders.task(limit={"concurrency": 1, "covers": "composition"})
def fulfil(name: str) -> Composition[str]:
    return charge.s(name)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["run", "call"])
@pytest.mark.parametrize("choice", [0, 1], ids=["retry", "rm"])
def test_a_held_call_names_the_failure_ahead_of_it(flow: LocalFlow, kind: str, choice: int) -> None:
    flow.load(orders)
    BROKEN.add("first")
    first, second = fulfil.send("first"), fulfil.send("second")
    BROKEN.clear()
    error, commands = timed_out(flow, kind, second.id)
    assert f"held: waits for the limit, until the failed composition {first.id} is" in error
    assert run_command(flow._control, commands[choice])[0] == 0
    flow.advance("1m")
    assert second.result() == "second"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["run", "call"])
def test_wait_fails_on_request_for_work_that_has_not_succeeded(flow: LocalFlow, kind: str) -> None:
    BROKEN.add("bad")
    PLANS["ask"] = lambda: review.s("ask")
    good, bad, waiting = work.send("good").id, work.send("bad").id, inner.send("ask")
    waiting.cancel()
    flow.load(orders)
    fulfil.send("bad")  # it keeps the only place
    expired = fulfil.options(expires="1m").send("late").id
    flow.advance("2m")

    def code(*names: str) -> int:
        return run_command(flow._control, ["wait", kind, *names, "--exit-code", "--timeout=1s"])[0]

    assert [code(name) for name in (good, bad, waiting.id, expired)] == [0, 1, 1, 1]
    assert [code(bad, good), code(good, bad), code(bad, expired)] == [3, 3, 1]
    assert run_command(flow._control, ["wait", kind, bad])[0] == 0


def test_the_exit_code_of_wait_needs_the_end_of_a_run_or_call(flow: LocalFlow) -> None:
    words = ["wait", "processor", "tasks", "--for", "exists", "--exit-code"]
    assert "warning: --exit-code has no effect" in run_command(flow._control, words)[1]


def test_a_dry_run_refuses_what_the_replay_refuses(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    ended, failed = work.s("a").then(work).send().id, work.s("bad").then(work).send().id
    for words in ([ended], [failed, "--input", '"b"'], [work.send("c").id, "--input", "{"]):
        refusal = run_command(flow._control, ["replay", *words])
        assert refusal[0] != 0
        assert run_command(flow._control, ["replay", *words, "--dry-run"]) == refusal


def test_the_cancellation_of_a_run_is_advised_only_while_it_has_an_effect(flow: LocalFlow) -> None:
    PLANS["ask"] = lambda: work.s("first") | review
    step = calls_at(inner.send("ask"), "work")[0]
    assert "cancel --run" in run_command(flow._control, ["cancel", step.id])[1]
    text = run_command(flow._control, ["cancel", work.send("done").id])[1]
    assert text.endswith("there is nothing to cancel, and its run is done\n")


def lose_connection(*_: object, **__: object) -> int:
    raise BrokerUnavailable("no connection")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plan", "is_all"), [("call", False), ("step", False), ("step", True), ("map", False)]
)
def test_a_retry_that_an_earlier_release_has_left_half_done_is_completed_as_advised(
    flow: LocalFlow, plan: str, is_all: bool
) -> None:
    control = flow._control
    BROKEN.add("bad")
    PLANS["step"] = lambda: work.s("bad") | work
    PLANS["map"] = lambda: parallel(work.s("bad"), work.s("bad"), work.s("good"))
    other = work.send("bad").id
    run = (work.send("bad") if plan == "call" else inner.send(plan)).id
    BROKEN.clear()
    control.store.traffic.retries.reopen(list(control.store.traffic.parked.letters_of_runs([run])))
    for words in (["errors", "retry", run], ["-q", "wait", "run", run, "--timeout", "0.01s"]):
        (advised,) = mentions(run_command(control, words)[1])
        assert advised.words == ["errors", "retry", "--run", run]
    assert run_command(control, ["errors", "retry", "--all"] if is_all else advised.words)[0] == 0
    flow.resume()
    assert run_states.read(control, run).status == "done"
    assert run_states.read(control, other).status == ("done" if is_all else "failed")


@pytest.mark.slow
@pytest.mark.parametrize("has_letter", [True, False])
def test_the_scheduler_completes_a_retry_that_an_outage_has_interrupted(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, has_letter: bool
) -> None:
    control = flow._control
    BROKEN.add("bad")
    handle = (work.s("bad") | work).send()
    if not has_letter:
        assert control.store.traffic.parked.delete_letters([calls_at(handle, "work")[0].id])
    BROKEN.clear()
    with monkeypatch.context() as outage:
        outage.setattr(control.broker, "publish", lose_connection)
        assert run_command(control, ["errors", "retry", handle.id])[0] == 0
    flow.advance("10s")
    assert run_states.read(control, handle.id).status == "done"


def test_the_cancellation_of_a_failed_step_advises_that_of_its_run(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    (step,) = calls_at((work.s("bad") | work).send(), "work")
    (advised,) = mentions(run_command(flow._control, ["cancel", step.id])[1].partition("try:")[2])
    assert advised.words == ["cancel", "--run", step.id]


bank = App("bank")
ATTEMPTS: list[int] = []


@bank.task(retry={"max": 2, "backoff": "1s"}, context=True)
def debit(context: Context, amount: int) -> int:
    ATTEMPTS.append(context.attempt)
    raise ConnectionError(amount)


@bank.task(tags={"customer": "name"})
def remind(name: str) -> None:
    pass


@bank.task
def remind_later(name: str) -> None:
    remind.options(delay="1h").send(name)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["errors", "queue", "input", "record"])
def test_a_retried_call_has_all_its_automatic_retries_again(flow: LocalFlow, way: str) -> None:
    control = flow._control
    flow.load(bank)
    ATTEMPTS.clear()
    handle = (debit.s(1) | debit).send()
    flow.advance("1m")
    (step,) = calls_at(handle, "debit")
    dead = QueueName("bank.tasks.debit.dead")
    words = ["queue", "retry", dead] if way == "queue" else ["errors", "retry", step.id]
    for _ in range(2):
        assert way != "record" or control.store.traffic.parked.delete_letters([step.id])
        assert run_command(control, words + ["--input", "2"] * (way == "input"))[0] == 0
        flow.advance("1m")
    assert ATTEMPTS == [1, 2, 3, 3, 4, 5, 5, 6, 7]
    assert run_states.read(control, handle.id).status == "failed"


def untagged_reminder(sent_at: datetime) -> Outgoing:
    message = Message.first(CallId(new_id()), Value(b'"ana"'), sent_at=sent_at)
    return Outgoing(queue=QueueName(f"{bank.name}.tasks.remind"), message=message)


def test_a_cancellation_by_a_tag_stops_calls_that_have_no_tags_yet(flow: LocalFlow) -> None:
    flow.load(bank)
    flow.pause()
    queued = untagged_reminder(flow._control.clock.now())
    flow._control.broker.publish([queued])
    other = remind.send("bob")

    code, text = run_command(flow._control, ["cancel", "--tag", "customer=ana"])
    flow.resume()

    assert (code, "that call will not start" in text) == (0, True)
    assert (remind.handle(queued.message.id).status, other.status) == ("cancelled", "finished")
