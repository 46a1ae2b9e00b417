"""Moves converge, come to rest, and keep every processor served, in fleets drawn from seeds."""

import random
from collections import Counter
from itertools import product

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.desired_concurrency import is_eligible
from tests.support.fleets import agent, processor
from tests.support.moving_fleet import MovingFleet

SEEDS = [*range(15), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(15, 40))]


def draw_agent(luck: random.Random, name: str) -> Agent:
    offer = Offer(gpus=luck.choice([0, 0, 2]))
    labels = luck.choice([{}, {}, {"zone": "a"}])
    return agent(
        name, luck.choice([6, 12, 12, 12]), labels=labels, resources=Resources(offer=offer)
    )


def draw_processor(luck: random.Random, name: str) -> Processor:
    sharing = luck.choice([1, 1, 1, 3])
    return processor(
        name,
        concurrency=luck.choice([1, 1, 2, 3, 7]),
        calls_per_executor=sharing,
        labels=luck.choice([{}] * 5 + [{"zone": "a"}]),
        host=luck.choice([""] * 7 + ["h0"]),
        resources=Reservation(gpu=luck.choice([0] * 7 + [1])),
    )


def draw(luck: random.Random) -> MovingFleet:
    """Return a fleet whose work was placed while some agents were lost; they have just returned."""
    agents = [draw_agent(luck, f"h{number}") for number in range(luck.randint(2, 5))]
    processors = [draw_processor(luck, f"p{number}") for number in range(luck.randint(1, 10))]
    world = MovingFleet(processors, agents)
    world.start_time = luck.randint(1, 5)
    world.end_time = luck.randint(1, 5)
    away = luck.sample(agents, luck.randint(1, len(agents) - 1))
    for item in away:
        world.change_agent(item.name, status=AgentStatus.LOST)
    world.run(8)
    for item in away:
        world.change_agent(item.name, status=AgentStatus.RUNNING)
    return world


def check_limits(world: MovingFleet) -> None:
    load = world.load()
    for host in world.fleet.agents:
        own = [item for item in world.fleet.deployments if item.agent == host.name]
        specs = [(world.processor(item.processor).spec, item.concurrency) for item in own]
        gpus = sum(spec.resources.gpu * spec.executors_for(size) for spec, size in specs)
        assert load[host.name] <= host.slots
        assert gpus <= host.resources.offer.gpus
        assert all(is_eligible(host, spec) for spec, _ in specs)


def check_rest(world: MovingFleet) -> None:
    """Check that nothing happens any more, and that no executor has a better place."""
    world.steps.clear()
    world.run(10)
    world.replace_leader()
    world.run(10)
    assert world.steps == []
    assert all(item.requested_status is Desired.RUNNING for item in world.fleet.deployments)
    load, ready = world.load(), world.ready()
    hosts = {host.name: host for host in world.fleet.agents}
    for item, other in product(world.fleet.deployments, hosts.values()):
        spec = world.processor(item.processor).spec
        assert ready[item.processor] <= spec.concurrency
        is_complete = ready[item.processor] == spec.concurrency
        if is_complete and is_eligible(other, spec) and not spec.resources:
            without = (load[item.agent] - 1) / hosts[item.agent].slots
            assert load[other.name] / other.slots >= without


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_work_spreads_without_a_drop_and_comes_to_rest(seed: int) -> None:
    luck = random.Random(seed)
    world = draw(luck)
    before = world.ready() & Counter({p.name: p.spec.concurrency for p in world.fleet.processors})

    def check() -> None:
        check_limits(world)
        assert world.ready() >= before
        serial = [item.name for item in world.fleet.processors if item.spec.concurrency == 1]
        assert all(world.calling()[name] <= 1 for name in serial)
        if world.now < 40 and luck.random() < 0.05:
            world.replace_leader()

    world.check = check
    world.run(120)
    check_rest(world)
    moved = sum(
        world.processor(m.source.processor).spec.executors_for(m.concurrency) for m in world.moves
    )
    assert moved <= 2 * sum(world.load().values())


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_the_fleet_recovers_from_anything_that_happens_during_moves(seed: int) -> None:
    luck = random.Random(seed)
    world = draw(luck)
    world.check = lambda: check_limits(world)
    for _ in range(12):
        world.run(luck.randint(1, 8))
        disturb(world, luck)
    world.broken.clear()
    for host in world.fleet.agents:
        world.change_agent(
            host.name,
            status=AgentStatus.RUNNING,
            requested_status=Desired.RUNNING,
            moves_work=False,
        )
    world.replace_leader()
    world.run(120)
    check_rest(world)


def disturb(world: MovingFleet, luck: random.Random) -> None:
    host, one = luck.choice(world.fleet.agents), luck.choice(world.fleet.processors)
    match luck.choice(["lose", "return", "return", "scale", "restart", "lead", "drain", "break"]):
        case "lose":
            world.change_agent(host.name, status=AgentStatus.LOST)
        case "return":
            world.change_agent(
                host.name, status=AgentStatus.RUNNING, requested_status=Desired.RUNNING
            )
        case "scale":
            world.scale(one.name, luck.randint(1, 6))
        case "restart":
            world.change_processor(one.name, restarts=one.restarts + 1)
        case "lead":
            world.replace_leader()
        case "drain":
            world.evacuate(host.name)
        case "break":
            world.broken.add(host.name)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "concurrency"),
    [(8, 1), (8, 2), (1, 64), (60, 1), pytest.param(60, 4, marks=pytest.mark.slow)],
)
def test_equal_hosts_differ_by_one_within_two_minutes(count: int, concurrency: int) -> None:
    processors = [processor(f"p{number}", concurrency=concurrency) for number in range(count)]
    empty = agent("h1", count * concurrency, status=AgentStatus.LOST)
    world = MovingFleet(processors, [empty, replace(empty, name="h2"), replace(empty, name="h3")])
    world.change_agent("h2", status=AgentStatus.RUNNING)
    world.run(10)
    world.change_agent("h1", status=AgentStatus.RUNNING)
    world.change_agent("h3", status=AgentStatus.RUNNING)
    world.run(120)
    load = world.load()
    assert max(load.values()) - min(load.values()) <= 1
    assert sum(move.concurrency for move in world.moves) <= load["h1"] + load["h3"] + 1
