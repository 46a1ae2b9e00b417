"""With `calls_per_executor`, slots and reservations count processes, and concurrency counts calls."""

from typing import Any

import pytest

from flowctl.extensions import Load, backlog
from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.planning.autoscale import autoscale
from flowctl.planning.placement import plan
from tests.support import fleets
from tests.support.fleets import apply_steps, deployment, fleet


def agent(name: str, slots: int, gpus: int = 0) -> Agent:
    resources = Resources(offer=Offer(gpus=gpus))
    return fleets.agent(name, slots, resources=resources)


def processor(concurrency: int, **spec: Any) -> Processor:
    return fleets.processor(concurrency=concurrency, calls_per_executor=500, **spec)


def placed(snapshot: Fleet) -> dict[str, int]:
    after = apply_steps(snapshot, plan(snapshot).steps, finish=True)
    assert not plan(after).steps
    return {item.agent: item.concurrency for item in after.deployments}


@pytest.mark.parametrize(
    ("strategy", "expected"), [("BALANCED", [500, 700]), ("EFFICIENT", [200, 1000])]
)
def test_a_slot_holds_all_calls_of_an_executor(strategy: str, expected: list[int]) -> None:
    snapshot = fleet([processor(1200)], [agent("h1", 2), agent("h2", 2)], strategy=strategy)
    assert sorted(placed(snapshot).values()) == expected


def test_shortage_is_reported_in_slots() -> None:
    (lack,) = plan(fleet([processor(1200)], [agent("h1", 1)])).unplaced
    assert (lack.concurrency, lack.reason) == (700, "needs 3 slots, 1 free on 1 agent")


def test_gpus_are_reserved_for_processes() -> None:
    gpu = processor(1500, resources=Reservation(gpu=1))
    assert placed(fleet([gpu], [agent("h1", 8, gpus=2)])) == {"h1": 1000}


@pytest.mark.parametrize(
    ("concurrency", "present", "expected"),
    [
        (500, 100, {"h1": 500}),
        (600, 100, {"h1": 500, "h2": 100}),
        (900, 900, {"h1": 500, "h2": 400}),
    ],
    ids=["fills its executor", "then takes a slot", "leaves an agent with too few slots"],
)
def test_changed_concurrency(concurrency: int, present: int, expected: dict[str, int]) -> None:
    agents, claim = [agent("h1", 1), agent("h2", 4)], deployment("parse.deploy1", "h1", present)
    assert placed(fleet([processor(concurrency)], agents, [claim])) == expected


@pytest.mark.parametrize(
    ("ready", "busy", "expected"),
    [(0, 0, 0), (1, 0, 500), (600, 0, 1000), (100, 500, 1000), (9000, 0, 1200)],
)
def test_autoscaling_adds_whole_executors(ready: int, busy: int, expected: int) -> None:
    needed = backlog(Load(waiting=ready, running=busy, queue=1, calls_per_executor=500))
    assert autoscale(Scale(max=1200, queue=1), 0, needed, None, 0)[0] == expected
