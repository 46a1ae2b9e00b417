"""Making room, against an exhaustive search, and while copies and releases come and go."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from flowctl.model.networks.reservations import Reservation
from flowctl.planning.forecast import forecast
from flowctl.planning.moving.mover import Mover
from tests.support import fleets
from tests.support.exhaustive_placement import draw, fewest_moves, is_valid
from tests.support.moving_fleet import MovingFleet

BLOCKS = [0, *(pytest.param(block, marks=pytest.mark.slow) for block in range(1, 8))]
SEEDS_PER_BLOCK = 100
NEVER = 1e9


def seeds(block):
    return range(block * SEEDS_PER_BLOCK, (block + 1) * SEEDS_PER_BLOCK)


def start(fleet):
    """Return a running fleet that checks the offers of its agents after each plan."""
    world = MovingFleet(fleet.processors, fleet.agents, fleet.deployments)
    world.start_time = world.end_time = 1

    def check():
        deployments = world.fleet.deployments
        state = [(one.processor, one.agent) for one in deployments for _ in range(one.concurrency)]
        assert is_valid(world.fleet, tuple(state))

    world.check = check
    return world


def returns(world):
    hops = {(move.key, move.source.agent, move.arrival.agent) for move in world.moves}
    return [(key, source, target) for key, source, target in hops if (key, target, source) in hops]


@pytest.mark.parametrize("reserves", [False, True])
@pytest.mark.parametrize("block", BLOCKS)
@pytest.mark.slow
def test_room_is_made_with_the_fewest_moves_if_any_moves_make_it(block, reserves):
    needed_moves = 0
    for seed in seeds(block):
        fleet = draw(random.Random(seed), reserves=reserves)
        if (fewest := fewest_moves(fleet)) == 0:
            continue

        world = start(fleet)
        world.mover = Mover(NEVER)
        before = world.ready()
        for _ in range(20 if fewest else 3):
            world.run(1)
            assert world.ready() >= before, seed

        pending = fleet.processors[-1]
        moved = sum(move.concurrency for move in world.moves)
        assert not returns(world), seed
        assert bool(forecast(fleet, fleets.START).unplaced) == bool(world.unplaced), seed

        if fewest is None:
            assert world.unplaced, seed
        elif reserves and pending.spec.concurrency > 1:
            # The first executor starts at once, even in the room that a move for the second needs.
            assert fewest_moves(world.fleet) in (0, None), seed
            assert moved <= fewest + 2, seed
        else:
            assert (world.unplaced, moved) == ({}, fewest), seed
            needed_moves += 1

    assert needed_moves >= 3


@pytest.mark.parametrize("block", BLOCKS)
@pytest.mark.slow
def test_production_gets_what_it_would_get_without_copies_and_the_fleet_comes_to_rest(block):
    for seed in seeds(block)[::4]:
        luck = random.Random(seed)
        fleet = draw(luck, reserves=bool(seed % 8))
        copies = {one.name for one in fleet.processors[:-1] if luck.random() < 0.5}
        fleet = replace(
            fleet,
            processors=tuple(_as_copy(one, one.name in copies) for one in fleet.processors),
            deployments=tuple(_as_copy(one, one.processor in copies) for one in fleet.deployments),
        )

        world = start(fleet)
        production = Counter({n: size for n, size in world.ready().items() if n not in copies})
        for _ in range(40):
            world.run(1)
            assert world.ready() >= production, seed

        world.steps.clear()
        world.run(15)
        assert world.steps == [], seed

        alone = fleets.fleet(
            [one for one in world.fleet.processors if one.name not in copies],
            fleet.agents,
            [one for one in world.fleet.deployments if one.processor not in copies],
        )
        if fleet.processors[-1].name in world.unplaced:
            assert fewest_moves(alone) is None, seed


def _as_copy(record, is_copy):
    return replace(record, network="shop--pr-1") if is_copy else record


def test_a_large_executor_finds_room_among_many_agents():
    gib = 2**30
    offer = fleets.Resources(offer=replace(fleets.Resources().offer, memory=8 * gib))
    agents = [fleets.agent(f"h{number}", 16, resources=offer) for number in range(30)]
    small = [
        fleets.processor(f"p{n}", age=n, concurrency=1, resources=Reservation(memory=gib))
        for n in range(30 * 7)
    ]
    deployments = [fleets.deployment(f"p{n}.d", f"h{n % 30}") for n in range(30 * 7)]
    large = fleets.processor("large", age=999, concurrency=1, resources=Reservation(memory=8 * gib))

    after = forecast(fleets.fleet([*small, large], agents, deployments), fleets.START)

    assert (after.unplaced, after.moved) == ((), 7)
