"""Alerts as the leader raises them: once, with an event, and cleared when all is well again."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from flowctl.errors import Conflict
from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs.alerts import AlertMonitor, seconds_overdue
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.services import certificates
from flowctl.features.monitoring.services.certificates import Certificate
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.reports import AgentBeat
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.model.states import AgentStatus
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.networks import sockets
from flowctl.services.records import events


@pytest.fixture
def alarms(control: Control) -> AlertMonitor:
    lease = control.store.scheduling.acquire("test", 1e6)
    return alarms_of(control, lease.term)


def alarms_of(control: Control, term: int) -> AlertMonitor:
    survey = SnapshotReader(control, FlowCache(control), good_for=0)
    return AlertMonitor(control, survey, Adaptors(control, term), term)


def alert_events(control: Control) -> list[tuple[str, str]]:
    found = events.newest(control, events.EventQuery(kind="alert"))
    return [(event.action, event.object) for event in found]


def test_no_worker_alert_is_raised_once_after_its_delay_and_then_cleared(
    control: Control, clock, declare: Callable[..., None], alarms: AlertMonitor
) -> None:
    declare(parse={"concurrency": 2})
    assert alarms.run(clock.now()) == 0
    clock.pass_(31)
    assert alarms.run(clock.now()) == 1
    clock.pass_(31)
    assert alarms.run(clock.now()) == 0
    (found,) = alerts.list_alerts(control)
    assert found.sentence == "shop/parse is ready, concurrency 0 of 2"
    declare(parse={"concurrency": 0})
    assert alarms.run(clock.now()) == 1
    assert alerts.list_alerts(control) == []
    assert alert_events(control) == [("raised", "parse"), ("cleared", "parse")]


def test_a_new_leader_raises_nothing_again_and_a_deposed_one_nothing_at_all(
    control: Control, clock, declare: Callable[..., None], alarms: AlertMonitor
) -> None:
    declare(parse={"concurrency": 2})
    alarms.run(clock.now())
    clock.pass_(31)
    alarms.run(clock.now())
    control.store.scheduling.yield_("test", 1)
    lease = control.store.scheduling.acquire("other", 1e6)
    second = alarms_of(control, lease.term)
    second.run(clock.now())
    clock.pass_(31)
    assert second.run(clock.now()) == 0
    declare(parse={"concurrency": 0})
    with pytest.raises(Conflict):
        alarms.run(clock.now())
    assert len(alert_events(control)) == 1


@pytest.mark.slow
def test_a_queue_that_keeps_growing_keeps_its_alert_under_a_new_leader(
    control: Control, clock, declare: Callable[..., None], alarms: AlertMonitor
) -> None:
    def watch(monitor: AlertMonitor, turns: int, messages: int) -> list[str]:
        for _ in range(turns):
            for _ in range(messages):
                calls.send(control, socket, [calls.json_payload("1")])
            monitor.run(clock.now())
            clock.pass_(20)
        return [action for action, _ in alert_events(control)]

    declare(parse={"concurrency": 0})
    socket = sockets.find(control, "shop/parse.rows")
    assert watch(alarms, 33, 1) == ["raised"]
    control.store.scheduling.yield_("test", 1)
    second = alarms_of(control, control.store.scheduling.acquire("other", 1e6).term)
    assert watch(second, 5, 1) == ["raised"]
    assert watch(second, 10, 0) == ["raised", "cleared"]


def test_custom_rules_for_dead_letters_and_deep_queues(
    control: Control, clock, declare: Callable[..., None], alarms: AlertMonitor
) -> None:
    alerts.write(control, '[queue-deep]\nabove = 1\nhold = 0\nobjects = "shop/*.rows"\n')
    declare(parse={"concurrency": 0})
    assert alarms.run(clock.now()) == 0
    calls.send(control, sockets.find(control, "shop/parse.rows"), [calls.json_payload("1")] * 3)
    assert alarms.run(clock.now()) == 1
    assert [alert.rule for alert in alerts.list_alerts(control)] == ["queue-deep"]
    assert [alert.object for alert in alerts.list_alerts(control)] == ["shop.parse.rows"]


def test_silent_host_alert_is_raised_and_cleared(
    control: Control, clock, beat: Callable[..., object], alarms: AlertMonitor
) -> None:
    beat("h1")
    assert alarms.run(clock.now()) == 0
    clock.pass_(40)
    control.store.fleet.mark_agents(["h1"], AgentStatus.LOST, term=1)
    assert alarms.run(clock.now()) == 1
    beat("h1")
    alarms.run(clock.now())
    clock.pass_(31)
    assert alarms.run(clock.now()) == 1
    assert alert_events(control) == [("raised", "h1"), ("cleared", "h1")]


def test_a_schedule_that_did_not_fire_is_late(control: Control, clock, declare) -> None:
    every = Schedule(every=60)
    spec = SocketSpec(name="rows", task="rows", schedule=every)
    declare(parse={"sockets": (spec,)})
    (socket,) = control.store.flows.sockets("shop")
    began = socket.updated_at
    assert seconds_overdue(socket, None, began + timedelta(seconds=59)) == 0
    assert seconds_overdue(socket, None, began + timedelta(seconds=90)) == pytest.approx(30)
    assert (
        seconds_overdue(socket, began + timedelta(seconds=60), began + timedelta(seconds=90)) == 0
    )


def test_deliberately_skipped_run_is_not_overdue(control: Control, declare) -> None:
    skips = Schedule(every=3600, catchup=Catchup.SKIP)
    declare(parse={"sockets": (SocketSpec(name="rows", task="rows", schedule=skips),)})
    (socket,) = control.store.flows.sockets("shop")
    assert seconds_overdue(socket, None, socket.updated_at + timedelta(hours=9, minutes=30)) == 0


def test_only_a_renewal_ends_the_alert_of_a_certificate(
    control: Control, clock, alarms: AlertMonitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = "certificate of the broker"

    def run_for_minutes(monitor: AlertMonitor, days_left: int | None) -> list[str]:
        """`days_left` is None while the broker is down."""
        shown = Certificate(name, clock.now() + timedelta(days=days_left or 0))
        result = ([], {name}) if days_left is None else ([shown], set())
        monkeypatch.setattr(certificates, "survey", lambda _settings: result)
        for _ in range(4):
            monitor.run(clock.now())
            clock.pass_(40)
        return [action for action, _ in alert_events(control)]

    assert run_for_minutes(alarms, 10) == ["raised"]
    restarted = alarms_of(control, 1)
    assert run_for_minutes(restarted, None) == ["raised"]
    assert run_for_minutes(restarted, 10) == ["raised"]
    assert run_for_minutes(restarted, 1000) == ["raised", "cleared"]


def test_a_small_disk_is_reported_before_the_broker_stops(
    control: Control, clock, alarms: AlertMonitor
) -> None:
    host = {"name": "h1", "hostname": "h1", "boot_id": "b", "version": "0", "sentence": ""}
    resources = Resources(disk_total=4 * 2**30, disk_free=900 * 2**20)
    numbers = {"pid": 1, "slots": 1, "port": 0, "labels": {}, "resources": resources}
    control.store.fleet.beat(AgentBeat(**host, **numbers, status=AgentStatus.RUNNING))
    alarms.run(clock.now())
    (alert,) = alerts.list_alerts(control)
    assert alert.rule == "host-disk-low"
    assert "of free disk space" in alert.sentence


def test_a_missed_automatic_backup_is_an_alert_with_its_cause(
    control: Control, clock, alarms: AlertMonitor
) -> None:
    records = control.store.backups
    records.put(BackupRecord(kind=AUTOMATIC, host="h3", since=clock.now(), good_at=clock.now()))
    records.note_failure("no space")
    clock.pass_(3600)
    assert alarms.run(clock.now()) == 0
    clock.pass_(2 * 3600)
    alarms.run(clock.now())
    (alert,) = alerts.list_alerts(control)
    assert alert.name == "backup-old:nightly"
    assert alert.sentence.endswith("3h old, on h3; the automatic backup on h3 failed: no space")
    records.note_success(clock.now(), "file")
    for _ in range(2):
        alarms.run(clock.now())
        clock.pass_(31)
    assert alerts.list_alerts(control) == []
