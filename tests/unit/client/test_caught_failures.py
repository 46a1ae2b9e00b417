"""How the failures around `catch`, `always` and deadlines are reported, and polls."""

from collections.abc import Iterator
from typing import Any

import pytest

from flowctl import App, Composition, Context, Failure, Handle, LocalFlow, Retry, parallel
from flowctl.errors import CallFailed, Refused
from flowctl.features.monitoring.services import checks
from flowctl.model.calls.call_events import BATCH, Attempt, unpack
from flowctl.model.calls.call_totals import totals_of
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.calls.call_tables import calls as calls_table
from flowctl.output.render.calls.call_tables import failure_text
from flowctl.output.render.calls.cancellations import cancelled_call, describe_cancellation
from flowctl.services.calls import calls, cancellations, run_states
from flowctl.services.queues import queues
from flowctl.services.repairs import (
    failed_calls,
    replays,
    retry_checks,
    retrying,
    unhandled_failures,
)
from flowctl.services.runs import found_runs, run_cancellations
from flowctl.state.db.unsettled_calls import MAY_BE_SILENT
from flowctl.tui.core.targets import Target
from flowctl.tui.views.calls import CHANGES

app = App("trips")
broken: set[str] = set()
ran: list[str] = []


@app.task
def book(name: str) -> str:
    if name in broken:
        raise KeyError(name)
    return name


@app.task
def wait() -> str:
    raise Retry(after="1m")


@app.task
def rescue(failure: Failure) -> str:
    return failure.type


@app.task
def undo(failure: Failure | None) -> None:
    if "undo" in broken:
        raise ConnectionError("undo")
    ran.append("undo")


@app.task(context=True)
def slow_undo(context: Context, failure: Failure | None) -> None:
    if context.attempt == 1:
        raise Retry(after="1m")
    ran.append("undo")


@app.task
def bookings() -> Composition[tuple[str, str]]:
    return parallel(wait.s(), book.s("hotel").then(book))


@app.task(tags={"trip": "number"})
def rescued(number: int) -> Composition[Any]:
    return (bookings.s() | book.s("car")).catch(rescue)


@app.task
def undone() -> Composition[str]:
    return book.s("hotel").always(undo)


@app.task
def nested() -> Composition[str]:
    return undone.s().then(book)


@app.task
def late() -> Composition[str]:
    return wait.s().options(deadline="5m")


@app.task
def late_and_undone() -> Composition[str]:
    return wait.s().always(undo).options(deadline="5m")


@app.task
def late_and_failed() -> Composition[tuple[str, str]]:
    return parallel(wait.s(), book.s("hotel")).options(deadline="5m")


@app.task
def some_undone(is_chain: bool) -> Composition[list[str]]:
    item = book.always(undo) | book if is_chain else book.always(undo)
    return item.map(["hotel", "car"], on_failure="omit")


@app.task
def plugged() -> Composition[str]:
    return nested.s()


@app.task
def unguarded() -> Composition[str]:
    return book.s("hotel")


@app.task
def report(failure: dict[str, object]) -> None:
    ran.append("report")


@app.task(context=True, retry=2)
def shaky_poll(context: Context, errors: list[int]) -> str:
    if context.attempt in errors:
        raise KeyError("a short outage")
    if context.attempt < max(errors):
        raise Retry(after=1)
    return "ready"


@app.task(context=True, retry=1)
def poll(context: Context) -> int:
    if context.attempt == 31:
        raise ConnectionError("502")
    if context.attempt < 40:
        raise Retry(after="2s")
    return context.attempt


app.plug(plugged, report, on="error")
app.plug(unguarded, report, on="error")


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    """A flow whose end fails the test for a failure that nothing has received."""
    ran.clear()
    broken.clear()
    broken.add("hotel")
    with LocalFlow() as opened:
        yield opened


def state(flow: LocalFlow, handle: Handle[Any]) -> RunState:
    return run_states.read(flow._control, handle.id)


def attempts(flow: LocalFlow, socket: str) -> list[Attempt]:
    notes = flow._control.store._database.execute(f"SELECT note FROM event WHERE kind = '{BATCH}'")
    return [one for (note,) in notes for one in unpack(note).attempts if one.socket == socket]


def test_a_run_whose_failures_were_caught_is_done(flow: LocalFlow) -> None:
    handle = rescued.send(7)
    control = flow._control
    assert handle.result() == "KeyError"
    assert handle.run_result(rescued) == "KeyError"
    ended = state(flow, handle)
    assert (ended.status, ended.failed, ended.cancelled, ended.caught) == (RunStatus.DONE, 0, 0, 2)
    [found] = found_runs.find(control, ("trip=7",)).rows
    assert found.status is RunStatus.DONE
    assert [row.failed for row in control.store.traffic.calls.run_totals([handle.id])] == [0]
    assert flow.failures() == []
    assert failed_calls.failures(control, failed_calls.Choice()) == []
    assert checks.recent_failures(control) == []
    assert checks.failed_runs(control) == []
    assert queues.all_messages(control, "trips.tasks.book.dead") == []
    totals = totals_of(attempts(flow, "tasks.book"))
    assert (totals["caught"], totals["failed"]) == (1, 0)


def test_a_caught_failure_is_shown_but_not_retried(flow: LocalFlow) -> None:
    handle = rescued.send(7)
    [step] = [call for call in handle.trace() if call.socket == "tasks.book"]
    assert step.status is CallStatus.FAILED
    assert failure_text(step) == "caught: KeyError: 'hotel'"
    (row,) = calls_table([step], flow._control.clock.now()).items
    for document in (row, builtin(step)):  # in a list, and in the view of a run
        target = Target("call", step.id, document=document)
        assert "call.retry" not in [
            action.id for action in CHANGES if action.when and action.when(target)
        ]
    with pytest.raises(Refused, match="was caught"):
        retrying.retry(flow._control, [step], named=True)
    with pytest.raises(CallFailed, match="KeyError"):
        handle.run_result(book)


def test_kept_failures_do_not_hide_the_results_of_a_task(flow: LocalFlow) -> None:
    handle = book.map(["hotel", "car"], on_failure="keep").send()
    assert handle.run_result(book) == "car"
    assert (state(flow, handle).status, state(flow, handle).caught) == (RunStatus.DONE, 1)


def test_a_second_retry_does_not_restart_a_composition_whose_handler_is_queued(flow):
    broken.add("undo")
    late_and_undone.send()
    flow.advance("6m")
    with pytest.raises((ConnectionError, CallFailed)):
        flow.check()
    control = flow._control
    for expected in (["tasks.undo"], []):
        chosen, _ = retry_checks.retriable(
            control, failed_calls.failures(control, failed_calls.Choice())
        )
        assert [call.socket for call in chosen] == expected
        retrying.retry(control, chosen)
    broken.clear()
    flow.resume()
    assert ran == ["undo"]


FINAL = {
    "passed on": (undone.send, "KeyError"),
    "passed on inside": (nested.send, "KeyError"),
    "passed on, sent": (lambda: book.s("hotel").always(undo).send(), "KeyError"),
    "deadline": (late.send, "deadline"),
    "deadline, sent": (lambda: wait.s().options(deadline="5m").send(), "deadline"),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", FINAL)
def test_a_final_failure_is_reported_once_and_ends_with_a_replay(
    flow: LocalFlow, case: str
) -> None:
    send, type_ = FINAL[case]
    handle = send()
    flow.advance("6m")
    control = flow._control
    with pytest.raises((KeyError, CallFailed), match=r"hotel|deadline"):
        flow.check()
    [failed] = failed_calls.failures(control, failed_calls.Choice())
    assert failed.failure.type == type_
    assert (state(flow, handle).status, state(flow, handle).failed) == (RunStatus.FAILED, 1)
    assert unhandled_failures.find(control).rows == [failed]
    with pytest.raises(CallFailed, match=type_):
        handle.run_result(rescue)
    remedy = f"flowctl replay {handle.id[:12]} starts one again"
    note = f"1 composition skipped after clean-up or a deadline: {remedy}"
    assert retry_checks.retriable(control, [failed]) == ([], [note])
    for call in (failed, handle.call):
        with pytest.raises(Refused, match="cannot continue") as refusal:
            retrying.retry(control, [call], named=True)
        assert f"flowctl replay {handle.id[:12]} " in refusal.value.remedy
    broken.clear()
    repeat = replays.replay(control, handle.id)
    flow.resume()
    expected = RunStatus.RETRYING if type_ == "deadline" else RunStatus.DONE
    assert run_states.read(control, repeat.id).status is expected
    assert calls.find(control, repeat.id).replays == handle.id
    assert unhandled_failures.find(control).rows == []


def test_the_search_for_silent_failures_reads_only_their_index(flow: LocalFlow) -> None:
    flow.load(app)
    query = f"SELECT id FROM call WHERE {MAY_BE_SILENT} ORDER BY finished_at DESC LIMIT 1000"
    plan = flow._control.store._database.execute(f"EXPLAIN QUERY PLAN {query}")
    assert "call_silent" in str(list(plan))


@pytest.mark.parametrize("task", [plugged, unguarded])
def test_an_error_plug_receives_the_failure_of_a_composition(flow: LocalFlow, task: Any) -> None:
    task.send()
    assert ran.count("report") == 1
    assert unhandled_failures.find(flow._control).rows == []
    flow.check()


@pytest.mark.parametrize("has_letter", [True, False])
@pytest.mark.slow
def test_a_clean_up_that_failed_after_a_cancellation_is_retried(
    flow: LocalFlow, has_letter: bool
) -> None:
    broken.add("undo")
    handle = wait.s().always(undo).send()
    handle.cancel(run=True)
    control = flow._control
    assert handle.call.status is CallStatus.CANCELLED
    [failed] = flow.failures()
    assert failed.socket == "tasks.undo"
    assert len(queues.all_messages(control, "trips.tasks.undo.dead")) == 1
    if not has_letter:
        control.store.traffic.parked.clear("trips.tasks.undo.dead")
    assert retry_checks.retriable(control, [failed]) == ([failed], [])
    broken.clear()
    retrying.retry(control, [failed], named=True)
    flow.resume()
    assert ran == ["undo"]
    assert state(flow, handle).status is RunStatus.CANCELLED


@pytest.mark.parametrize("whole", [True, False])
@pytest.mark.slow
def test_a_cancellation_reports_the_clean_up_and_the_run_waits_for_it(
    flow: LocalFlow, whole: bool
) -> None:
    handle = wait.s().always(slow_undo).send()
    control = flow._control
    if whole:
        text = describe_cancellation(run_cancellations.cancel_run(control, handle.id))
    else:
        text = cancelled_call(cancellations.cancel(control, handle.id))
    assert f"its clean-up still runs: flowctl wait run {handle.id}" in text
    flow.resume()
    assert (state(flow, handle).status, ran) == (RunStatus.RETRYING, [])
    with pytest.raises(CallFailed, match="cancelled"):
        handle.result()
    assert (state(flow, handle).status, ran) == (RunStatus.CANCELLED, ["undo"])


def test_map_names_the_index_of_a_mistyped_item() -> None:
    names: list[Any] = ["car", "hotel", 7]
    with pytest.raises(TypeError, match=r"index 2: book\(\): name: expected str, got int 7"):
        book.map(names)


def test_a_cancellation_without_handlers_reports_no_clean_up(flow: LocalFlow) -> None:
    assert not run_cancellations.cancel_run(flow._control, late.send().id).cleans_up


@pytest.mark.slow
def test_polls_use_up_no_retry_and_lengthen_no_backoff(flow: LocalFlow) -> None:
    handle = poll.s().options(deadline="90s").send()
    assert handle.result() == 40
    assert totals_of(attempts(flow, "tasks.poll"))["retrying"] == 1
    query = "SELECT COUNT(*) FROM event WHERE action = 'retried'"
    assert list(flow._control.store._database.execute(query)) == [(7,)]


@pytest.mark.slow
def test_a_task_without_retries_polls_until_its_deadline(flow: LocalFlow) -> None:
    handle = wait.s().options(deadline="1790s").catch(rescue).send()
    assert handle.result() == "deadline"
    assert len(attempts(flow, "tasks.wait")) == 30
    assert state(flow, handle).status is RunStatus.DONE


@pytest.mark.parametrize(
    ("errors", "outcome"), [([1, 2, 4, 5, 7], "ready"), ([2, 3, 4], "KeyError")]
)
@pytest.mark.slow
def test_only_errors_in_a_row_end_a_poll(flow: LocalFlow, errors: list[int], outcome: str) -> None:
    assert shaky_poll.s(errors).options(deadline="1h").catch(rescue).send().result() == outcome


def test_without_a_deadline_each_poll_is_a_retry(flow: LocalFlow) -> None:
    with pytest.raises(CallFailed, match="Retry"):
        poll.s().send().result()


def test_a_missed_deadline_names_its_time_and_the_stopped_steps(flow: LocalFlow) -> None:
    with pytest.raises(
        CallFailed, match=r"deadline of 2m; it was stopped at tasks\.wait; last reason: Retry"
    ):
        parallel(book.s("car"), wait.s()).options(deadline="2m").send().result()


def test_an_error_below_a_deadline_does_not_mention_the_deadline(flow: LocalFlow) -> None:
    with pytest.raises(CallFailed) as raised:
        shaky_poll.s([1, 2, 3]).options(deadline="1h").send().result()
    assert "KeyError: tasks.shaky_poll: 'a short outage'" in str(raised.value)


@pytest.mark.parametrize("is_chain", [False, True])
@pytest.mark.slow
def test_an_item_that_is_omitted_after_its_handler_does_not_fail_the_run(
    flow: LocalFlow, is_chain: bool
) -> None:
    handle = some_undone.send(is_chain)
    assert handle.result() == ["car"]
    ended = state(flow, handle)
    assert (ended.status, ended.failed, ended.cancelled, ended.caught) == (RunStatus.DONE, 0, 0, 1)
    failed = {call.socket for call in handle.trace() if call.status == "failed"}
    assert failed == {"tasks.book", "always", *(["pipeline"] if is_chain else [])}


def test_a_handler_that_passes_on_a_failure_is_not_shown_as_cancelled(flow: LocalFlow) -> None:
    handle = (book.s("car") | book.s("hotel").always(undo)).send()
    assert [call.status for call in handle.trace() if call.socket == "always"] == ["failed"]
    ended = state(flow, handle)
    assert (ended.failed, ended.cancelled, ended.caught) == (1, 0, 1)
    assert len(flow.failures()) == 1


def test_a_refused_retry_after_a_deadline_names_the_deadline(flow: LocalFlow) -> None:
    handle = late_and_failed.send()
    flow.advance("6m")
    with pytest.raises(CallFailed, match="deadline"):
        handle.result()
    control = flow._control
    failed = failed_calls.failures(control, failed_calls.Choice())
    [step] = [call for call in failed if call.socket == "tasks.book"]
    note = "1 call of compositions that cannot continue skipped"
    assert retry_checks.retriable(control, [step]) == ([], [note])
    with pytest.raises(Refused, match="a deadline or another step has ended its composition"):
        retry_checks.refuse_retry(control, step)
    assert len(flow.failures()) == 2


def test_a_missed_deadline_stays_listed_without_the_dead_letter_of_a_step(flow):
    handle = late_and_failed.send()
    flow.advance("6m")
    with pytest.raises(CallFailed, match="deadline"):
        handle.result()
    assert len(flow.failures()) == 2

    assert queues.purge(flow._control, "trips.tasks.book.dead", for_good=True)

    [listed] = unhandled_failures.find(flow._control).rows
    assert (listed.id, listed.failure.type) == (handle.id, "deadline")
