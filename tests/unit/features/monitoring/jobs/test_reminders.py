"""Channels are told again of added dead letters, ever more rarely, and of any alert once a day."""

from collections.abc import Callable

import pytest

from flowctl.features.alerts.services.alert_messages import compose
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.stores import outgoing

DEAD = "shop.parse.rows.dead"


class Leader:
    def __init__(self, control: Control, term: int) -> None:
        self.control = control
        snapshots = SnapshotReader(control, FlowCache(control), good_for=0)
        self.monitor = AlertMonitor(control, snapshots, Adaptors(control, term), term)

    def turn(self, after: float, failures: int = 0) -> int:
        """Add dead letters, and return the number of changes for channels."""
        before = len(self.changes())
        self.control.clock.pass_(after)
        name = self.control.clock.monotonic()
        stores.enqueue(self.control, [outgoing(f"{name}-{n}", DEAD) for n in range(failures)])
        self.monitor.run(self.control.clock.now())
        return len(self.changes()) - before

    def changes(self) -> list:
        return list(self.control.store.alerts.changes("", 0, 1000))


@pytest.fixture
def leader(control: Control, declare: Callable[..., None], term: int) -> Leader:
    declare(parse={"concurrency": 0})
    queues.declare(control, queues.specs_of(control.store.flows.sockets(), []))
    found = Leader(control, term)
    assert found.turn(5, failures=2) == 1
    return found


def test_a_later_failure_is_reported_once(leader: Leader, control: Control, term: int) -> None:
    assert [leader.turn(5), leader.turn(5, failures=1), leader.turn(600)] == [0, 1, 0]
    assert Leader(control, term).turn(5) == 0
    message = compose(leader.changes()[1:], "flowctl")
    assert message.subject == f"[flowctl] dead-letters continued: {DEAD}"
    assert message.text.endswith(f"3 dead letters in {DEAD}\n")
    assert [(alert.status, alert.begins) for alert in message.alerts] == [("began", 0)]


def test_a_failure_is_reported_although_earlier_ones_were_removed(leader: Leader) -> None:
    leader.control.store.traffic.parked.clear(DEAD)
    assert [leader.turn(5), leader.turn(5, failures=1)] == [0, 1]


@pytest.mark.slow
def test_steady_failures_are_reported_ever_more_rarely_and_none_is_left_out(leader: Leader) -> None:
    minutes = [minute for minute in range(1, 131) if leader.turn(60, failures=1)]
    assert minutes == [1, 2, 4, 8, 16, 32, 64, 124]
    assert [leader.turn(3600), leader.turn(3600)] == [1, 0]


def test_an_active_alert_is_repeated_once_a_day(leader: Leader) -> None:
    assert [hour for hour in range(1, 50) if leader.turn(3600)] == [24, 48]
