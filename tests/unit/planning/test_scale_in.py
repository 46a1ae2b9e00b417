import pytest
from msgspec.structs import replace

from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.placement import plan, shrink
from tests.support.fleets import agent, deployment, fleet, processor, worker


@pytest.mark.parametrize(
    ("claims", "overage", "changed"),
    [
        ([("a", 2)], 0, {}),
        ([], 3, {}),
        ([("a", 3), ("b", 2)], 2, {"b": 0}),
        ([("a", 3), ("b", 4)], 2, {"a": 1}),
        ([("a", 1), ("b", 2), ("c", 2)], 4, {"b": 0, "c": 0}),
        ([("a", 2), ("b", 2), ("c", 2)], 5, {"a": 0, "b": 0, "c": 1}),
        ([("a", 1), ("b", 1)], 9, {"a": 0, "b": 0}),
    ],
)
def test_scale_in_priority_order(claims, overage, changed):
    assert shrink(claims, overage) == changed


@pytest.mark.parametrize(
    ("claims", "busy", "overage", "changed"),
    [
        ([("a", 1), ("b", 1)], {"a": 1}, 1, {"b": 0}),
        ([("a", 1), ("b", 3)], {"a": 1, "b": 1}, 1, {"b": 2}),
        ([("a", 2), ("b", 2)], {"a": 1, "b": 1}, 2, {"a": 1, "b": 1}),
        ([("a", 2), ("b", 1), ("c", 2)], {"a": 2, "c": 1}, 3, {"b": 0, "c": 0}),
    ],
)
def test_idle_executors_go_first(claims, busy, overage, changed):
    assert shrink(claims, overage, busy) == changed


@pytest.mark.parametrize(("busy", "idle"), [(1, 2), (2, 1)])
def test_the_planner_retires_the_idle_deployment(busy, idle):
    deployments = [deployment(f"parse.deploy{n}", f"h{n}") for n in (1, 2)]
    present = fleet([processor(concurrency=1)], [agent("h1"), agent("h2")], deployments)
    (step,) = plan(replace(present, workers=(worker(f"parse.deploy{busy}", busy=1),))).steps
    assert step.deployment == f"parse.deploy{idle}"


def test_an_agent_with_fewer_slots_keeps_the_busy_deployment():
    processors = [processor("old", concurrency=1), processor("new", concurrency=1, age=1)]
    present = fleet(processors, [agent(slots=1)], map(deployment, ("old.deploy1", "new.deploy1")))
    assert [step.deployment for step in plan(present).steps] == ["new.deploy1"]
    (step,) = plan(replace(present, workers=(worker("new.deploy1", busy=1),))).steps
    assert step.deployment == "old.deploy1"


@pytest.mark.parametrize(
    ("busy", "status", "placed"),
    [
        (0, AgentStatus.RUNNING, 2),
        (1, AgentStatus.RUNNING, 1),
        (2, AgentStatus.RUNNING, 0),
        (2, AgentStatus.LOST, 2),
    ],
)
def test_calls_of_a_retired_deployment_count_towards_the_concurrency(busy, status, placed):
    retired = deployment("parse.deploy1", concurrency=2, requested_status=Desired.REMOVED)
    present = fleet(
        [processor(concurrency=2)], [agent("h1", status=status), agent("h2")], [retired]
    )
    found = plan(replace(present, workers=(worker("parse.deploy1", busy=busy),)))
    assert sum(step.concurrency for step in found.steps) == placed
    assert not found.unplaced
