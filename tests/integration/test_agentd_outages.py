"""An agent whose database dies, hangs and comes back: nothing stops, and nobody has to help."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.hosts import Host
from tests.servers.postgres import PostgresServer


@pytest.fixture
def host(tmp_path: Path, postgres_server: PostgresServer) -> Iterator[Host]:
    host = Host(tmp_path, state=postgres_server.database())
    yield host
    host.close()


def test_workers_are_kept_without_the_database(host: Host, postgres_server: PostgresServer) -> None:
    host.start()
    host.place()
    pid = host.runs()
    postgres_server.kill()
    try:
        host.until(lambda: "state database unavailable" in host.log.read_text())
        assert host.live_pids() == [pid]
        os.kill(pid, signal.SIGKILL)
        (new,) = host.successors(pid)
    finally:
        postgres_server.start()
    host.until(lambda: host.store.fleet.agent("h1").sentence == "1 worker running, concurrency 2")
    host.until(lambda: [worker.pid for worker in host.store.fleet.workers()] == [new])


def test_agent_started_without_the_database_keeps_running_workers(
    host: Host, postgres_server: PostgresServer
) -> None:
    host.start()
    host.place()
    pid = host.runs()
    host.kill()
    postgres_server.stop()
    try:
        host.start()
        host.until(lambda: "recovered worker" in host.log.read_text())
        host.until(lambda: "state database unavailable" in host.log.read_text())
        assert host.live_pids() == [pid]
    finally:
        postgres_server.start()
    host.until(lambda: host.store.fleet.agent("h1").pid == host.agents[-1].pid)
    assert host.runs() == pid
