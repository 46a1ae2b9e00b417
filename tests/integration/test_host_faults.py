"""One host has a wrong clock, a full disk or no database; `make faults` tries each with whole clusters."""

import errno
import os
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from queue import SimpleQueue
from urllib.parse import urlsplit

import pytest

from agentd.supervisor.worker_processes import WorkerProcesses
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake import handover
from agentd.worker.intake.consumer import CALLS, Consumer, Windows
from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.errors import StateUnavailable
from flowctl.features.monitoring.services import checks
from flowctl.model.addresses import LEADER_QUEUE
from flowctl.model.cluster.findings import Finding
from flowctl.model.ids import new_id
from flowctl.services.cluster import fleet, obstacles
from flowctl.services.control import Control, open_control
from schedulerd.election.leader_sign import LeaderSign
from schedulerd.fleet.fleet_health import AgentMonitor
from schedulerd.policy import Policy
from tests.servers.postgres import PostgresServer
from tests.servers.proxy import Proxy
from tests.support import flows
from tests.support.cluster import until
from tests.support.inbox import consume_into_inbox, publish
from tests.support.stores import beat


@pytest.fixture
def proxy(postgres_empty_url: str) -> Iterator[Proxy]:
    with closing(Proxy(urlsplit(postgres_empty_url).port or 0)) as opened:
        yield opened


@pytest.fixture
def control(
    tmp_path: Path, postgres_empty_url: str, rabbit_url: str, proxy: Proxy
) -> Iterator[Control]:
    state = postgres_empty_url.replace(f":{urlsplit(postgres_empty_url).port}/", f":{proxy.port}/")
    urls = {"FLOWCTL_STATE": state, "FLOWCTL_BROKER": rabbit_url}
    with open_control(load({"FLOWCTL_HOME": str(tmp_path), **urls})) as opened:
        opened.store.migrate()
        yield opened


@pytest.mark.parametrize(("days", "word"), [(30, "ahead of"), (-30, "behind")])
def test_a_host_uses_the_time_of_the_database(
    control: Control, monkeypatch: pytest.MonkeyPatch, days: int, word: str
) -> None:
    def clock_findings(control: Control) -> list[Finding]:
        found = checks.run(checks.observe(control, with_broker=False))
        return [finding for finding in found if finding.check == "clock"]

    control.store.scheduling.acquire("test", 3600)
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + days * 86_400)
    with open_control(control.settings) as later:  # it starts with the wrong clock
        for one in (control, later):
            assert fleet.leader(one) is not None
            (finding,) = until(lambda one=one: clock_findings(one), "the clock is read")
            assert finding.text.endswith(f"{word} the database's")
            assert abs(one.clock.now() - datetime.fromtimestamp(real(), UTC)) < timedelta(hours=1)


def test_a_worker_without_the_database_returns_messages_only_while_a_scheduler_leads(
    control: Control, proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, seconds in (("PAUSE_AFTER", 0.0), ("LEADER_FOR", 0.1), ("INTERVAL", 0.02)):
        monkeypatch.setattr(handover, name, seconds)
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 0.05)
    broker, queue, received = control.broker, f"test.{new_id()[:10]}", SimpleQueue()
    broker.declare([QueueSpec(name=queue)])
    consumer = Consumer(broker, "cut off", control.clock, received.put, lambda *_: None)
    consumer.set_prefetch(Windows({CALLS: 1}))
    consumer.consume({queue: CALLS})
    publish(broker, queue, 1)
    (delivery,) = received.get(timeout=180)
    route = replace(flows.route(), queue=queue)
    call = ActiveCall([delivery.tag], delivery.message, route, control.clock.now())
    with closing(handover.Handover(control, consumer, [call])) as watch, closing(consumer):
        assert not watch.check()
        consumer.set_prefetch(Windows({CALLS: 0}))
        terms = [1]
        sign = LeaderSign(control, lambda: terms[-1])
        sign.update()
        terms.append(None)
        sign.update()
        until(lambda: not broker.depth([LEADER_QUEUE])[LEADER_QUEUE].consumers, "no leader")
        proxy.cut(refuse=True)
        with pytest.raises(StateUnavailable):
            control.store.revision()
        ends = time.monotonic() + 5 * handover.LEADER_FOR
        until(lambda: watch.check() and time.monotonic() > ends, "the outage lasts")
        assert call.tags == [delivery.tag]
        with consume_into_inbox(broker, queue) as inbox, closing(sign):
            terms.append(2)
            sign.update()
            until(lambda: watch.check() and call.tags != [delivery.tag], "it is returned")
            (again,) = inbox.wait(1)
        assert again.tag not in call.merge(again), "its redelivery is no duplicate"
        proxy.restore()
        until(lambda: control.store.revision() >= 0, "the database answers")
        assert not watch.check()
    broker.delete(queue, if_empty=False)


def test_workers_see_their_agent_on_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_space(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    processes = WorkerProcesses(settings, "h1", program=["true"], environ={})
    assert processes.renew_heartbeat()
    heartbeat = settings.paths.run / "agentd-h1.alive"
    os.utime(heartbeat, (0, 0))
    monkeypatch.setattr("agentd.supervisor.worker_processes.write_atomically", no_space)
    assert not processes.renew_heartbeat()
    assert heartbeat.stat().st_mtime > 0


def test_a_database_without_space_is_reported_and_loses_no_agent(
    control: Control, shared_postgres: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.db.database.DATABASE_TIMEOUT", 0.05)
    agent, lease = beat(control.store, "h1"), control.store.scheduling.acquire("test", 3600)
    assert lease is not None
    monitor = AgentMonitor(control, Policy(suspect_after=0.0, lost_after=0.0), lease.term)
    name = urlsplit(control.settings.state).path[1:]
    for kilobytes, marked in ((8, 0), (-1, 1)):  # the limit fails the same writes as a full disk
        shared_postgres.query(f"ALTER DATABASE {name} SET temp_file_limit = {kilobytes}")
        control.store.close()
        assert (obstacles.database(control) is None) == bool(marked)
        assert monitor.mark([agent]) == marked
