"""The empty queues of processors without calls are checked in turns, all others every time."""

from collections.abc import Callable, Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.broker.base import Depth
from flowctl.errors import BrokerUnavailable
from flowctl.model.cluster.fleet import CallReport
from flowctl.model.ids import RunId
from flowctl.model.networks.limits import Scale
from flowctl.model.states import AgentStatus, WorkerStatus
from flowctl.planning.placement import plan
from flowctl.services.control import Control
from flowctl.services.leader import quiet_queues
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.quiet_queues import CALM_ROUNDS, ROUNDS
from flowctl.services.leader.snapshot import SnapshotReader
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.queues.queues import QueueSync
from tests.support import stores
from tests.unit.schedulerd.test_queues import worker_beat

NAMES = [f"p{number:02}" for number in range(ROUNDS)]
QUEUE, DEAD = "shop.p20.rows", "shop.p20.rows.dead"


class Stand:
    """Idle processors whose queues have a consumer; one of them has its turn in each check."""

    def __init__(self, control: Control, clock: Any) -> None:
        self.control, self.clock = control, clock
        self.reader = SnapshotReader(control, FlowCache(control))
        self.depths: dict[str, Depth] = {}
        self.queried: set[str] = set()
        self.is_away = False
        for name in NAMES:
            self.depths |= {f"shop.{name}.rows": Depth(consumers=1)}
            self.report(name, pid=0)

    def report(self, name: str, *, pid: int, **values: Any) -> None:
        beat = worker_beat(f"{name}.deploy1")
        beat = replace(beat, name=name, processor=name, pid=pid, **values)
        self.control.store.fleet.beat_worker(beat)

    def depth(self, queues: Iterable[str]) -> dict[str, Depth]:
        if self.is_away:
            raise BrokerUnavailable("the broker does not answer")
        names = set(queues)
        self.queried |= names
        return {name: self.depths[name] for name in names if name in self.depths}

    def check(self) -> dict[str, Depth]:
        self.clock.pass_(5)
        self.queried = set()
        return dict(self.reader.current().depths)


@pytest.fixture
def stand(
    control: Control,
    clock: Any,
    declare: Callable[..., None],
    beat: Callable[..., Any],
    monkeypatch: pytest.MonkeyPatch,
) -> Stand:
    scale = Scale(min=1, max=3, queue=10, cooldown=60)
    declare(**{name: {"idle_after": 60.0, "scale": scale} for name in NAMES})
    beat(slots=100)
    control.store.fleet.place(plan(control.store.fleet.snapshot()).steps, term=None)
    made = Stand(control, clock)
    monkeypatch.setattr(control.broker, "depth", made.depth)
    monkeypatch.setattr(quiet_queues, "LEAST", 1)
    made.check()
    return made


def test_quiet_queues_are_checked_in_rotation_and_all_are_reported(stand: Stand) -> None:
    queried: set[str] = set()
    for _ in range(ROUNDS):
        assert stand.check() == stand.depths | {f"{name}.dead": Depth() for name in stand.depths}
        assert len(stand.queried) == 1
        queried |= stand.queried
    assert queried == set(stand.depths)


@pytest.mark.slow
@pytest.mark.parametrize(
    "values",
    [{"busy": 1}, {"executors": 0}, {"reason": "a queue is full"}, {"status": WorkerStatus.PAUSED}],
)
def test_queues_of_a_worker_that_is_not_free_are_checked_every_time(
    stand: Stand, values: dict[str, Any]
) -> None:
    stand.report("p20", pid=7, **values)
    for ready in (0, 3, 0, 5):
        stand.depths[QUEUE] = Depth(ready=ready, consumers=1)
        assert stand.check()[QUEUE].ready == ready


def test_queues_of_a_free_worker_are_quiet_until_its_record_or_the_flow_changes(
    stand: Stand,
) -> None:
    stand.report("p20", pid=7)
    stand.check()
    stand.check()
    assert QUEUE not in stand.queried
    stand.report("p20", pid=7)
    stand.check()
    assert QUEUE in stand.queried
    stand.control.store.traffic.cancels.cancel_run(RunId("r1"))
    stand.check()
    assert QUEUE in stand.queried


def test_a_dead_letter_of_a_worker_between_two_checks_is_seen_and_followed(stand: Stand) -> None:
    stand.clock.pass_(1)
    stand.report("p20", pid=7)
    stand.report("p20", pid=0)
    parked = stand.control.store.traffic.parked
    for ready in (1, 2, 0):
        parked.clear(DEAD)
        parked.add([stores.outgoing(f"c{number}", DEAD) for number in range(ready)])
        assert stand.check()[DEAD].ready == ready


def test_no_queue_is_quiet_while_its_agent_is_silent(stand: Stand) -> None:
    stand.control.store.fleet.mark_agents(["h1"], AgentStatus.SUSPECT, term=None)
    stand.check()
    assert stand.queried == set(stand.depths)


def test_queue_without_its_consumer_triggers_a_check_of_all(stand: Stand) -> None:
    stand.depths = {name: Depth() for name in stand.depths} | {QUEUE: Depth(ready=4)}
    assert stand.check()[QUEUE].ready == 4
    stand.check()
    assert stand.queried >= {f"shop.{name}.rows" for name in NAMES}


def test_all_queues_are_checked_after_an_outage(stand: Stand) -> None:
    stand.is_away = True
    assert stand.check() == {}
    stand.is_away = False
    stand.check()
    assert stand.queried == set(stand.depths)


def test_queues_are_declared_in_rotation_unless_one_is_missing(stand: Stand) -> None:
    sync = QueueSync(stand.control, FlowCache(stand.control), 30.0, stand.reader.quiet)
    assert sync.run() == len(NAMES)
    stand.clock.pass_(30)
    assert sync.run() == 1
    stand.control.broker.delete(QUEUE)
    del stand.depths[QUEUE]
    while QUEUE in stand.check():
        pass
    stand.clock.pass_(30)
    assert sync.run() == 2
    assert QUEUE in stand.control.broker.queues()


def test_autoscaling_measures_a_processor_as_soon_as_it_has_a_process(stand: Stand) -> None:
    scaler = Autoscaler(stand.control, FlowCache(stand.control), stand.reader.quiet)
    stand.queried = set()
    assert (scaler.run(), stand.queried) == (0, set())
    stand.report("p20", pid=7)
    stand.depths[QUEUE] = Depth(ready=25, consumers=1)
    assert (scaler.run(), stand.queried) == (1, {QUEUE})


def test_autoscaling_measures_a_free_worker_only_after_a_report(stand: Stand) -> None:
    scaler = Autoscaler(stand.control, FlowCache(stand.control), stand.reader.quiet)

    def is_measured() -> bool:
        stand.check()
        stand.queried = set()
        scaler.run()
        return QUEUE in stand.queried

    for _ in range(2):
        stand.report("p20", pid=7)
        assert [is_measured(), is_measured()] == [True, False]

    stand.report("p20", pid=7, busy=1)
    assert [is_measured(), is_measured()] == [True, True]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("busy", "calls", "waits", "is_queried"),
    [(1, 2, False, False), (2, 2, False, True), (1, 3, False, True), (1, 0, True, True)],
    ids=["room", "no room", "many calls", "outputs wait"],
)
def test_rabbitmq_is_spared_the_queues_of_a_worker_with_few_calls_and_room(
    stand: Stand, busy: int, calls: int, waits: bool, is_queried: bool
) -> None:
    for name in NAMES[:20]:  # whose turns come first
        stand.report(name, pid=7, executors=2, busy=1)
    stand.reader.quiet = quiet_queues.QuietQueues(spares_broker=True)
    for step in range(3):
        report = CallReport(ended=step * calls, waits_for_queue=waits)
        stand.report("p20", pid=7, executors=2, busy=busy, call_report=report)
        stand.check()
    assert (QUEUE in stand.queried) is is_queried

    stand.control.store.traffic.parked.add([stores.outgoing("letter", DEAD)])
    stand.depths[QUEUE] = Depth(ready=9, consumers=1)
    stand.report("p20", pid=7, executors=2, busy=2)
    depths = stand.check()
    assert (depths[QUEUE].ready, depths[DEAD].ready) == (9, 1)


@pytest.mark.slow
def test_a_backlog_behind_a_worker_with_room_is_found_within_half_a_minute(stand: Stand) -> None:
    stand.reader.quiet = quiet_queues.QuietQueues(spares_broker=True)
    for name in NAMES:
        stand.report(name, pid=7, executors=2, busy=1)
    stand.check()
    stand.report("p20", pid=7, executors=2, busy=1)

    stand.depths[QUEUE] = Depth(ready=9, consumers=1)
    seen = [stand.check()[QUEUE].ready for _ in range(CALM_ROUNDS)]
    assert (seen[0], seen[-1]) == (0, 9)
