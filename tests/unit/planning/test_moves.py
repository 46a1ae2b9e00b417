"""What moves to balance the load or to empty an agent, when, and what stays."""

from collections import Counter
from itertools import pairwise

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Resources, WrittenCopy
from flowctl.model.cluster.placement import Create, Resume, Retire
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.limits import Scale
from flowctl.model.states import AgentStatus, Desired, ProcessorStatus
from flowctl.planning.health import health
from tests.support.fleets import SOURCE, agent, deployment, processor
from tests.support.moving_fleet import MovingFleet


def crowded(count=2, concurrency=1, *, slots=16, **options):
    """Return two agents, with all work on the first."""
    names = [f"p{number}" for number in range(count)]
    return MovingFleet(
        [processor(name, concurrency=concurrency) for name in names],
        [agent("h1", slots), agent("h2", slots)],
        [deployment(f"{name}.deploy1", "h1", concurrency) for name in names],
        **options,
    )


def change_specs(world, **fields):
    for item in world.fleet.processors:
        world.change_processor(item.name, spec=replace(item.spec, **fields))


def test_work_moves_after_the_delay_and_a_few_workers_at_a_time():
    world = crowded(14, slots=15)
    world.run(5)
    assert world.steps == []
    world.run(1)
    assert world.load() == {"h1": 14, "h2": 4}
    world.run(30)
    assert world.load() == {"h1": 7, "h2": 7}
    assert len(world.moves) == 7


def test_each_processor_is_spread():
    world = crowded(2, 4)
    world.run(30)
    assert world.load("p0") == world.load("p1") == {"h1": 2, "h2": 2}


def test_a_serial_processor_is_resumed_only_after_its_last_call():
    world = crowded()
    world.end_time = 500
    world.run(100)
    assert [type(step) for step in world.steps] == [Create, Retire]
    assert world.steps[0].is_standby
    world.replace_leader()
    world.run(420)
    assert [type(step) for step in world.steps] == [Create, Retire, Resume]


def test_a_processor_is_running_during_its_move_also_if_that_fails():
    for broken in ({"h2"}, set()):
        world = crowded()
        world.broken = broken
        for _ in range(9):
            world.run(1)
            own = [item for item in world.fleet.deployments if item.processor == "p0"]
            workers = [item for item in world.fleet.workers if item.processor == "p0"]
            seen = health(world.processor("p0"), own, workers)
            assert (seen.status, seen.deployed, seen.running) == (ProcessorStatus.RUNNING, 1, 1)
        assert [type(step) for step in world.steps[:2]] == [Create, Retire]


@pytest.mark.parametrize(
    "fields",
    [
        {"host": "h1"},
        {"source": Source(kind=SourceKind.PATH, module="m", path="/srv/shop")},
        {"source": Source(kind=SourceKind.COMMAND, command=("./count",), path="/srv/shop")},
        {"source": replace(SOURCE, module="m:Counter")},
        {"env": {"SQLITE_FILE": "/srv/shop.db"}},
    ],
    ids=["host", "path", "command", "only instance", "file"],
)
def test_a_processor_that_belongs_to_its_host_stays(fields):
    world = crowded()
    change_specs(world, **fields)
    world.run(30)
    assert world.steps == []


@pytest.mark.parametrize(
    "resources",
    [
        Resources(networks_with_files=("shop",)),
        Resources(written_copies=(WrittenCopy(network="shop", folder="/c", count=1, files=()),)),
    ],
)
def test_a_network_stays_with_its_files(resources):
    world = crowded()
    world.change_agent("h1", resources=resources)
    world.run(30)
    assert world.steps == []


def test_a_checkout_moves_only_after_its_agent_has_found_it_unchanged():
    world = crowded()
    change_specs(world, source=Source(kind=SourceKind.GIT, url="file:///shop", module="shop"))
    world.run(30)
    assert world.steps == []
    searched = Resources(networks_with_unchanged_copies=("shop",))
    world.change_agent("h1", resources=searched)
    world.run(30)
    assert world.steps != []


@pytest.mark.parametrize("strategy", ["EFFICIENT", "CHEAPEST"])
def test_other_strategies_keep_their_choice(strategy):
    world = crowded(strategy=strategy)
    world.run(30)
    assert world.steps == []


def test_pinned_deployments_and_drained_agents_keep_their_work():
    pinned, drained = crowded(), crowded()
    deployments = tuple(replace(item, pinned=True) for item in pinned.fleet.deployments)
    pinned.fleet = replace(pinned.fleet, deployments=deployments)
    drained.change_agent("h1", status=AgentStatus.DRAINING, requested_status=Desired.PAUSED)
    for world in (pinned, drained):
        world.run(30)
        assert world.steps == []


def test_a_rollout_ends_a_move_and_delays_the_next():
    world = crowded(1, 2)
    world.run(6)
    world.change_processor("p0", rollout="r1")
    world.run(60)
    assert world.load() == {"h1": 2, "h2": 0}
    world.change_processor("p0", rollout="")
    world.run(20)
    assert world.load() == {"h1": 1, "h2": 1}


def test_movable_executors_decide_between_equally_full_agents():
    world = MovingFleet(
        [processor("fixed", host="h2"), processor("free", concurrency=4)],
        [agent("h1"), agent("h2")],
        [deployment("fixed.deploy1", "h2"), deployment("free.deploy1", "h1", 4)],
    )
    world.run(60)
    assert world.load("free") == {"h1": 2, "h2": 2}


@pytest.mark.slow
def test_a_failing_build_is_tried_less_and_less_often():
    world = crowded(1, 2)
    world.broken = {"h2"}
    world.run(1500)
    began = [move.began for move in world.moves]
    pauses = [later - earlier for earlier, later in pairwise(began)]
    assert 60 <= pauses[0] <= 70
    assert pauses[-1] == pytest.approx(began[-2] / 5, abs=10)
    assert {step.agent for step in world.steps} == {"h2"}
    assert world.staying[0] == ("p0.deploy1", "cannot start on h2: no compiler")

    world.broken = set()
    world.run(300)
    assert world.load() == {"h1": 1, "h2": 1}


@pytest.mark.parametrize("is_new_version", [True, False])
def test_a_new_version_or_a_restart_of_the_agent_allows_another_attempt(is_new_version):
    world = crowded(1, 2)
    world.broken = {"h2"}
    world.run(20)
    world.broken.clear()
    if is_new_version:
        world.change_processor("p0", generation=2)
    else:
        world.change_agent("h2", pid=2)
    world.run(15)
    assert world.load() == {"h1": 1, "h2": 1}


def test_a_start_that_hangs_is_given_up():
    world = crowded(1, 2)
    world.start_time = 10_000
    world.run(920)
    assert world.load() == {"h1": 2, "h2": 0}
    assert world.staying == [("p0.deploy1", "cannot start on h2: not ready after 15m")]


@pytest.mark.slow
def test_a_host_without_a_broker_gets_no_work_and_few_attempts():
    world = crowded(30, slots=32)
    world.unreachable = {"h2"}
    world.run(600)
    assert {step.agent for step in world.steps} == {"h2"}
    assert len(world.moves) <= 36


def test_a_host_that_flaps_waits_longer_each_time():
    world, served = crowded(), []
    for _ in range(8):
        world.change_agent("h2", status=AgentStatus.LOST)
        world.run(10)
        world.change_agent("h2", status=AgentStatus.RUNNING)
        world.run(40)
        served.append(world.load()["h2"])
    assert served == [1, 1, 0, 0, 0, 0, 0, 0]
    world.run(600)
    assert world.load() == {"h1": 1, "h2": 1}


def test_scaling_out_during_a_move_keeps_both_places():
    world = crowded(1, 2)
    change_specs(world, scale=Scale(min=1, max=8))
    world.run(6)
    world.scale("p0", 3)
    world.run(20)
    assert world.load() == {"h1": 2, "h2": 1}
    assert [type(step) for step in world.steps] == [Create]


def test_autoscaling_drags_no_work_back_and_forth():
    processors = [processor("steady", concurrency=4), processor("waves", scale=Scale(min=1, max=8))]
    world = MovingFleet(processors, [agent("h1", 16), agent("h2", 16)])
    world.run(200)
    for concurrency in (8, 4) * 10:
        world.scale("waves", concurrency)
        world.run(20)
    assert world.moves == []
    world.run(80)
    assert world.load() == {"h1": 4, "h2": 4}


def test_a_drain_moves_work_by_its_strategy_before_it_ends():
    world = MovingFleet(
        [processor("a", concurrency=3), processor("b")],
        [agent("h1"), agent("h2"), agent("h3", 8)],
        [deployment("a.deploy1", "h1", 3), deployment("b.deploy1", "h1")],
        strategy="EFFICIENT",
    )

    def check():
        assert world.ready() >= Counter(a=3, b=1)

    world.check = check
    world.evacuate("h1")
    world.run(10)
    assert world.load() == {"h1": 0, "h2": 0, "h3": 4}


def test_a_drain_names_once_what_cannot_move():
    world = MovingFleet(
        [processor("a", host="h1"), processor("b"), processor("c", concurrency=2)],
        [agent("h1"), agent("h2", 1)],
        [
            deployment("a.deploy1"),
            deployment("b.fixed", pinned=True),
            deployment("c.deploy1", "h1", 2),
        ],
    )
    world.evacuate("h1")
    world.run(30)
    assert world.load() == {"h1": 3, "h2": 1}
    assert world.staying == [
        ("a.deploy1", "its processor has `host: h1`"),
        ("b.fixed", "it is pinned"),
        ("c.deploy1", "no other suitable agent has room"),
    ]


def test_a_drain_respects_a_strategy_that_declines():
    world = crowded(1, strategy="CHEAPEST", extension=lambda _name, _request: {})
    world.evacuate("h1")
    world.run(10)
    assert world.steps == []
    assert world.staying == [("p0.deploy1", 'placement strategy "cheapest" chose no other host')]
