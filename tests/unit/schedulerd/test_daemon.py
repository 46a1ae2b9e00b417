import logging
import threading
from types import SimpleNamespace

import pytest

from flowctl.base.config.settings import load
from flowctl.base.daemons.systemd import READY, WATCHDOG
from flowctl.errors import BrokerUnavailable, Conflict, SchemaMismatch, StateUnavailable
from flowctl.services.control import open_control
from schedulerd.daemon import Daemon
from schedulerd.policy import Policy
from tests.support.cluster import TIMEOUT, until

POLICY = Policy()


@pytest.fixture
def daemon(control):
    return Daemon(control, POLICY, "s1")


def test_cycle_reports_what_it_is_waiting_for(control, daemon):
    assert daemon.cycle() == "waiting: no leader yet"
    control.store.scheduling.acquire("other", 10)
    daemon.leadership.step()
    assert daemon.cycle() == "waiting: other leads until 12:00:10 UTC"


def test_leader_cycle_places_deployments(control, daemon, beat, declare):
    daemon.leadership.step()
    assert daemon.cycle() == "leading: 0 agents, 0 of 0 slots in use"
    beat()
    declare(parse={"concurrency": 2})
    assert daemon.cycle() == "leading: 1 agent, 0 of 4 slots in use, changed 1 deployment"
    assert [deployment.concurrency for deployment in control.store.fleet.deployments()] == [2]


def test_scheduler_plans_after_a_change_or_an_interval(
    control, clock, daemon, beat, declare, monkeypatch
):
    looks = []
    fleet = control.store.fleet
    snapshot = fleet.snapshot
    monkeypatch.setattr(fleet, "snapshot", lambda: looks.append(1) or snapshot())
    daemon.leadership.step()
    for _ in range(3):
        daemon.cycle()
    assert len(looks) == 1
    clock.pass_(POLICY.look)
    daemon.cycle()
    assert len(looks) == 2
    declare(parse={"concurrency": 0})
    daemon.cycle()
    assert len(looks) == 3
    declare(parse={"concurrency": 1})
    beat()
    daemon.cycle()
    clock.pass_(0.3)
    daemon.cycle()
    assert len(looks) >= 5


def test_a_change_that_the_planner_reads_first_still_wakes_the_other_threads(
    control, clock, daemon, declare, monkeypatch
):
    wakes = []
    monkeypatch.setattr(daemon, "_followers", [SimpleNamespace(wake=lambda: wakes.append(1))])
    daemon.leadership.step()
    daemon.cycle()
    run_planner = daemon._run_planner

    def run_after_change(tasks):
        declare(parse={"concurrency": 0})
        tasks.flow_cache.revision()
        run_planner(tasks)

    clock.pass_(POLICY.look)
    with monkeypatch.context() as patch:
        patch.setattr(daemon, "_run_planner", run_after_change)
        daemon.cycle()
    wakes.clear()
    daemon.cycle()
    assert wakes == [1]


def test_a_leader_that_lost_its_term_waits_again(control, clock, daemon, beat, declare):
    daemon.leadership.step()
    daemon.cycle()
    beat()
    declare(parse={"concurrency": 1})
    _depose(control)
    assert daemon.cycle().startswith("waiting")
    assert daemon.leadership.term() is None
    assert control.store.fleet.deployments() == []


def _depose(control):
    """Another begins a term while the lease of the first seems to run."""
    lease = control.store.scheduling.lease()
    control.store.scheduling.yield_(lease.holder, lease.term)
    assert control.store.scheduling.acquire("other", 10).term == lease.term + 1


def test_unavailable_database_is_reported_and_awaited(daemon, control, monkeypatch):
    daemon.leadership.step()
    daemon.cycle()

    def away():
        raise StateUnavailable("the database is away")

    monkeypatch.setattr(control.store, "revision", away)
    assert daemon.cycle() == "waiting: the database is away"
    monkeypatch.undo()
    assert daemon.cycle().startswith("leading")


def test_duty_error_is_reported_once_and_cleared_on_recovery(daemon, caplog):
    daemon.leadership.step()
    faults = [BrokerUnavailable("no broker"), BrokerUnavailable("no broker"), None]

    def act(_duties):
        if (fault := faults.pop(0)) is not None:
            raise fault
        return 0

    with caplog.at_level(logging.WARNING):
        assert daemon._act("outbox", act) is None
        assert daemon._act("outbox", act) is None
    assert caplog.text.count("no broker") == 1
    daemon._publish_status(daemon.cycle())
    assert daemon.sentence.endswith("; outbox: no broker")
    assert daemon._act("outbox", act) is not None
    daemon._publish_status(daemon.cycle())
    assert "broker" not in daemon.sentence


def test_duty_that_detects_another_leader_steps_down(daemon):
    daemon.leadership.step()

    def act(_duties):
        raise Conflict("another term has begun")

    assert daemon._act("schedules", act) is None
    assert daemon.leadership.term() is None
    assert daemon._act("schedules", act) is None


@pytest.mark.slow
def test_scheduler_runs_until_stopped(control, daemon, beat, declare):
    beat()
    declare(parse={"concurrency": 1})
    thread = threading.Thread(target=daemon.run)
    thread.start()
    until(lambda: control.store.fleet.deployments(), "it places")
    until(lambda: "shop.parse.rows" in control.broker.queues(), "it declares")
    until(lambda: control.store.scheduling.samples("", "", "", control.clock.now()), "it measures")
    daemon.stop()
    thread.join(TIMEOUT)
    assert not thread.is_alive()
    successor = Daemon(control, POLICY, "s2")
    successor.leadership.step()
    assert successor.leadership.term() == 2


def test_scheduler_rejects_an_incompatible_schema(control, daemon, monkeypatch):
    _, required = control.store.schema()
    monkeypatch.setattr("flowctl.state.schema.required_version", lambda: required - 1)
    monkeypatch.setattr("flowctl.state.schema.needs", lambda _name: required)
    with pytest.raises(SchemaMismatch):
        daemon.run()


def test_scheduler_is_ready_while_waiting_for_the_schema(control, daemon, monkeypatch):
    parts = []

    def older():
        raise SchemaMismatch(1, 9)

    monkeypatch.setattr(control.store, "check_schema", older)
    monkeypatch.setattr("schedulerd.daemon.notify", lambda *words: parts.extend(words))
    thread = threading.Thread(target=daemon.run)
    thread.start()
    until(lambda: {READY, WATCHDOG} <= set(parts), "systemd hears of it")
    daemon.stop()
    thread.join(TIMEOUT)
    assert not thread.is_alive()


@pytest.mark.slow
def test_scheduler_creates_a_missing_local_database(tmp_path):
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as empty:
        daemon = Daemon(empty, POLICY, "s1")
        thread = threading.Thread(target=daemon.run)
        thread.start()
        until(lambda: daemon.sentence.startswith("leading"), "it leads")
        daemon.stop()
        thread.join(TIMEOUT)
        assert not thread.is_alive()
