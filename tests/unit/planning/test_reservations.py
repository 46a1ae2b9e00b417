"""Memory and GPUs that executors reserve: where they are placed, and why they are not."""

from typing import Any

import pytest

from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.cluster.placement import Create, Resize, Retire
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.model.states import Desired
from flowctl.planning.placement import plan
from tests.support import fleets
from tests.support.fleets import apply_steps, deployment, fleet, processor

GIB = 2**30


def agent(name: str, *, slots: int = 8, memory: float = 0, gpus: int = 0, **fields: Any) -> Agent:
    offer = Offer(memory=int(memory * GIB), gpus=gpus)
    return fleets.agent(name, slots, resources=Resources(offer=offer), **fields)


def needs(memory: float = 0, gpu: int = 0) -> Reservation:
    return Reservation(memory=int(memory * GIB), gpu=gpu)


@pytest.mark.parametrize("strategy", ["BALANCED", "EFFICIENT"])
def test_executors_are_placed_where_their_reservations_fit(strategy: str) -> None:
    agents = [agent("north", memory=5), agent("old"), agent("south", memory=3, gpus=4)]
    expected = [
        processor("load", concurrency=9, resources=needs(memory=1)),
        processor("train", age=1, concurrency=3, resources=needs(gpu=2)),
    ]
    result = plan(fleet(expected, agents, strategy=strategy))
    found = {(step.processor, step.agent): step.concurrency for step in result.steps}  # type: ignore[attr-defined]
    assert found == {("load", "north"): 5, ("load", "south"): 3, ("train", "south"): 2}
    assert [(lack.processor, lack.concurrency) for lack in result.unplaced] == [
        ("load", 1),
        ("train", 1),
    ]


@pytest.mark.parametrize(
    ("resources", "agents", "reason"),
    [
        (
            needs(memory=2),
            [agent("north", memory=0.5), agent("south", memory=1.25)],
            "needs 2 GiB of memory per executor; the most that an agent has free is 1.2 GiB (south)",
        ),
        (
            needs(memory=2),
            [agent("south", memory=1.999)],
            "needs 2 GiB of memory per executor; the most that an agent has free is 2,046 MiB (south)",
        ),
        (
            needs(gpu=2),
            [agent("north", gpus=1), agent("south")],
            "needs 2 GPUs per executor; the most that an agent has free is 1 (north)",
        ),
        (needs(gpu=1), [agent("old")], "needs 1 GPU per executor; no suitable agent offers one"),
        (
            needs(memory=1, gpu=1),
            [agent("north", memory=4), agent("south", gpus=4)],
            "needs 1 GiB of memory and 1 GPU per executor; no agent has both free",
        ),
        (needs(gpu=1), [agent("south", slots=0, gpus=4)], "needs 1 slot, 0 free on 1 agent"),
        (needs(gpu=1), [agent("south", gpus=4, requested_status=Desired.PAUSED)], "agent south is paused"),
    ],
)  # fmt: skip
def test_the_reason_names_the_resource_and_the_agent(
    resources: Reservation, agents: list[Agent], reason: str
) -> None:
    (lack,) = plan(fleet([processor(resources=resources)], agents)).unplaced
    assert lack.reason == reason


def test_reservation_of_a_retired_deployment_is_held_until_its_worker_exits() -> None:
    owners = [
        processor("old", concurrency=0, resources=needs(gpu=1)),
        processor(resources=needs(gpu=1)),
    ]
    retired = deployment("old.deploy1", requested_status=Desired.REMOVED)
    snapshot = fleet(owners, [agent("h1", gpus=1)], [retired])
    assert plan(snapshot).steps == ()
    assert len(plan(fleet(owners, [agent("h1", gpus=1)])).steps) == 1


def test_an_agent_that_offers_less_loses_the_newest_executors() -> None:
    owners = [
        processor("first", concurrency=2, resources=needs(memory=1)),
        processor("plain", age=1, concurrency=2),
        processor("last", age=2, concurrency=3, resources=needs(memory=1)),
    ]
    claims = [deployment(f"{owner.name}.deploy1", "h1", owner.spec.concurrency) for owner in owners]
    result = plan(fleet(owners, [agent("h1", memory=3.5)], claims))
    assert result.steps == (
        Resize(
            network="shop", processor="last", agent="h1", deployment="last.deploy1", concurrency=1
        ),
    )  # fmt: skip
    without = plan(fleet(owners, [agent("h1")], claims)).steps
    assert {(type(step), step.processor) for step in without} == {
        (Retire, "first"),
        (Retire, "last"),
    }


def test_a_deployment_that_is_retired_after_it_was_reduced_keeps_all_slots() -> None:
    owners = [
        processor("train", concurrency=2, resources=needs(memory=1)),
        processor("plain", age=1, concurrency=8),
    ]
    snapshot = fleet(owners, [agent("h1", slots=8)], [deployment("train.deploy1", "h1", 4)])
    found = plan(snapshot)
    created = [step.concurrency for step in found.steps if isinstance(step, Create)]
    assert created == [4]


def test_pinned_deployments_are_not_moved_but_reported() -> None:
    owners = [processor("mine", concurrency=3, resources=needs(memory=1, gpu=1))]
    others = [processor("other", age=1, resources=needs(memory=1))]
    claims = [deployment("mine.deploy1", "h1", 3, pinned=True), deployment("other.deploy1", "h1")]
    agents = [agent("h1", memory=3, gpus=1), agent("h2", memory=1)]
    result = plan(fleet(owners + others, agents, claims))
    assert [(type(step), step.processor, step.agent) for step in result.steps] == [
        (Retire, "other", "h1"),
        (Create, "other", "h2"),
    ]
    (lack,) = result.unplaced
    assert (lack.processor, lack.concurrency) == ("mine", 0)
    assert lack.reason == "pinned deployments reserve 2 GPUs more than agent h1 offers"


def test_a_larger_reservation_moves_what_does_not_fit_any_more() -> None:
    agents = [agent("h1", memory=4), agent("h2", memory=4)]
    small = fleet(
        [processor(concurrency=4, resources=needs(memory=1))], agents, strategy="EFFICIENT"
    )
    placed = apply_steps(small, plan(small).steps)
    assert {claim.agent: claim.concurrency for claim in placed.deployments} == {"h1": 4}
    grown = fleet([processor(concurrency=4, resources=needs(memory=2))], agents, placed.deployments)
    after = apply_steps(grown, plan(grown).steps)
    assert {claim.agent: claim.concurrency for claim in after.deployments} == {"h1": 2, "h2": 2}
