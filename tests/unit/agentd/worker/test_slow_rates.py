"""A slow rate holds across workers and restarts, and no call waits long for it in a worker."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from agentd.local.simulated_clock import SimulatedClock
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.slow_rates import SlowRate, note_reservation, request_start
from flowctl.model.networks.limits import Rate, RateScope
from flowctl.state.store import Store, open_store
from tests.support import stores
from tests.support.agent_transcript import make_assignment
from tests.support.flows import NET, NOW, item, route, socket
from tests.support.stores import migrate

HOURLY = Rate(calls=1, per=3600.0)


class Worker:
    """An admission whose executors start every call, and whose database answers at once."""

    def __init__(
        self,
        store: Store,
        clock: SimulatedClock,
        *,
        of_socket: Rate | None = None,
        of_processor: Rate | None = None,
        agent: str = "h1",
    ) -> None:
        self._store = store
        self._clock = clock
        self._requested: list[Sequence[SlowRate]] = []
        self.started: list[str] = []
        self.is_busy = False

        assignment = make_assignment(rate=of_processor)
        deployment = structs.replace(assignment.deployment, network=NET, agent=agent)
        sockets = socket("parse.rows", rate=of_socket), socket("parse.other")
        self._sockets = {own.spec.name: own for own in sockets}
        self.admission = Admission(self, clock)
        self.admission.assign(structs.replace(assignment, deployment=deployment, sockets=sockets))
        self.admission.reserve_start = self._requested.append

    def has_loaded(self) -> bool:
        return True

    def has_room(self) -> bool:
        return not self.is_busy

    def take(self, call: ActiveCall) -> bool:
        call.start(0.0, NOW)
        self.started.append(call.message.id)
        return True

    def receive(self, *names: str) -> list[str]:
        """Admit calls, of which `other` is for the socket without a rate; return those given back."""
        calls = [self._call(name) for name in names]
        now = self._clock.monotonic()
        returned = self.admission.admit(calls, now).stale
        while self._requested:
            rates = self._requested[0]
            note_reservation(rates, self._store.rate_starts.reserve(request_start(rates)), now)
            self._requested.clear()
            returned += self.admission.admit((), now).stale
        return [call.message.id for call in returned]

    def prefetch(self) -> int:
        return self.admission.max_prefetch_of_socket("parse.rows", [], 100, 0.5)

    def _call(self, name: str) -> ActiveCall:
        own = self._sockets["other" if name == "other" else "rows"]
        return item(replace(route(), socket=own), CallState.RECEIVED, call_id=name)


@pytest.fixture
def clock() -> SimulatedClock:
    return SimulatedClock(follows_system=False)


@pytest.fixture
def store(tmp_path: Path, clock: SimulatedClock) -> Iterator[Store]:
    store = open_store(f"sqlite:///{tmp_path / 'state.db'}", clock=clock)
    migrate(store)
    stores.apply(store, stores.shop(name=NET))
    yield store
    store.close()


@pytest.mark.parametrize("owner", ["of_socket", "of_processor"])
def test_another_worker_waits_for_the_interval(store, clock, owner):
    first, second = (Worker(store, clock, agent=name, **{owner: HOURLY}) for name in "ab")
    assert first.receive("c1", "c2") == ["c2"]
    assert second.receive("c2") == ["c2"]

    clock.skip(3599)
    assert second.receive("c2") == ["c2"]
    clock.skip(1.1)
    assert second.receive("c2") == []
    assert first.receive("c3") == ["c3"]
    assert (first.started, second.started) == (["c1"], ["c2"])


def test_the_rate_of_each_worker_outlasts_its_restart(store, clock):
    rate = structs.replace(HOURLY, scope=RateScope.WORKER)
    workers = [Worker(store, clock, of_socket=rate, agent=name) for name in "aba"]
    assert [worker.receive("c1") for worker in workers] == [[], [], ["c1"]]


def test_calls_are_fetched_only_shortly_before_their_start(store, clock):
    worker = Worker(store, clock, of_socket=HOURLY)
    assert worker.receive("c1", "c2", "other") == ["c2"]
    assert (sorted(worker.started), worker.prefetch()) == (["c1", "other"], 0)

    clock.skip(3599.8)
    assert (worker.prefetch(), worker.receive("c2")) == (1, [])
    assert worker.admission.next_start(clock.monotonic()) == pytest.approx(0.2, abs=0.01)
    clock.skip(0.21)
    worker.receive()
    assert (worker.started[2:], worker.prefetch()) == (["c2"], 0)


def test_a_busy_worker_leaves_the_start_to_another(store, clock):
    busy, free = (Worker(store, clock, of_socket=HOURLY, agent=name) for name in "ab")
    busy.is_busy = True
    busy.receive("c1")
    free.receive("c2")
    assert (busy.started, free.started) == ([], ["c2"])


def test_a_missed_start_costs_no_interval_and_allows_no_burst(store, clock):
    worker = Worker(store, clock, of_socket=HOURLY)
    worker.receive("c1")
    clock.skip(3599.8)
    worker.receive("c2")

    clock.skip(3000)
    worker.receive()
    clock.skip(1000)
    assert Worker(store, clock, of_socket=HOURLY).receive("c3") == ["c3"]
    assert worker.started == ["c1", "c2"]


def test_a_raised_rate_applies_at_once(store, clock):
    Worker(store, clock, of_socket=HOURLY).receive("c1")
    clock.skip(61)
    assert Worker(store, clock, of_socket=Rate(calls=1, per=60.0)).receive("c2") == []


def test_sockets_take_turns_within_the_rate_of_their_processor(store, clock):
    worker = Worker(store, clock, of_processor=HOURLY)
    for name in ("c1", "c2", "c2"):
        worker.receive(name, "other")
        clock.skip(3601)
    assert worker.started == ["c1", "other", "c2"]


def test_a_fast_rate_needs_no_database(store, clock):
    worker = Worker(store, clock, of_socket=Rate(calls=1000))
    worker.admission.reserve_start = lambda _rates: pytest.fail("a start was reserved")
    worker.receive("c1")
    assert worker.started == ["c1"]
