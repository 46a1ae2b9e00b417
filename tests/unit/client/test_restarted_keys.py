"""With `restart_failed`, a key starts again after a failure or a cancellation, and only then."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import chain
from threading import Barrier
from typing import Any

import pytest

from flowctl import Handle, LocalFlow
from flowctl.errors import InvalidInput, Refused
from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId
from flowctl.services.calls import publishing
from flowctl.services.records import call_changes
from flowctl.services.repairs import failed_calls, replays, retrying
from flowctl.state.calls.failed_work import FailedWork, Finding, Work
from flowctl.state.store import open_store
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    app,
    bill,
    charge,
    charge_untracked,
    end_delays,
    exclusive,
    flow,
    provision,
    repair,
    run_plan,
)
from tests.support.advice import run_command

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)


def start(task: Any, tenant: str = "a", **options: Any) -> Handle[Any]:
    return task.options(key="k", restart_failed=True, **options).send(tenant)


def test_an_undone_saga_starts_again_until_it_succeeds(flow: LocalFlow) -> None:
    BROKEN.add("a")
    first = start(provision)
    assert provision.options(key="k").send("a") == first
    second = start(provision)
    BROKEN.clear()
    third = start(provision)
    assert [handle.status for handle in (first, second, third)] == ["failed", "failed", "finished"]
    assert start(provision) == provision.options(key="k").send("a") == third
    assert provision.handle(key="k").result() == "a"
    assert DONE == ["create", "undo", "create", "undo", "create", "a"]


@on_sqlite
@pytest.mark.parametrize("task", [charge, bill, exclusive])
@pytest.mark.slow
def test_the_former_failure_cannot_be_retried_beside_the_new_call(
    flow: LocalFlow, task: Any
) -> None:
    BROKEN.add("a")
    first = start(task)
    BROKEN.clear()
    assert start(task).result("2h") == "a"
    repair(flow)
    assert (DONE, first.status) == (["a"], "failed")


@on_sqlite
def test_a_run_starts_again_if_a_later_call_has_failed(flow: LocalFlow) -> None:
    PLANS["a"] = lambda: bill.send("a").id
    BROKEN.add("a")
    first = start(run_plan)
    BROKEN.clear()
    assert start(run_plan) != first
    repair(flow)
    assert DONE == ["a"]


@on_sqlite
def test_an_open_run_keeps_its_key_and_a_cancelled_one_does_not(flow: LocalFlow) -> None:
    first = start(bill)
    assert start(bill) == first
    first.cancel(run=True)
    assert start(bill).result() == "a"
    assert DONE == ["a"]


@on_sqlite
def test_a_composition_starts_again(flow: LocalFlow) -> None:
    BROKEN.add("b")
    composition = charge.map(["a", "b"])
    first = composition.send(key="k", restart_failed=True)
    BROKEN.clear()
    assert composition.send(key="k") == first
    assert composition.call(key="k", restart_failed=True) == ["a", "b"]
    repair(flow)
    assert sorted(DONE) == ["a", "a", "b"]


@on_sqlite
def test_an_omitted_item_is_no_reason_to_start_again(flow: LocalFlow) -> None:
    BROKEN.add("b")
    composition = charge.map(["a", "b"], on_failure="omit")
    assert composition.send(key="k") == composition.send(key="k", restart_failed=True)


@on_sqlite
@pytest.mark.parametrize("on_failure", ["fail", "omit"])
@pytest.mark.slow
def test_a_map_with_a_result_does_not_start_again(flow: LocalFlow, on_failure: Any) -> None:
    PLANS["a"] = lambda: bill.map(["a", "b"], on_failure=on_failure, omit_cancelled=True)
    month = start(run_plan)
    app.cancel_runs({"tenant": "b"})
    assert month.result() == ["a"]
    run_command(flow._control, ["cancel", "--run", month.id])
    assert start(run_plan) == month


def replay(flow: LocalFlow, handle: Handle[Any]) -> None:
    replays.replay(flow._control.for_user("python"), handle.id)
    flow.advance("1m")


def test_a_key_does_not_repeat_a_replay_that_has_succeeded(flow: LocalFlow) -> None:
    BROKEN.add("a")
    first = start(provision)
    BROKEN.clear()
    replay(flow, first)
    assert start(provision) != first
    assert start(provision).status == "finished"
    assert DONE.count("a") == 1


@on_sqlite
def test_a_failed_replay_ends_with_the_restart(flow: LocalFlow) -> None:
    BROKEN.add("a")
    replay(flow, start(charge))
    BROKEN.clear()
    assert start(charge).result() == "a"
    repair(flow)
    assert DONE == ["a"]


@on_sqlite
@pytest.mark.parametrize("task", [charge, bill])
@pytest.mark.slow
def test_nobody_is_advised_to_replay_restarted_work(flow: LocalFlow, task: Any) -> None:
    BROKEN.add("a")
    first = start(task)
    BROKEN.clear()
    second = start(task)
    advice = run_command(flow._control, ["errors", "retry", first.id])[1]
    assert f"already replayed as {second.id[:12]}" in advice
    assert "flowctl replay" not in advice


@pytest.mark.parametrize(("task", "has_letter"), [(charge, True), (charge, False), (bill, True)])
@pytest.mark.slow
def test_a_retry_is_refused_if_a_restart_overtakes_it(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, task: Any, has_letter: bool
) -> None:
    BROKEN.add("a")
    first = start(task)
    BROKEN.clear()
    control = flow._control
    failed = failed_calls.failures(control, failed_calls.Choice())
    if not has_letter:
        control.store.traffic.parked.delete_letters([first.id])
    with monkeypatch.context() as patch:
        # The retry calls this after its own check for cancellations.
        patch.setattr(call_changes, "check_locks", lambda *_: start(task))
        with pytest.raises(Refused, match="its key has started again"):
            retrying.retry(control, failed)
    end_delays(flow)
    assert (DONE, first.run_summary().status) == (["a"], "failed")


@on_sqlite
def test_a_failed_undo_is_repaired_first(flow: LocalFlow) -> None:
    BROKEN.update({"a", "undo"})
    first = start(provision)
    with pytest.warns(UserWarning, match="cleans up its run"):
        assert start(provision) == first
    repair(flow)
    assert start(provision).result() == "a"
    assert DONE == ["create", "undo", "create", "a"]


@pytest.mark.slow
@pytest.mark.parametrize("separate", [False, True])
@pytest.mark.parametrize("task", [charge, bill])
def test_a_task_starts_a_key_again(flow: LocalFlow, task: Any, separate: bool) -> None:
    PLANS["send"] = lambda: start(task, separate=separate).id
    BROKEN.add("a")
    run_plan.send("send")
    BROKEN.clear()
    run_plan.send("send")
    run_plan.send("send")
    end_delays(flow)
    assert DONE == ["a"]
    repair(flow)
    assert DONE == ["a"]


def fail_in_a_run(flow: LocalFlow, task: Any = charge) -> list[Call]:
    """Let a task send a call with a key, and return its failure, which has no dead letter."""
    PLANS["send"] = lambda: start(task).id
    BROKEN.add("a")
    run_plan.send("send")
    (failed,) = failed_calls.failures(flow._control, failed_calls.Choice())
    flow._control.store.traffic.parked.delete_letters([failed.id])
    return [failed]


@pytest.mark.slow
@pytest.mark.parametrize("once", [False, True])
@pytest.mark.parametrize("is_sent", [False, True])
@pytest.mark.parametrize("task", [charge, charge_untracked])
def test_a_key_of_a_task_does_not_start_beside_a_retry(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, task: Any, is_sent: bool, once: bool
) -> None:
    failed = fail_in_a_run(flow, task)
    BROKEN.clear()
    module, name = (retrying, "_record_retries") if is_sent else (publishing, "publish_stored")
    step = getattr(module, name)

    def restart_first(*arguments: Any, **keywords: Any) -> None:
        flow.advance("1s")
        run_plan.send("send")
        step(*arguments, **keywords)

    monkeypatch.setattr(module, name, restart_first)
    retrying.retry(flow._control, failed, once=once)
    flow.advance("1m")
    run_plan.send("send")
    assert DONE == ["a"]


def test_a_key_of_a_task_starts_again_after_its_retry_has_failed(flow: LocalFlow) -> None:
    retrying.retry(flow._control, fail_in_a_run(flow))
    flow.advance("1m")
    BROKEN.clear()
    run_plan.send("send")
    assert DONE == ["a"]
    repair(flow)
    assert DONE == ["a"]


@pytest.mark.slow
def test_senders_at_once_get_one_new_call(flow: LocalFlow, state_url: str) -> None:
    BROKEN.add("a")
    first = CallId(start(provision).id)
    senders = 4
    barrier = Barrier(senders)

    planned = flow._control.store.traffic.restarts.plan([first])

    def restart(_: int) -> set[CallId]:
        store = open_store(state_url)
        try:
            barrier.wait()
            return store.traffic.restarts.replace("tenants", planned, {}, 0.0)[0]
        finally:
            store.close()

    with ThreadPoolExecutor(senders) as pool:
        (second,) = chain.from_iterable(pool.map(restart, range(senders)))
    assert start(provision).id == second != first
    third = start(provision).id
    # A sender that has read the key long ago must not lead it back.
    flow._control.store.traffic.restarts.replace("tenants", planned, {}, 0.0)
    assert provision.handle(key="k").id == third != second


def test_a_restart_during_the_plan_is_not_taken_for_a_replay(
    flow: LocalFlow, state_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    BROKEN.add("a")
    first = CallId(start(provision).id)
    restarts = flow._control.store.traffic.restarts
    planned = restarts.plan([first])

    def restart() -> None:
        with closing(open_store(state_url)) as store:
            store.traffic.restarts.replace("tenants", planned, {}, 0.0)

    def examine_after_restart(failed: FailedWork, work: Work) -> Finding:
        monkeypatch.setattr(FailedWork, "examine", examine)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(restart).result()
        return examine(failed, work)

    examine = FailedWork.examine
    monkeypatch.setattr(FailedWork, "examine", examine_after_restart)
    overtaken = restarts.plan([first])

    assert (overtaken.successors, overtaken.warnings) == (planned.successors, [])


@on_sqlite
def test_the_shell_starts_a_key_again(flow: LocalFlow) -> None:
    BROKEN.add("a")
    start(charge)
    BROKEN.clear()
    words = ["send", "charge", '"a"', "--restart-failed"]
    assert run_command(flow._control, words)[0] == 2
    assert run_command(flow._control, [*words, "--key", "k"])[0] == 0
    flow.advance("1s")
    assert DONE == ["a"]


@on_sqlite
def test_the_option_needs_a_key(flow: LocalFlow) -> None:
    with pytest.raises(TypeError, match="needs a `key`"):
        charge.options(restart_failed=True).send("a")
    with pytest.raises(InvalidInput, match="only with a key"):
        charge.s("a").send(restart_failed=True)
