from contextlib import closing
from dataclasses import replace

import pytest

from flowctl.broker.connect import open_broker
from flowctl.model.cluster.placement import Create, Resume
from flowctl.model.states import (
    AgentStatus,
    DeploymentStatus,
    Desired,
    ProcessorStatus,
    WorkerStatus,
)
from flowctl.planning.placement import plan
from flowctl.services.control import LazyBroker
from schedulerd.fleet import fleet_health
from schedulerd.fleet.planner import Planner
from schedulerd.policy import Policy
from tests.servers.ports import free_port
from tests.support import fleets

POLICY = Policy(suspect_after=10, lost_after=30)


@pytest.fixture
def planner(control, term):
    return Planner(control, POLICY, term, observe=False)


def status(control, name="h1"):
    return control.store.fleet.agent(name).status


def test_heartbeat_timeout_starts_at_the_first_check(control, clock, beat, term):
    beat()
    clock.pass_(3600)
    ear = fleet_health.AgentMonitor(control, POLICY, term)
    for seconds, expected in (
        (0, AgentStatus.RUNNING),
        (9, AgentStatus.RUNNING),
        (1, AgentStatus.SUSPECT),
        (19, AgentStatus.SUSPECT),
        (1, AgentStatus.LOST),
    ):
        clock.pass_(seconds)
        ear.mark(control.store.fleet.agents())
        assert status(control) is expected
    beat()
    ear.mark(control.store.fleet.agents())
    assert status(control) is AgentStatus.RUNNING


def test_deployments_of_a_lost_host_are_moved_and_cleared(control, clock, beat, declare, planner):
    declare(parse={"concurrency": 2})
    beat("h1")
    planner.look()
    assert [deployment.agent for deployment in control.store.fleet.deployments()] == ["h1"]
    beat("h2")
    planner.look()
    for _ in range(4):
        clock.pass_(10)
        beat("h2")
        planner.look()
    planner.look()
    (moved,) = control.store.fleet.deployments()
    assert (moved.agent, moved.concurrency, moved.name) == ("h2", 2, "parse.deploy2")


def test_processor_status_is_updated_on_change(control, beat, declare, planner):
    declare(parse={"concurrency": 2})
    planner.look()
    found = control.store.flows.processor("parse", "shop")
    assert (found.status, found.error) == (ProcessorStatus.PENDING, "there is no agent")
    beat()
    assert planner.look().restless
    planner.look()
    found = control.store.flows.processor("parse", "shop")
    assert (found.status, found.error, found.deployed_concurrency) == (
        ProcessorStatus.STARTING,
        "",
        2,
    )
    control.store.fleet.report("parse.deploy1", "shop", DeploymentStatus.ERROR, "no module x")
    assert not planner.look().restless
    found = control.store.flows.processor("parse", "shop")
    assert found.status is ProcessorStatus.ERROR
    assert "no module x" in found.error


def test_repeated_status_update_writes_nothing(control, beat, declare, planner):
    declare(parse={"concurrency": 1})
    beat()
    for _ in range(3):
        planner.look()
    before = control.store.flows.processor("parse", "shop")
    events = control.store.events.list()
    planner.look()
    assert control.store.flows.processor("parse", "shop") == before
    assert control.store.events.list() == events


def test_an_observer_changes_no_deployment(control, beat, declare, term):
    declare(parse={"concurrency": 1})
    beat()
    look = Planner(control, POLICY, term, observe=True).look()
    assert look.sentence == "observing: 1 agent, 0 of 4 slots in use, would change 1 deployment"
    assert control.store.fleet.deployments() == []


def test_stale_plan_never_overcommits(control, beat, declare, term):
    declare(a={"concurrency": 3}, b={"concurrency": 3})
    beat(slots=4)
    stale = plan(control.store.fleet.snapshot())
    control.store.fleet.place(stale.steps, term=term)
    rejected = control.store.fleet.place(stale.steps, term=term)
    assert len(rejected) == len(stale.steps)
    assert sum(deployment.concurrency for deployment in control.store.fleet.deployments()) == 4


def test_work_leaves_an_agent_without_the_broker_unless_it_is_down_for_all(control, clock):
    stuck = fleets.fleet(
        [fleets.processor(concurrency=1)],
        [fleets.agent("h1"), fleets.agent("h2")],
        [fleets.deployment("parse.deploy1")],
        [fleets.worker("parse.deploy1", status=WorkerStatus.UNREACHABLE)],
    )
    down = LazyBroker(lambda: open_broker(f"amqp://127.0.0.1:{free_port()}", connect_timeout=0.01))
    with closing(down):
        for lazy_broker, expected in ((control.lazy_broker, ["h1", "h2"]), (down, [])):
            cut_off = fleet_health.CutOffAgents(replace(control, lazy_broker=lazy_broker), POLICY)
            assert not cut_off.plan(stuck).steps
            clock.pass_(15)
            assert [step.agent for step in cut_off.plan(stuck).steps] == expected


@pytest.mark.parametrize(("has_worker", "expected"), [(False, []), (True, ["h1", "h2"])])
def test_an_agent_that_was_cut_off_is_avoided_until_a_worker_runs_there(
    control, clock, has_worker, expected
):
    def fleet(stuck, working=()):
        agents = {"parse.deploy1": stuck} | dict.fromkeys(working, "h2")
        return fleets.fleet(
            [fleets.processor(concurrency=10), fleets.processor("mail", concurrency=len(working))],
            [fleets.agent("h1", 11), fleets.agent("h2", 11)],
            [fleets.deployment("parse.deploy1", stuck, 10)]
            + [fleets.deployment(name, "h2") for name in working],
            [
                fleets.worker(name, agent=agent, status=WorkerStatus.RUNNING)
                if name in working
                else fleets.worker(name, agent=agent, status=WorkerStatus.UNREACHABLE)
                for name, agent in agents.items()
            ],
        )

    cut_off = fleet_health.CutOffAgents(control, POLICY)
    for stuck in (fleet("h2"), fleet("h1", ["mail.deploy1"] * has_worker)):
        cut_off.plan(stuck)
        clock.pass_(15)
        steps = cut_off.plan(stuck).steps
    assert [step.agent for step in steps] == expected


def test_a_standby_is_resumed_by_any_leader_unless_its_processor_is_paused(
    control, beat, declare, planner, term
):
    declare(parse={})
    beat("h1")
    fleet = control.store.fleet
    place = {"network": "shop", "processor": "parse", "agent": "h1", "deployment": "parse.deploy1"}
    fleet.place([Create(**place, concurrency=1, is_standby=True)], term=term)
    assert fleet.deployment("parse.deploy1").requested_status is Desired.PAUSED
    planner.look()
    assert fleet.deployment("parse.deploy1").requested_status is Desired.RUNNING
    control.store.flows.request("shop", "parse", Desired.PAUSED)
    assert fleet.place([Resume(**place)], term=term)
    planner.look()
    assert fleet.deployment("parse.deploy1").requested_status is Desired.PAUSED


def test_a_standby_is_not_resumed_with_its_processor(control, beat, declare, term):
    declare(parse={})
    fleet = control.store.fleet
    for number in (1, 2):
        beat(f"h{number}")
        place = {"processor": "parse", "agent": f"h{number}", "deployment": f"parse.deploy{number}"}
        create = Create(network="shop", **place, concurrency=1, is_standby=number == 2)
        assert not fleet.place([create], term=term)
    control.store.flows.request("shop", "parse", Desired.PAUSED)
    control.store.flows.request("shop", "parse", Desired.RUNNING)
    assert fleet.deployment("parse.deploy1").requested_status is Desired.RUNNING
    assert fleet.deployment("parse.deploy2").requested_status is Desired.PAUSED
