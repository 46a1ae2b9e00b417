"""Which runs are open, and which failures outlive the retention."""

from typing import Any

import pytest

from flowctl import App, Composition, Failure, Handle, LocalFlow, Retry, parallel
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.retention import Age
from flowctl.services.queues import needed_steps
from flowctl.services.records import retention
from flowctl.services.repairs import failed_calls, replays, unhandled_failures
from tests.apps.billing_app import BROKEN, PLANS, charge, flow, notify, run_plan, undo
from tests.support.advice import run_command

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
pytestmark = pytest.mark.slow
handling = App("handling")


@handling.task
def handled() -> Composition[None]:
    return idle.options(delay="1h").s().options(deadline="9m")


@handling.task
def idle() -> None:
    pass


@handling.task
def report(failure: Failure) -> None:
    pass


handling.plug(handled, report, on="error")


def miss_deadlines(flow: LocalFlow) -> None:
    """On Postgres, deadlines follow the clock of the server."""
    flow._control.store._database.execute("UPDATE canvas_node SET due_at = 0 WHERE due_at > 0")
    flow.advance("1m")


def late(name: str) -> Handle[Any]:
    PLANS[name] = lambda: (charge.options(delay="1h").s(name) | notify).options(deadline="9m")
    return run_plan.send(name)


def collect(flow: LocalFlow) -> set[str]:
    """Return the runs that are left when all records are old."""
    flow.advance("1m")
    retention.collect(flow._control, [Age(kind="calls", seconds=0)])
    rows = flow._control.store._database.execute("SELECT run_id FROM call").fetchall()
    return {run_id for (run_id,) in rows}


def test_only_runs_that_can_continue_are_open(flow: LocalFlow) -> None:
    control = flow._control
    BROKEN.update({"a", "b", "c"})
    retriable = (charge.s("a") | notify).send()
    undone = (charge.s("b").catch(undo) | notify).send()
    restarted = (charge.s("c") | notify).send(key="c")
    overdue = late("d")
    miss_deadlines(flow)
    BROKEN.clear()
    done = (charge.s("c") | notify).send(key="c", restart_failed=True)
    delayed = (charge.options(delay="1h").s("e") | notify).send()

    runs = [run.id for run in (retriable, undone, restarted, overdue, done, delayed)]
    assert control.store.traffic.open_runs.among(runs) == {retriable.id, delayed.id}
    queue = QueueName("tenants.tasks.notify")
    needing = needed_steps.runs_by_queue(control, [queue])
    assert needing == {queue: sorted([retriable.id, delayed.id])}


def test_a_missed_deadline_outlives_the_retention_until_it_is_settled(flow: LocalFlow) -> None:
    control = flow._control
    kept, given_up, replayed = (late(name) for name in "abc")
    miss_deadlines(flow)
    charge.send("bystander")
    assert collect(flow) == {kept.id, given_up.id, replayed.id}

    run_command(control, ["errors", "rm", given_up.id])
    PLANS["c"] = lambda: charge.s("c")
    replays.replay(control, replayed.id)

    assert collect(flow) == {kept.id}
    assert [call.id for call in unhandled_failures.find(control).rows] == [kept.id]
    assert [call.id for call in failed_calls.failures(control, failed_calls.Choice())] == [kept.id]


def test_a_deadline_that_an_error_plug_has_received_expires(flow: LocalFlow) -> None:
    flow.load(handling)
    unhandled = late("a")
    handled.send()
    miss_deadlines(flow)

    assert collect(flow) == {unhandled.id}


@on_sqlite
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_missed_deadline_names_the_last_reason_of_a_poll(
    flow: LocalFlow, is_nested: bool
) -> None:
    polls = []

    def poll() -> None:
        polls.append(len(polls) + 1)
        raise Retry(f"no file at poll {polls[-1]}", after="1m")

    PLANS["poll"] = poll
    PLANS["outer"] = lambda: run_plan.s("poll")
    steps = parallel(run_plan.s("outer" if is_nested else "poll"), charge.s("a"))
    handle = steps.options(deadline="390s").send()
    flow.advance("10m")

    failure = flow._control.store.traffic.calls.get(handle.id).failure
    assert len(polls) == 7  # the events of a poll end with its fourth attempt
    assert failure is not None
    assert failure.message.endswith("tasks.run_plan; last reason: Retry: no file at poll 7")
