"""Executors move, and copies shrink, so that a pending processor fits."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.model.states import Desired
from flowctl.planning.moving.room_making import COPY_MOVE_TIMEOUT, ROOM_TIMEOUT
from flowctl.planning.placement import plan
from flowctl.planning.shortage import MAKING_ROOM
from tests.support.fleets import START, agent, deployment, fleet, processor
from tests.support.moving_fleet import MovingFleet

GPU = {"gpu": "yes"}
PREVIEW = "shop--pr-17"
GIB = 2**30


def offering(gib, used=0):
    return Resources(offer=Offer(memory=gib * GIB), memory_used=used * GIB)


def labelled_host_is_full(network="shop", **options):
    return MovingFleet(
        [processor("mail", network=network, concurrency=2), processor("score", age=9, labels=GPU)],
        [agent("h1", 2, labels=GPU), agent("h2", 2)],
        [deployment("mail.d1", "h1", 2, network=network)],
        **options,
    )


@pytest.mark.parametrize("strategy", ["BALANCED", "EFFICIENT"])
@pytest.mark.parametrize("network", ["shop", PREVIEW])
def test_an_executor_moves_off_the_only_suitable_host(network, strategy):
    world = labelled_host_is_full(network, strategy=strategy)

    world.run(1)
    assert world.unplaced["score"].endswith(MAKING_ROOM)

    for _ in range(30):
        world.run(1)
        assert world.ready()["mail"] >= 2

    assert (world.load("mail"), world.load("score")) == ({"h1": 1, "h2": 1}, {"h1": 1, "h2": 0})
    assert len(world.moves) == 1


def test_the_reason_names_the_constraint_and_the_holders():
    processors = [
        processor("mail", concurrency=2),
        processor("secret", network="depot"),
        processor("bystander", network="other"),
        processor("score", age=9, labels=GPU),
    ]
    deployments = [
        deployment("mail.d1", "h1", 2),
        deployment("secret.d1", "h1", network="depot"),
        deployment("bystander.d1", "h2", network="other"),
    ]
    agents = [agent("h1", 3, labels=GPU), agent("h2", 1)]

    (lack,) = plan(fleet(processors, agents, deployments)).unplaced

    assert lack.reason == (
        "needs 1 slot, 0 free on 1 agent (only agents with label gpu=yes); "
        "slots are held by shop/mail (2), depot (1)"
    )


@pytest.mark.parametrize("obstacle", ["pinned", "files", "host", "extension"])
def test_executors_that_need_their_host_stay(obstacle):
    world = labelled_host_is_full(strategy="MINE" if obstacle == "extension" else "BALANCED")
    if obstacle == "pinned":
        (only,) = world.fleet.deployments
        world.fleet = replace(world.fleet, deployments=(replace(only, pinned=True),))
    elif obstacle == "files":
        world.change_agent("h1", resources=Resources(networks_with_files=("shop",)))
    elif obstacle == "host":
        world.change_processor("mail", spec=replace(world.processor("mail").spec, host="h1"))

    world.run(20)

    assert world.steps == []
    assert not world.unplaced["score"].endswith(MAKING_ROOM)


def test_a_move_waits_until_a_new_checkout_is_known_to_be_unchanged():
    world = labelled_host_is_full()
    source = Source(kind=SourceKind.PROJECT, module="m")
    world.change_processor("mail", spec=replace(world.processor("mail").spec, source=source))

    world.run(3)
    assert (world.steps, world.unplaced["score"].endswith(MAKING_ROOM)) == ([], True)

    world.change_agent("h1", heartbeat_at=START + timedelta(minutes=2))
    world.run(1)
    assert not world.unplaced["score"].endswith(MAKING_ROOM)

    world.change_agent("h1", resources=Resources(networks_with_unchanged_copies=("shop",)))
    world.run(15)
    assert world.unplaced == {}


def test_a_move_that_fails_is_not_repeated_at_once():
    world = labelled_host_is_full()
    world.broken.add("h2")

    world.run(50)

    assert len(world.moves) == 1
    assert world.ready()["mail"] == 2


def test_an_idle_copy_shrinks_for_production_and_grows_again_afterwards():
    world = MovingFleet(
        [
            processor("mail", concurrency=2),
            processor("busy", network=PREVIEW, concurrency=2),
            processor("idle", network="shop--pr-18", concurrency=2),
        ],
        [agent("h1", 6)],
    )
    world.busy["busy.deploy1"] = 1000
    world.run(5)

    world.add(processor("billing", age=9))
    world.run(6)
    assert world.ready() == {"mail": 2, "busy": 2, "idle": 1, "billing": 1}
    assert "slots are held by" in world.unplaced["idle"]

    world.scale("billing", 0)
    world.run(10)
    assert world.ready() == {"mail": 2, "busy": 2, "idle": 2}


def test_a_copy_takes_nothing_from_production_or_another_copy():
    world = MovingFleet([processor("mail"), processor("old", network=PREVIEW)], [agent("h1", 2)])
    world.run(5)
    world.steps.clear()

    world.add(processor("new", age=9, network="shop--pr-18"))
    world.run(10)

    assert (world.steps, [*world.unplaced]) == ([], ["new"])


def test_a_copy_is_spared_if_production_would_not_fit_without_it():
    large = processor("large", age=9, resources=Reservation(memory=4 * GIB))
    mail = processor("mail", resources=Reservation(memory=GIB))
    world = MovingFleet(
        [mail, processor("copy", network=PREVIEW), large], [agent("h1", 2, resources=offering(4))]
    )

    world.run(10)

    assert [step.processor for step in world.steps] == ["mail", "copy"]


def test_the_room_of_an_ended_copy_stays_free_until_the_calls_of_another_have_ended():
    half = Reservation(memory=2 * GIB)
    world = MovingFleet(
        [processor(name, network=PREVIEW, resources=half) for name in ("idle", "busy")],
        [agent("h1", 4, resources=offering(4))],
    )
    world.busy["busy.deploy1"] = 40
    world.run(5)
    world.steps.clear()

    world.add(processor("large", age=9, resources=Reservation(memory=4 * GIB)))
    world.run(34)
    assert [type(step).__name__ for step in world.steps] == ["Retire", "Retire"]

    world.run(6)
    assert world.ready() == {"large": 1}


def test_production_does_not_wait_for_the_build_of_a_copy_that_moves():
    world = labelled_host_is_full(PREVIEW)
    world.start_time = 600

    world.run(int(COPY_MOVE_TIMEOUT) + 4)

    assert world.load("score")["h1"] == 1


def test_a_copy_makes_room_for_production_that_leaves_a_drained_host():
    world = MovingFleet(
        [processor("mail"), processor("copy", network=PREVIEW)],
        [agent("h1", 1), agent("h2", 1)],
        [deployment("mail.d1", "h1"), deployment("copy.d1", "h2", network=PREVIEW)],
    )

    world.evacuate("h1")
    world.run(20)

    assert (world.load("mail"), world.load("copy")) == ({"h1": 0, "h2": 1}, {"h1": 0, "h2": 0})
    assert world.staying == []


def test_an_agent_whose_memory_is_exceeded_keeps_its_executors_and_gets_no_more():
    agents = [agent("h1", 8, resources=offering(1, used=2)), agent("h2", 1)]
    world = MovingFleet(
        [processor("mail", concurrency=4)], agents, [deployment("mail.d1", "h1", 2)]
    )

    world.memory["mail.d1"] = 2 * GIB

    world.run(20)
    assert world.load() == {"h1": 2, "h2": 1}
    assert world.unplaced["mail"].endswith("no memory is left on h1")

    world.change_agent("h1", resources=offering(1))
    world.run(10)
    assert sum(world.load().values()) == 4


def test_a_move_that_exceeds_the_memory_of_its_target_is_not_repeated_at_once():
    world = MovingFleet(
        [processor("mail", concurrency=4)],
        [agent("h1"), agent("h2")],
        [deployment("mail.d1", "h1", 4)],
    )
    world.check = lambda: world.change_agent("h2", resources=offering(1, used=world.load()["h2"]))

    world.run(50)

    assert len(world.moves) == 1


@pytest.mark.parametrize(("leaking", "ended"), [("copy", {"copy"}), ("mail", set())])
def test_a_copy_whose_memory_keeps_production_away_ends(leaking, ended):
    world = MovingFleet(
        [
            processor("mail"),
            processor("copy", network=PREVIEW),
            processor("small", network=PREVIEW),
        ],
        [agent("h1", 8)],
    )
    world.memory = {"small.deploy1": 1, f"{leaking}.deploy1": 2 * GIB}
    world.run(5)
    world.steps.clear()

    world.change_agent("h1", resources=offering(1, used=2))
    world.run(10)
    assert world.steps == []

    world.add(processor("billing", age=9))
    world.run(10)
    assert {step.processor for step in world.steps} == ended
    assert world.unplaced["billing"].endswith(MAKING_ROOM) == bool(ended)


@pytest.mark.parametrize("network", ["shop", "shop--pr-18"])
def test_an_idle_copy_ends_if_production_would_wait_for_a_long_call(network):
    world = MovingFleet(
        [
            processor("long", network=network),
            processor("idle", network=PREVIEW, labels=GPU),
            processor("score", age=9, labels=GPU),
        ],
        [agent("h1", 2, labels=GPU), agent("h2", 1)],
        [deployment("long.d1", network=network), deployment("idle.d1", network=PREVIEW)],
    )
    world.busy["long.d1"] = 100

    world.run(int(ROOM_TIMEOUT))
    assert world.ready() == {"long": 1, "idle": 1}

    world.run(10)
    assert world.ready() == {"long": 1, "score": 1}

    world.run(70)
    assert world.ready() == {"long": 1, "score": 1, "idle": 1}


def test_a_copy_with_files_on_its_host_ends_last():
    staging = "shop--staging"
    world = MovingFleet(
        [processor("files", network=staging, concurrency=2), processor("plain", network=PREVIEW)],
        [agent("h1", 3, resources=Resources(networks_with_files=(staging,)))],
    )
    world.run(5)

    world.add(processor("billing", age=9))
    world.run(10)

    assert world.ready() == {"files": 2, "billing": 1}


def test_no_copy_ends_for_paused_production():
    world = MovingFleet([processor("copy", network=PREVIEW)], [agent("h1", 1)])
    world.run(5)

    world.add(processor("billing", age=9, requested=Desired.PAUSED))
    world.run(10)

    assert world.ready() == {"copy": 1}


@pytest.mark.parametrize(
    ("needs", "holders"),
    [
        (Reservation(gpu=1), "; GPUs are held by shop/train (1)"),
        (Reservation(memory=2 * GIB), "; memory is reserved by shop/render (1)"),
        (Reservation(memory=3 * GIB), "(h1)"),
    ],
)
def test_only_those_who_hold_what_is_lacking_are_named(needs, holders):
    processors = [
        processor("render", resources=Reservation(memory=GIB)),
        processor("train", resources=Reservation(gpu=1)),
        processor("score", age=9, resources=needs),
    ]
    host = agent(resources=Resources(offer=Offer(memory=2 * GIB, gpus=1)))

    placed = fleet(processors, [host], [deployment("render.d1"), deployment("train.d1")])
    (lack,) = plan(placed).unplaced

    assert lack.reason.endswith(holders)
