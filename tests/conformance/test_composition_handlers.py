"""When the handlers of `catch` and `always` run, and when deadlines end a part, in both databases."""

from datetime import datetime
from typing import Any

import pytest

from flowctl import CallFailed, Failure, LocalFlow, parallel
from flowctl.features.monitoring.services import checks
from flowctl.model.calls.runs import RunStatus
from flowctl.services import change_log
from flowctl.services.calls import cancellations
from flowctl.services.networks import undo as undoing
from flowctl.services.queues import queues
from flowctl.services.repairs import replays, unhandled_failures
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    RAN,
    after,
    announced,
    calls_at,
    entry,
    flow,
    gathered,
    inner,
    notify,
    on_error,
    recover,
    refuse,
    retry,
    review,
    scatter,
    tidy,
    undo,
    waiting,
    work,
)

__all__ = ["flow"]

skips_time = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
"""On Postgres, timers and deadlines follow the clock of the server."""


def cancel(flow: LocalFlow, handle: Any, scope: str) -> None:
    request = cancellations.request_run if scope == "run" else cancellations.request
    request(flow._control, handle.id)
    flow.resume()


def status(store: Store, handle: Any) -> RunStatus:
    return store.traffic.runs.state(handle.id).status


def failure_of(handle: Any) -> str:
    with pytest.raises(CallFailed) as failed:
        handle.result()
    return failed.value.kind


def dead_letters(flow: LocalFlow, task: str) -> int:
    return len(queues.all_messages(flow._control, f"scopes.tasks.{task}.dead"))


def saga() -> Any:
    hotel = (work.s("hotel") | inner.s("flight")).catch(undo, "hotel")
    return (work.s("car") | hotel).catch(undo, "car")


def test_the_result_of_a_handler_replaces_a_failure(flow: LocalFlow, store: Store) -> None:
    PLANS["top"] = lambda: (work.s("a") | work.s("b")).catch(recover, "spare") | work
    BROKEN.add("a")
    handle = entry.send("top")
    assert (handle.result(), flow.results(after)) == ("spare", ["spare"])
    assert RAN == ["a", "recover spare: ValueError", "spare"]
    assert [call.is_caught for call in calls_at(handle, "work")] == [True, False]
    assert (status(store, handle), flow.results(on_error)) == (RunStatus.DONE, [])
    stored = store.dump()
    assert (stored["canvas"], stored["canvas_node"], stored["canvas_slot"]) == ([], [], [])


def test_after_a_result_only_the_handler_of_always_runs(flow: LocalFlow) -> None:
    PLANS["top"] = lambda: work.s("a").catch(recover, "spare").always(tidy, "files")
    assert entry.call("top") == "a"
    assert RAN == ["a", "tidy files: none"]


def test_handlers_run_around_an_empty_map(flow: LocalFlow) -> None:
    assert work.map([]).always(tidy, "files").call() == []
    assert RAN == ["tidy files: none"]


def test_steps_are_undone_in_reverse_order_and_the_run_fails_once(
    flow: LocalFlow, store: Store
) -> None:
    PLANS["top"] = lambda: saga().always(tidy, "files")
    PLANS["flight"] = lambda: work.s("flight")
    BROKEN.add("flight")
    handle = entry.send("top")
    handlers = ["undo hotel: ValueError", "undo car: ValueError", "tidy files: ValueError"]
    assert ["car", "hotel", "flight", *handlers] == RAN
    assert [call.status for call in calls_at(handle, "undo")] == ["finished"] * 2
    assert (failure_of(handle), store.traffic.runs.state(handle.id).failed) == ("ValueError", 1)
    assert [report["message"] for report in flow.results(on_error)] == ["flight"]
    BROKEN.clear()
    retry(flow)
    assert ["car", "hotel", "flight", *handlers] == RAN


def test_a_caught_failure_ends_the_other_branches_before_its_handler(
    flow: LocalFlow, store: Store
) -> None:
    PLANS["below"] = lambda: review.s("b") | work
    body = parallel(review.s("a") | work, inner.s("below"))
    handle = parallel(body.catch(recover, "spare"), review.s("beside")).send()
    BROKEN.add("a")
    waiting(flow)["a"].approve()
    assert (RAN, list(waiting(flow))) == (["a", "recover spare: ValueError"], ["beside"])
    waiting(flow)["beside"].approve()
    assert (handle.result(), status(store, handle)) == (("spare", "beside"), RunStatus.DONE)


def test_a_failure_that_is_passed_on_ends_the_other_branches(flow: LocalFlow) -> None:
    BROKEN.add("a")
    beside = review.s("beside").always(tidy, "beside")
    handle = parallel(work.s("a").always(tidy, "own"), beside).send()
    assert RAN == ["a", "tidy own: ValueError", "tidy beside: cancelled"]
    assert (failure_of(handle), waiting(flow)) == ("ValueError", {})


@pytest.mark.slow
def test_a_task_that_raises_a_type_of_flowctl_fails_as_any_other(
    flow: LocalFlow, store: Store
) -> None:
    for kind in ("cancelled", "rejected", "removed", "expired", "skipped", "incomplete"):
        BROKEN.add(kind)
        body = parallel(refuse.s(kind), review.s(kind))
        caught = body.catch(recover, "spare").send()
        assert (RAN[-1], status(store, caught)) == (f"recover spare: {kind}", RunStatus.DONE)
        assert refuse.map([kind], on_failure="omit").call() == []
        handle = body.send()
        waiting(flow)[kind].approve()
        assert (failure_of(handle), store.traffic.runs.state(handle.id).failed) == (kind, 1)
        assert unhandled_failures.find(flow._control).rows == []
        BROKEN.clear()
        retry(flow)
        assert (handle.result(), status(store, handle)) == ((kind, kind), RunStatus.DONE)


def test_a_rejection_is_caught(flow: LocalFlow, store: Store) -> None:
    handle = (review.s("a") | work).catch(recover, "spare").send()
    waiting(flow)["a"].reject()
    assert (handle.result(), RAN) == ("spare", ["recover spare: rejected"])
    assert status(store, handle) is RunStatus.DONE


def test_a_list_keeps_failures_beside_results(flow: LocalFlow, store: Store) -> None:
    BROKEN.add("b")
    handle = work.map(["a", "b", "c"], on_failure="keep").send()
    first, failure, last = handle.result()
    assert isinstance(failure, Failure)
    assert (first, failure.type, failure.input, last) == ("a", "ValueError", {"name": "b"}, "c")
    assert status(store, handle) is RunStatus.DONE


def test_items_that_a_caught_failure_ends_do_not_fail_the_run(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.add("a")
    body = parallel(review.map(["b"], on_failure="omit"), work.s("a"))
    handle = body.catch(recover, "spare").send()
    assert (handle.result(), status(store, handle)) == ("spare", RunStatus.DONE)


def test_the_retry_of_a_failed_handler_continues_the_composition(flow: LocalFlow) -> None:
    PLANS["top"] = lambda: work.s("a").always(tidy, "files") | work
    BROKEN.add("files")
    handle = entry.send("top")
    assert failure_of(handle) == "KeyError"
    BROKEN.clear()
    retry(flow)
    assert flow.results(after) == ["a"]
    assert RAN == ["a", "tidy files: none", "tidy files: none", "a"]


def test_an_outer_handler_gets_the_failure_of_an_inner_one_which_is_a_dead_letter(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.update({"a", "files"})
    body = parallel(work.s("a").always(tidy, "files") | work, review.s("beside"))
    handle = body.catch(recover, "spare").send()
    assert (handle.result(), RAN[-1]) == ("spare", "recover spare: KeyError")
    assert (dead_letters(flow, "tidy"), status(store, handle)) == (1, RunStatus.FAILED)
    BROKEN.clear()
    retry(flow)
    assert (RAN[3:], status(store, handle)) == (["tidy files: ValueError"], RunStatus.DONE)


@pytest.mark.slow
@pytest.mark.parametrize("broken", [{"files"}, {"a", "files"}])
@pytest.mark.parametrize("handler", ["files", "returns"])
@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
def test_an_outer_handler_gets_the_failure_of_one_that_was_retried_meanwhile(
    flow: LocalFlow, store: Store, broken: set[str], handler: str
) -> None:
    BROKEN.update(broken)
    PLANS["slow"] = lambda: review.s("may delete")
    PLANS["returns"] = lambda: refuse.s("files")
    body = parallel(review.s("beside").always(tidy, "slow"), work.s("a").always(tidy, handler))
    handle = body.catch(recover, "spare").send()
    BROKEN.clear()
    retry(flow)
    assert (dead_letters(flow, "tidy"), dead_letters(flow, "refuse")) == (0, 0)
    assert calls_at(handle, "recover") == []
    waiting(flow)["may delete"].approve()
    assert RAN[-1] == f"recover spare: {'KeyError' if handler == 'files' else 'files'}"
    assert (status(store, handle), store.dump()["canvas"]) == (RunStatus.DONE, [])


@pytest.mark.parametrize("scope", ["call", "run"])
@pytest.mark.slow
def test_a_handler_that_started_before_a_cancellation_and_fails_is_a_dead_letter(
    flow: LocalFlow, store: Store, scope: str
) -> None:
    BROKEN.update({"a", "files"})
    PLANS["inner"] = lambda: review.s("files") | work
    handle = work.s("a").always(tidy, "inner").always(tidy, "outer").send()
    cancel(flow, handle, scope)
    waiting(flow)["files"].approve()
    assert RAN[-2:] == ["files", "tidy outer: cancelled"]
    assert (dead_letters(flow, "work"), status(store, handle)) == (1, RunStatus.FAILED)
    BROKEN.clear()
    retry(flow)
    assert (RAN[4:], status(store, handle)) == (["files"], RunStatus.CANCELLED)


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.slow
def test_the_retry_of_a_handler_does_not_continue_an_omitted_item(
    flow: LocalFlow, store: Store, is_nested: bool
) -> None:
    BROKEN.add("files")
    PLANS["a"] = lambda: work.s("a").always(tidy, "files") | work
    item = inner if is_nested else work.always(tidy, "files") | work
    handle = (item.map(["a"], on_failure="omit") | after).send()
    assert (handle.result(), dead_letters(flow, "tidy")) == ([], 1)
    BROKEN.clear()
    retry(flow)
    assert RAN == ["a", "tidy files: none", "tidy files: none"]
    assert [call.status for call in calls_at(handle, "tidy")] == ["finished"]
    assert (flow.results(after), store.dump()["canvas"]) == ([[]], [])


def test_a_replayed_handler_finishes_when_it_passes_on_its_failure(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.update({"a", "undo a"})
    handle = (work.s("a").catch(undo, "a") | work).send()
    BROKEN.clear()
    repeat = replays.replay(flow._control, calls_at(handle, "undo")[0].id)
    flow.resume()
    assert (RAN[2:], repeat.is_retry) == (["undo a: ValueError"], False)
    assert (status(store, repeat), status(store, handle)) == (RunStatus.DONE, RunStatus.FAILED)


def test_a_failed_send_of_a_handler_is_retried_in_a_cancelled_run(flow: LocalFlow) -> None:
    def clean_up() -> None:
        work.send("sent")

    PLANS["files"] = clean_up
    BROKEN.add("sent")
    cancel(flow, review.s("a").always(tidy, "files").send(), "run")
    BROKEN.clear()
    retry(flow)
    assert flow.results(work) == ["sent"]


@pytest.mark.parametrize("scope", ["call", "run"])
@skips_time
@pytest.mark.slow
def test_a_cancellation_prevails_over_a_deadline_whose_handlers_still_run(
    flow: LocalFlow, store: Store, scope: str
) -> None:
    PLANS["files"] = lambda: review.s("may delete")
    PLANS["below"] = lambda: review.s("a").always(tidy, "files").options(deadline="1h")
    PLANS["top"] = lambda: inner.s("below") | work
    handle = entry.send("top")
    flow.advance("1h")
    cancel(flow, handle, scope)
    waiting(flow)["may delete"].approve()
    assert (handle.status, status(store, handle)) == ("cancelled", RunStatus.CANCELLED)
    assert flow.results(on_error) == []


def test_a_failed_handler_is_retried_after_the_cancellation_of_its_run(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.add("files")
    handle = (work.s("a").always(tidy, "files") | work).send()
    cancel(flow, handle, "run")
    BROKEN.clear()
    retry(flow)
    assert RAN == ["a", "tidy files: none", "tidy files: none"]
    assert (handle.status, status(store, handle)) == ("cancelled", RunStatus.CANCELLED)


@skips_time
def test_the_undo_of_a_purge_does_not_reopen_a_closed_composition(flow: LocalFlow) -> None:
    late = work.options(delay="2h").s("late")
    PLANS["top"] = lambda: parallel(late, review.s("a")).options(deadline="1h")
    handle = entry.send("top")
    user = flow._control.for_user("cli", "flowctl")
    queues.purge(user, "scopes.tasks.work")
    flow.advance("1h")
    undoing.undo(user)
    flow.advance("3h")
    assert ([report["type"] for report in flow.results(on_error)], RAN) == (["deadline"], [])
    assert handle.status == "failed"


@pytest.mark.slow
@skips_time
@pytest.mark.parametrize("is_undone_first", [False, True])
@pytest.mark.parametrize("closing", ["cancellation", "deadline", "rejection", "none"])
def test_the_undo_of_a_purge_runs_no_omitted_step_of_a_closed_composition(
    flow: LocalFlow, closing: str, is_undone_first: bool
) -> None:
    deadline = "1h" if closing == "deadline" else "9h"
    PLANS["deep"] = lambda: work.options(delay="2h").s("late")
    PLANS["list"] = lambda: inner.map(["deep"], on_failure="omit")
    branches = inner.s("list"), review.s("a"), review.s("b")
    PLANS["top"] = lambda: parallel(*branches).options(deadline=deadline)
    handle = entry.send("top")
    user = flow._control.for_user("cli", "flowctl")
    queues.purge(user, "scopes.tasks.work")
    (purge,) = change_log.history(flow._control, limit=1)
    flow.resume()
    if is_undone_first:
        undoing.undo(user, purge.id)
    if closing == "cancellation":
        cancellations.request(flow._control, handle.id)
    if closing == "rejection":
        flow.approvals(review)[0].reject()
    flow.advance("1h")
    if not is_undone_first:
        undoing.undo(user, purge.id)
    flow.advance("3h")
    expected = ["late"] if closing == "none" else []
    assert expected == RAN


@skips_time
def test_the_undo_of_a_purge_runs_no_omitted_step_of_a_rejected_chain(flow: LocalFlow) -> None:
    PLANS["deep"] = lambda: work.options(delay="2h").s("late")
    PLANS["list"] = lambda: inner.map(["deep"], on_failure="omit")
    PLANS["top"] = lambda: inner.s("list") | review.s("a")
    handle = entry.send("top")
    user = flow._control.for_user("cli", "flowctl")
    queues.purge(user, "scopes.tasks.work")
    (purge,) = change_log.history(flow._control, limit=1)
    flow.resume()
    handle.reject()
    undoing.undo(user, purge.id)
    flow.advance("3h")
    assert not RAN


@skips_time
def test_a_deadline_does_not_fail_a_success_during_its_last_handler(flow: LocalFlow) -> None:
    PLANS["slow"] = lambda: review.s("unlock")
    handle = work.s("pay").always(tidy, "slow").options(deadline="1h").send()
    flow.advance("2h")
    handle.approve()
    assert handle.result() == "pay"


@skips_time
def test_the_undo_of_a_purge_runs_a_handler_that_an_outer_one_has_passed(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.add("a")
    handle = work.s("a").catch(undo.options(delay="1h"), "a").catch(recover, "spare").send()
    user = flow._control.for_user("cli", "flowctl")
    queues.purge(user, "scopes.tasks.undo")
    flow.resume()
    assert (RAN[1:], status(store, handle)) == (["recover spare: purged"], RunStatus.CANCELLED)
    undoing.undo(user)
    flow.advance("1h")
    assert (RAN[2:], status(store, handle)) == (["undo a: ValueError"], RunStatus.DONE)


def test_a_final_failure_reaches_the_error_plugs_once(flow: LocalFlow) -> None:
    BROKEN.add("files")
    PLANS["top"] = lambda: parallel(review.s("a").always(tidy, "files"), review.s("b"))
    handle = entry.send("top")
    waiting(flow)["b"].reject()
    BROKEN.clear()
    retry(flow, calls_at(handle, "tidy"))
    assert RAN == ["tidy files: cancelled"] * 2
    assert [report["type"] for report in flow.results(on_error)] == ["rejected"]


@pytest.mark.parametrize("scope", ["call", "run"])
@pytest.mark.slow
def test_handlers_run_after_a_cancellation_and_resume_nothing(
    flow: LocalFlow, store: Store, scope: str
) -> None:
    never_started = work.s("later").always(tidy, "later")
    PLANS["top"] = lambda: saga().catch(recover, "spare") | never_started
    PLANS["flight"] = lambda: review.s("flight").always(tidy, "seat")
    handle = entry.send("top")
    cancel(flow, handle, scope)
    handlers = ["tidy seat", "undo hotel", "undo car", "recover spare"]
    assert ["car", "hotel", *(f"{name}: cancelled" for name in handlers)] == RAN
    assert (handle.status, status(store, handle)) == ("cancelled", RunStatus.CANCELLED)
    assert (waiting(flow), flow.results(on_error), store.dump()["canvas"]) == ({}, [], [])


@pytest.mark.parametrize("scope", ["call", "run"])
@skips_time
@pytest.mark.slow
def test_a_cancellation_waits_for_what_a_handler_returns_and_sends(
    flow: LocalFlow, store: Store, scope: str
) -> None:
    def clean_up() -> Any:
        work.options(delay="1h").send("sent")
        return review.s("may delete") | work

    PLANS["top"] = lambda: review.s("a").always(tidy, "files")
    PLANS["files"] = clean_up
    handle = entry.send("top")
    for _ in range(2):
        cancel(flow, handle, scope)
        assert (handle.status, status(store, handle)) == ("waiting", RunStatus.APPROVAL)
    waiting(flow)["may delete"].approve()
    assert (handle.status, RAN) == ("cancelled", ["tidy files: cancelled", "may delete"])
    assert status(store, handle) is RunStatus.DELAYED
    flow.advance("1h")
    assert (RAN[-1], status(store, handle)) == ("sent", RunStatus.CANCELLED)


def test_a_cancellation_leaves_the_values_that_follow_from_a_handler(
    flow: LocalFlow, store: Store
) -> None:
    def clean_up() -> None:
        scatter.send(["early", "late"])

    PLANS.update(files=clean_up, early=lambda: work.s("early"), late=lambda: review.s("late"))
    handle = review.s("a").always(tidy, "files").send()
    cancel(flow, handle, "run")
    assert store.traffic.cancels.end_late_values([handle.id]) == 0
    cancel(flow, handle, "run")
    waiting(flow)["late"].approve()
    assert flow.results(gathered) == [["early", "late"]]
    assert status(store, handle) is RunStatus.CANCELLED


def test_the_cancellation_of_a_handler_stops_it(flow: LocalFlow, store: Store) -> None:
    PLANS["files"] = lambda: review.s("may delete") | work
    handle = review.s("a").always(tidy, "files").send()
    cancel(flow, handle, "run")
    cancel(flow, *calls_at(handle, "tidy"), "call")
    assert (waiting(flow), status(store, handle)) == ({}, RunStatus.CANCELLED)


def test_a_handler_that_fails_after_a_cancellation_can_be_retried(
    flow: LocalFlow, store: Store
) -> None:
    BROKEN.add("inner")
    handle = review.s("a").always(tidy, "inner").always(tidy, "outer").send()
    cancel(flow, handle, "run")
    assert RAN == ["tidy inner: cancelled", "tidy outer: cancelled"]
    assert status(store, handle) is RunStatus.FAILED
    BROKEN.clear()
    retry(flow)
    assert (RAN[2:], status(store, handle)) == (["tidy inner: cancelled"], RunStatus.CANCELLED)


@skips_time
def test_a_deadline_ends_its_part_at_any_depth(flow: LocalFlow, store: Store) -> None:
    PLANS["below"] = lambda: (review.s("a") | work).always(tidy, "files")
    timed = parallel(inner.s("below"), work.options(delay="2h").s("late")).options(deadline="1h")
    handle = parallel(timed.catch(recover, "spare"), work.options(delay="3h").s("beside")).send()
    flow.advance("59m")
    assert RAN == []
    flow.advance("61m")
    assert (RAN, waiting(flow)) == (["tidy files: deadline", "recover spare: deadline"], {})
    flow.advance("1h")
    assert (handle.result(), status(store, handle)) == (("spare", "beside"), RunStatus.DONE)


@skips_time
def test_a_deadline_that_nothing_catches_fails_the_run(flow: LocalFlow, store: Store) -> None:
    PLANS["top"] = lambda: parallel(inner.s("below"), review.s("beside"))
    PLANS["below"] = lambda: review.s("a").options(deadline="1h")
    handle = entry.send("top")
    flow.advance("1h")
    assert (failure_of(handle), store.traffic.runs.state(handle.id).failed) == ("deadline", 1)
    assert ([report["type"] for report in flow.results(on_error)], waiting(flow)) == (
        ["deadline"],
        {},
    )


@skips_time
def test_a_deadline_does_not_concern_a_part_that_has_ended(flow: LocalFlow) -> None:
    handle = (work.s("a").options(deadline="1m") | review).send()
    flow.advance("1h")
    waiting(flow)["a"].approve()
    assert handle.result() == "a"


@skips_time
def test_a_retry_starts_the_deadline_again(flow: LocalFlow) -> None:
    BROKEN.add("a")
    handle = (work.s("a") | review).options(deadline="1h").send()
    flow.advance("2h")
    BROKEN.clear()
    retry(flow)
    flow.advance("59m")
    assert list(waiting(flow)) == ["a"]
    flow.advance("1m")
    assert (waiting(flow), handle.call.failure.type) == ({}, "deadline")


@skips_time
def test_a_retry_beside_an_open_step_leaves_the_deadline(flow: LocalFlow) -> None:
    BROKEN.add("a")
    handle = parallel(work.s("a"), review.s("b")).options(deadline="1h").send()
    flow.advance("59m")
    BROKEN.clear()
    retry(flow)
    flow.advance("1m")
    assert (waiting(flow), handle.call.failure.type) == ({}, "deadline")


def test_an_approval_expires_with_the_deadline_around_it(flow: LocalFlow) -> None:
    PLANS["ask"] = lambda: review.s("nested")
    PLANS["timed"] = lambda: parallel(
        inner.s("ask").options(deadline="1h"), review.s("untimed")
    ).always(tidy, "none")
    handle = entry.send("timed")
    expiries = {waits.value: waits.expires_at for waits in review.pending()}
    left = expiries["nested"] - flow._control.clock.now()
    assert (round(left.total_seconds() / 60), expiries["untimed"]) == (60, None)
    assert str(handle.trace()).count("must end by") == 1


def test_the_request_of_an_approval_names_the_deadline_around_it(flow: LocalFlow) -> None:
    PLANS["ask"] = lambda: announced.s("nested")
    parallel(inner.s("ask").options(deadline="1h"), announced.s("untimed")).send()
    expiries = {waits.value: waits.expires_at for waits in announced.pending()}
    requested = {request["value"]: request["expires_at"] for request in flow.results(notify)}
    assert requested["untimed"] is None
    assert datetime.fromisoformat(requested["nested"]) == expiries["nested"]


@pytest.mark.slow
@pytest.mark.parametrize("plan", ["late", "undone", "nested", "sent"])
@skips_time
def test_the_finding_of_a_final_failure_names_the_replay_that_ends_it(
    flow: LocalFlow, plan: str
) -> None:
    BROKEN.add("a")
    PLANS["late"] = lambda: review.s("a").options(deadline="1h")
    PLANS["undone"] = lambda: work.s("a").catch(undo, "a")
    PLANS["nested"] = lambda: inner.s("undone") | work
    handle = PLANS["undone"]().send() if plan == "sent" else inner.send(plan)
    flow.advance("1h")
    ((finding, _),) = checks.failed_runs(flow._control)
    assert finding.remedy.startswith(f"flowctl replay {handle.id[:12]} ")
    BROKEN.clear()
    replays.replay(flow._control, handle.id[:12])
    flow.resume()
    assert checks.failed_runs(flow._control) == []


@skips_time
def test_a_single_failure_is_not_reported_for_both_its_call_and_its_run(flow: LocalFlow) -> None:
    BROKEN.add("a")
    PLANS["undone"] = lambda: work.s("a").catch(undo, "a")

    def findings_after_a_failure():
        with pytest.raises(CallFailed):
            inner.send("undone").result()
        findings = checks.run(checks.observe(flow._control, with_broker=False))
        return [finding.check for finding in findings if finding.kind == "call"]

    assert findings_after_a_failure() == ["failed runs"]
    assert findings_after_a_failure() == ["calls", "failed runs"]


@skips_time
def test_a_handler_that_has_missed_a_deadline_is_replayed_without_its_run(flow: LocalFlow) -> None:
    PLANS["files"] = lambda: review.s("may delete").options(deadline="1h")
    handle = (work.s("a").always(tidy, "files").catch(recover, "spare") | work).send()
    flow.advance("1h")
    handler = calls_at(handle, "tidy")[0].id[:12]
    ((finding, _),) = checks.failed_runs(flow._control)
    assert finding.remedy.startswith(f"flowctl replay {handler} ")
    replays.replay(flow._control, handler)
    flow.resume()
    waiting(flow)["may delete"].approve()
    assert RAN[2:] == ["recover spare: deadline", "spare", "tidy files: none"]
    assert checks.failed_runs(flow._control) == []


def test_the_patterns_of_a_cancelled_body_are_cancelled(flow: LocalFlow) -> None:
    PLANS["guarded"] = lambda: (work.s("a") | review).catch(undo, "a")
    handle = entry.send("guarded")
    cancel(flow, handle, "run")
    assert [call.status for call in handle.trace() if call.socket == "pipeline"] == ["cancelled"]
    assert "failed" not in str(handle.trace())


@skips_time
def test_a_cancelled_run_cleans_up_until_the_sends_of_its_handlers_have_run(
    flow: LocalFlow,
) -> None:
    def cleans_up() -> bool:
        return cancellations.run_outcome(flow._control, requested, ()).cleans_up

    PLANS["send"] = lambda: work.options(delay="1h").send("later") and None
    PLANS["guarded"] = lambda: review.s("a").always(tidy, "send")
    handle = entry.send("guarded")
    requested = cancellations.request_run(flow._control, handle.id)
    flow.resume()
    assert (handle.status, cleans_up()) == ("cancelled", True)
    flow.advance("2h")
    assert (RAN[-1], cleans_up()) == ("later", False)
