"""Memory and GPUs are not reserved twice, whatever a planner has seen, on both databases."""

import pytest

from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Create, Resize, Retire
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.model.states import AgentStatus, Desired
from flowctl.state.store import Store
from tests.support.stores import apply, beat, processor, shop

GIB = 2**30
NEEDS = Reservation(memory=GIB, gpu=1)


def step(name: str, concurrency: int, owner: str = "parse") -> Create:
    return Create(
        network="shop", processor=owner, agent="host", deployment=name, concurrency=concurrency
    )


@pytest.fixture
def store(store: Store) -> Store:
    specs = (
        processor("parse", resources=NEEDS),
        processor("plain"),
        processor("train", resources=NEEDS),
    )
    apply(store, shop(processors=specs, plugs=()))
    return store


def offer(store: Store, memory: int, gpus: int) -> None:
    resources = Resources(offer=Offer(memory=memory * GIB, gpus=gpus))
    beat(store, "host", slots=8, resources=resources)


def test_steps_that_would_overbook_an_agent_are_rejected(store: Store) -> None:
    assert store.flows.processor("parse", "shop").spec.resources == NEEDS
    offer(store, memory=3, gpus=2)
    larger = Resize(network="shop", processor="parse", agent="host", deployment="d1", concurrency=3)
    steps = [step("d0", 4), step("d1", 2), larger, step("d2", 1), step("d3", 6, "plain")]
    assert [(step.deployment, reason) for step, reason in store.fleet.place(steps, term=None)] == [
        ("d0", "4 GiB requested, 3 GiB free"),
        ("d1", "1 GPU requested, 0 free"),
        ("d2", "1 GPU requested, 0 free"),
    ]
    assert store.fleet.reservations() == {
        ("shop", "parse"): NEEDS,
        ("shop", "train"): NEEDS,
    }


def test_reservation_of_a_removed_processor_is_held_until_its_workers_exit(
    store: Store,
) -> None:
    offer(store, memory=1, gpus=1)
    assert store.fleet.place([step("d1", 1)], term=None) == []
    store.flows.request("shop", "parse", Desired.REMOVED)
    ((_, reason),) = store.fleet.place([step("d2", 1, "train")], term=None)
    assert reason == "1 GiB requested, 0 B free"
    assert store.fleet.finish("d1", "shop")
    assert store.fleet.place([step("d2", 1, "train")], term=None) == []


def test_a_retired_deployment_on_a_lost_agent_reserves_nothing(store: Store) -> None:
    offer(store, memory=1, gpus=1)
    assert store.fleet.place([step("d1", 1)], term=None) == []
    store.fleet.mark_agents(["host"], AgentStatus.LOST, term=None)
    retire = Retire(network="shop", processor="parse", agent="host", deployment="d1")
    assert store.fleet.place([retire], term=None) == []
    offer(store, memory=1, gpus=1)
    assert store.fleet.place([step("d2", 1)], term=None) == []


def test_an_agent_without_an_offer_gets_no_reservation(store: Store) -> None:
    beat(store, "host", slots=8)
    ((_, reason),) = store.fleet.place([step("d1", 1)], term=None)
    assert reason == "1 GiB requested, 0 B free"


def test_slots_and_reservations_count_executors_instead_of_calls(store: Store) -> None:
    shared = processor("parse", resources=NEEDS, calls_per_executor=100)
    apply(store, shop(processors=(shared, processor("plain")), plugs=()))
    offer(store, memory=2, gpus=4)
    steps = [step("d1", 150), step("d2", 1), step("d3", 6, "plain")]
    steps += [
        Resize(network="shop", processor="parse", agent="host", deployment="d1", concurrency=count)
        for count in (200, 201)
    ]
    assert [(step.deployment, reason) for step, reason in store.fleet.place(steps, term=None)] == [
        ("d2", "1 GiB requested, 0 B free"),
        ("d1", "1 slot requested, 0 free"),
    ]
    assert store.fleet.calls_per_executor() == {("shop", "parse"): 100}
