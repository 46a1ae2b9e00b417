"""How long a large fleet takes: read 1,000 agents, plan 10,000 deployments, commit."""

import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.reports import AgentBeat
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.reservations import NOTHING, Offer, Reservation
from flowctl.model.states import AgentStatus
from flowctl.planning.placement import plan
from flowctl.recipe.changes.diff import diff
from flowctl.state.store import Store, open_store
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.support.fleets import SOURCE, agent, apply_steps, fleet, processor

AGENTS, SLOTS, DEPLOYMENTS = 1_000, 16, 10_000
GIB = 2**30
PROCESSORS = 100
"""In the commit: a hundred each of so many processors, on a hundred hosts each."""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Plan from nothing by both strategies; then plan and commit on both databases."""
    for strategy in ("BALANCED", "EFFICIENT"):
        notes.take(strategy, partial(measure_plan, strategy))
        notes.take(f"{strategy}, memory and GPUs", partial(measure_plan, strategy, reserves=True))
    notes.take("SQLite", lambda: measure_commit(f"sqlite:///{home / 'state.db'}"))
    server = PostgresServer(careful=True)
    try:
        server.start()
        notes.take("Postgres", lambda: measure_commit(server.database()))
    finally:
        server.close()


def measure_plan(strategy: str, *, reserves: bool = False) -> dict[str, float]:
    """Return the seconds of one plan, and how many agents it overfills."""
    offered = Resources(offer=Offer(memory=SLOTS * GIB, gpus=SLOTS // 4))
    agents = [agent(f"h{n}", SLOTS, resources=offered) for n in range(AGENTS)]
    needs = [
        Reservation(memory=n % 2 * GIB, gpu=n % 8 == 0) if reserves else NOTHING
        for n in range(DEPLOYMENTS)
    ]
    expected = [
        processor(f"p{n}", concurrency=1, age=n, resources=needs[n]) for n in range(DEPLOYMENTS)
    ]
    snapshot = fleet(expected, agents, strategy=strategy)
    took, found = _time_action(lambda: plan(snapshot))
    held: Counter[str] = Counter()
    for claim in apply_steps(snapshot, found.steps).deployments:
        held[claim.agent] += claim.concurrency
    return {"plan, s": took, "overfilled": sum(held[item.name] > item.slots for item in agents)}


def measure_commit(url: str) -> dict[str, float]:
    """Return the seconds of a plan and of its commit, and how many agents were overfilled."""
    store = open_store(url)
    try:
        _fill(store)
        _, before = _time_action(store.fleet.snapshot)
        _, placement = _time_action(lambda: plan(before))
        took, rejected = _time_action(lambda: store.fleet.place(placement.steps, term=None))
        assert not rejected, f"{len(rejected)} of {len(placement.steps)} steps were rejected"
        read, after = _time_action(store.fleet.snapshot)
        again, more = _time_action(lambda: plan(after))
        assert not more.steps, f"{len(more.steps)} steps are left"
    finally:
        store.close()
    held: Counter[str] = Counter()
    for claim in after.deployments:
        held[claim.agent] += claim.concurrency
    over = sum(slots > SLOTS for slots in held.values())
    return {
        "commit, s": took,
        "overfilled": over,
        "read, s": read,
        "plan with nothing to do, s": again,
    }


def _fill(store: Store) -> None:
    store.migrate()
    for number in range(AGENTS):
        store.fleet.beat(_beat(f"h{number}"))
    item = DEPLOYMENTS // PROCESSORS
    specs = tuple(
        ProcessorSpec(name=f"p{n}", source=SOURCE, concurrency=item) for n in range(PROCESSORS)
    )
    store.flows.apply(diff(None, NetworkSpec(name="shop", processors=specs)), expect=None)


def _beat(name: str) -> AgentBeat:
    return AgentBeat(
        name=name, hostname=name, boot_id="b", pid=1, version="0", slots=SLOTS, labels={}, port=0,
        sentence="", resources=Resources(cores=SLOTS), status=AgentStatus.RUNNING,
    )  # fmt: skip


def _time_action[T](act: Callable[[], T]) -> tuple[float, T]:
    began = time.perf_counter()
    value = act()
    return time.perf_counter() - began, value
