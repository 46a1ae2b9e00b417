from flowctl.model.states import AgentStatus, ProcessorStatus
from flowctl.planning.health import Health
from flowctl.planning.placement import plan
from schedulerd.fleet.planner import describe
from tests.support.fleets import agent, fleet, processor

RUNNING = Health(status=ProcessorStatus.RUNNING, deployed=2, running=2)


def test_planning_pass_gives_a_one_line_summary():
    snapshot = fleet(
        [processor(concurrency=2)], [agent("h1"), agent("h2", status=AgentStatus.LOST)]
    )
    description = describe(snapshot, plan(snapshot), [RUNNING], 1, observe=False)
    assert description == "leading: 2 agents (1 running), 2 of 4 slots in use, changed 1 deployment"


def test_planner_reports_missing_capacity():
    snapshot = fleet([processor("a", concurrency=2), processor("b")], [agent("h1", 1)])
    description = describe(snapshot, plan(snapshot), [RUNNING] * 2, 0, observe=False)
    assert description.endswith("a needs 2 slots, 1 free on 1 agent (and 1 more)")


def test_observer_reports_its_plan_without_applying_it():
    snapshot = fleet([processor(concurrency=2)], [agent("h1")])
    description = describe(snapshot, plan(snapshot), [RUNNING], 0, observe=True)
    assert description == "observing: 1 agent, 2 of 4 slots in use, would change 1 deployment"
