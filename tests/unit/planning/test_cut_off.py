"""Work leaves agents that cannot do it, if others have room."""

from flowctl.model.cluster.extensions import HostExtension
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Create, Retire
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.planning.cut_off import plan_around, stalled_agents, unhealthy_agents
from tests.support.fleets import agent, apply_steps, deployment, fleet, processor, worker

FULL = Resources(disk_total=10**9, disk_free=4096)


def moves(plan):
    return [(type(step), step.processor, step.agent) for step in plan.steps]


def test_an_agent_is_stalled_only_if_none_of_its_workers_works():
    lacking = worker("parse.deploy1", status=WorkerStatus.UNREACHABLE)
    assert stalled_agents(fleet(agents=[agent()], workers=[lacking])) == {"h1"}
    assert not stalled_agents(fleet(agents=[agent()], workers=[lacking, worker("sum.deploy1")]))


def test_a_full_disk_stalls_an_agent_when_a_deployment_fails():
    failed = [deployment("parse.deploy1", status=DeploymentStatus.ERROR)]
    assert stalled_agents(fleet(agents=[agent(resources=FULL)], deployments=failed)) == {"h1"}
    assert not stalled_agents(fleet(agents=[agent()], deployments=failed))
    assert not stalled_agents(fleet([], [agent(resources=FULL)], [deployment("parse.deploy1")]))


def test_only_processors_that_fit_elsewhere_move():
    both = fleet(
        [
            processor("parse", concurrency=1),
            processor("train", concurrency=1, labels={"gpu": "yes"}),
        ],
        [agent("h1", labels={"gpu": "yes"}), agent("h2")],
        [deployment("parse.deploy1"), deployment("train.deploy1")],
    )
    plan = plan_around(both, {"h1"}, set())
    assert moves(plan) == [(Retire, "parse", "h1"), (Create, "parse", "h2")]
    assert not plan.unplaced


def test_nothing_moves_to_an_agent_that_is_no_better():
    for other, avoided in ((agent("h2"), {"h2"}), (agent("h2", resources=FULL), set())):
        both = fleet(
            [processor(concurrency=1)], [agent("h1"), other], [deployment("parse.deploy1")]
        )
        assert not plan_around(both, {"h1"}, avoided).steps


def test_work_leaves_an_unhealthy_host_only_where_it_fits_elsewhere():
    check = HostExtension(kind="check", name="heat", reason="95 °C")
    agents = [agent("h1", 9, resources=Resources(extensions=(check,))), agent("h2", 1)]
    processors = [processor("a"), processor("b", host="h1", concurrency=2)]
    before = fleet(processors, agents, [deployment("a.deploy1"), deployment("b.deploy1")])
    plan = plan_around(before, unhealthy_agents(before), set())
    after = apply_steps(before, plan.steps, finish=True)
    assert {(d.processor, d.agent, d.concurrency) for d in after.deployments} == {
        ("a", "h2", 1),
        ("b", "h1", 1),
    }
    assert plan.unplaced[0].reason == 'host h1 is not healthy: health check "heat" fails: 95 °C'


def test_a_check_without_a_result_delays_work_but_neither_moves_nor_fails_it():
    check = HostExtension(kind="check", name="heat", is_pending=True)
    agents = [agent("h1", resources=Resources(extensions=(check,))), agent("h2")]
    both = fleet([processor("a"), processor("b", host="h1")], agents, [deployment("a.deploy1")])
    plan = plan_around(both, unhealthy_agents(both), set())
    assert (plan.steps, [lack.reason for lack in plan.unplaced]) == ((), [""])
