"""Commands refuse or warn before they repeat or undo replayed work, and give advice that fits a composition."""

from contextlib import suppress

import pytest

from flowctl import parallel
from flowctl.services.calls.calls import CancelledKey
from flowctl.services.repairs import failed_calls, replays
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    bill,
    charge,
    flow,
    provision,
    repair,
    run_plan,
    undo,
)
from tests.support.advice import run_command

__all__ = ["flow"]
pytestmark = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
DEAD = "tenants.tasks.charge.dead"


def output(flow, *words):
    text = run_command(flow._control, words)[1]
    flow.advance("1s")
    return " ".join(text.split())


def call_of(handle, task, status="failed"):
    (call,) = [
        call for call in handle.trace() if (call.socket, call.status) == (f"tasks.{task}", status)
    ]
    return call.id


def replay_and_keep_letters(flow, call_id):
    """Start a new run, and leave the dead letters, as 0.9.0 has."""
    parked = flow._control.store.traffic.parked
    letters = parked.find(parked.ids(DEAD))
    replays.replay(flow._control, call_id)
    parked.add(letters)
    flow.advance("1s")


@pytest.mark.parametrize("words", [["retry", DEAD], ["move", DEAD, "tenants.tasks.charge"]])
@pytest.mark.slow
def test_a_dead_letter_of_a_replayed_run_stays(flow, words):
    BROKEN.add("a")
    handle = bill.send("a")
    BROKEN.clear()
    replay_and_keep_letters(flow, handle.id)
    assert "already replayed as" in output(flow, "queue", *words)
    assert DONE == []


def test_a_named_dead_letter_of_a_replayed_run_is_sent_after_a_confirmation(flow):
    BROKEN.add("a")
    handle = charge.send("a")
    BROKEN.clear()
    replay_and_keep_letters(flow, handle.id)
    assert "REPLAYED AS" in output(flow, "errors")
    assert "nothing was retried" in output(flow, "queue", "retry", DEAD, handle.id)
    assert "this repeats its work" in output(flow, "queue", "retry", DEAD, handle.id, "-y")
    assert DONE == ["a", "a"]


def test_a_failed_undo_comes_before_a_replay(flow):
    BROKEN.update({"a", "undo"})
    handle = provision.send("a")
    BROKEN.clear()
    handler = call_of(handle, "undo")
    advice = f"first run `flowctl errors retry {handler[:12]}`"
    assert advice in output(flow, "errors", "retry", call_of(handle, "charge"))
    assert advice in output(flow, "replay", handle.id, "--input", '"b"')
    assert DONE == ["create"]
    assert "1 call retried" in output(flow, "replay", handle.id)
    assert DONE == ["create", "undo"]


def test_the_warning_of_an_undo_does_not_hide_that_of_repeated_work(flow):
    BROKEN.update({"a", "undo"})
    handles = [provision.send("a"), charge.send("a")]
    BROKEN.clear()
    for handle in handles:
        replay_and_keep_letters(flow, handle.id)
    text = output(flow, "errors", "retry", call_of(handles[0], "undo"), handles[1].id)
    assert "can undo the work of that replay" in text
    assert "this repeats its work" in text


def test_a_replay_by_tag_reports_that_it_skips_an_undone_saga(flow):
    BROKEN.add("a")
    provision.send("a")
    text = output(flow, "replay", "--tag", "tenant=a", "-y")
    assert "failed, and cannot continue in its run" in text
    assert "nothing to repeat" in text
    assert DONE == ["create", "undo"]


@pytest.mark.slow
@pytest.mark.parametrize("task", [charge, bill, provision])
@pytest.mark.parametrize("replayed", ["run", "step"])
def test_removing_a_replayed_failure_frees_no_key(flow, task, replayed):
    BROKEN.add("a")
    handle = task.options(key="k").send("a")
    BROKEN.clear()
    (failed,) = failed_calls.failures(flow._control, failed_calls.Choice())
    replay_and_keep_letters(flow, handle.id if replayed == "run" else failed.id)
    assert "1 failed call deleted" in output(flow, "errors", "rm", failed.id)

    with suppress(CancelledKey):  # a composition that was given up
        task.options(key="k").send("a")
    flow.advance("2h")
    assert DONE.count("a") == 1


def test_removing_a_restarted_failure_frees_no_key(flow):
    BROKEN.add("a")
    sender = provision.options(key="k", restart_failed=True)
    first = sender.send("a")
    BROKEN.clear()
    second = sender.send("a")
    assert "warning" not in output(flow, "errors", "rm", first.id)
    assert sender.send("a") == second


def test_a_run_is_done_after_the_retry_of_the_handler_of_an_omitted_item(flow):
    BROKEN.update({"b", "undo"})
    handle = charge.catch(undo).map(["a", "b"], on_failure="omit").send()
    assert handle.run_summary().status == "failed"
    repair(flow)
    assert handle.run_summary().status == "done"
    step = call_of(handle, "charge")
    assert f"flowctl replay {step[:12]} " in output(flow, "errors", "retry", step)


def test_nobody_is_advised_to_replay_one_step_after_a_deadline(flow):
    BROKEN.add("a")
    steps = parallel(charge.s("a"), charge.options(delay="1h").s("b"))
    PLANS["late"] = lambda: steps.options(deadline="5m")
    handle = run_plan.send("late")
    flow.advance("6m")
    step = call_of(handle, "charge")
    assert f"flowctl replay {handle.id[:12]}" in output(flow, "queue", "retry", DEAD)
    assert f"flowctl replay {handle.id[:12]}" in output(flow, "errors", "retry", step)
    stopped = call_of(handle, "charge", "cancelled")
    assert f"flowctl show run {handle.id}" in output(flow, "errors", "retry", stopped)
