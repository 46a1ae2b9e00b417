"""Workers leave connections of Postgres to daemons and commands, whichever limit applies."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from queue import SimpleQueue

import psycopg2
import pytest

from flowctl.base.clock import within
from flowctl.base.config.settings import load
from flowctl.errors import StateUnavailable
from flowctl.model.ids import new_id
from flowctl.services.cluster import connections
from flowctl.services.control import open_control
from flowctl.state.store import Store, open_store
from tests.servers import pgbouncer
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import need

Connect = Callable[..., Store]


@pytest.fixture
def name(shared_postgres: PostgresServer) -> str:
    """The name of a migrated database, and of its owner, who is no superuser."""
    name = f"limited_{new_id()[:8]}"
    shared_postgres.query(f"CREATE ROLE {name} LOGIN")
    shared_postgres.query(f"CREATE DATABASE {name} OWNER {name}")
    with closing(open_store(url_of(name, shared_postgres.port))) as store:
        store.migrate()
    await_sessions(shared_postgres, name, 0)
    return name


@pytest.fixture
def connect(tmp_path: Path) -> Iterator[Connect]:
    with ExitStack() as stack:

        def connect(url: str, *, is_worker: bool = False) -> Store:
            shared = tmp_path / new_id() if is_worker else None  # each of another agent
            store = stack.enter_context(closing(open_store(url, shared=shared)))
            with within(0.0):
                store.revision()
            return store

        yield connect


def url_of(name: str, port: int) -> str:
    return f"postgresql://{name}@127.0.0.1:{port}/{name}"


def await_sessions(server: PostgresServer, name: str, count: int) -> None:
    query = f"SELECT count(*) FROM pg_stat_activity WHERE usename = '{name}'"
    until(lambda: server.query(query) == str(count), f"there are {count} sessions")


@pytest.mark.parametrize("kind", ["role", "database"])
def test_workers_leave_connections_to_daemons_and_commands(
    shared_postgres: PostgresServer, name: str, connect: Connect, kind: str
) -> None:
    shared_postgres.query(f"ALTER {kind} {name} CONNECTION LIMIT 9")
    url = url_of(name, shared_postgres.port)
    with closing(psycopg2.connect(url, application_name="neighbour")):
        for _ in range(2):
            connect(url, is_worker=True)
        with pytest.raises(StateUnavailable, match=f"{kind} {name} .* allows 9") as caught:
            connect(url, is_worker=True)
        assert "PgBouncer" in caught.value.remedy
        await_sessions(shared_postgres, name, 3)
        for _ in range(6):
            connect(url)
        with pytest.raises(StateUnavailable, match="too many connections for") as caught:
            connect(url)
        assert "PgBouncer" in caught.value.remedy


def test_the_limit_of_the_server_excludes_the_reserved_connections(
    shared_postgres: PostgresServer, name: str, connect: Connect
) -> None:
    limit = connect(url_of(name, shared_postgres.port)).connections.tightest_limit()
    assert limit is not None
    assert limit.name == "the server (max_connections)"
    assert limit.limit == int(shared_postgres.query("SHOW max_connections")) - 3


def test_behind_a_pooler_workers_leave_connections_and_daemons_poll(
    shared_postgres: PostgresServer, name: str, connect: Connect
) -> None:
    need(pgbouncer.program() is not None, "PgBouncer")
    url = url_of(name, shared_postgres.start_pooler(clients=3))
    connect(url, is_worker=True)
    with pytest.raises(StateUnavailable, match="max_client_conn"):
        connect(url, is_worker=True)
    command = until(lambda: connect(url), "a command connects")
    notices: SimpleQueue[None] = SimpleQueue()
    with closing(command.listen(lambda: notices.put(None))) as listener:
        notices.get(timeout=TIMEOUT)
        assert not listener.is_listening


def test_a_plan_needs_one_connection_for_the_workers_of_each_agent(
    shared_postgres: PostgresServer, name: str, tmp_path: Path
) -> None:
    shared_postgres.query(f"ALTER ROLE {name} CONNECTION LIMIT 12")
    url = url_of(name, shared_postgres.port)
    with open_control(load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": url})) as control:
        for agent in ("a", "b"):
            stores.beat(control.store, agent)
        stores.apply(control.store, stores.shop())
        planned = [stores.shop(name="second")]
        assert connections.warnings(control, planned) == []
        shared_postgres.query(f"ALTER ROLE {name} CONNECTION LIMIT 20")
        roomy = connections.at_database(control, planned).sentence
        shared_postgres.query(f"ALTER ROLE {name} CONNECTION LIMIT 11")
        (warning,) = connections.warnings(control, planned)
    assert roomy.endswith("allows 20; busy workers open up to 2 more")
    assert warning.startswith(
        "12 connections to Postgres are needed (2 for workers, 8 for daemons, 2 for commands);"
        f" role {name} (CONNECTION LIMIT) allows 11, so the workers of 1 agent may have to wait"
    )


def test_a_cluster_at_the_limit_reports_it_and_can_be_operated(
    request: pytest.FixtureRequest, shared_postgres: PostgresServer, name: str, tmp_path: Path
) -> None:
    shared_postgres.query(f"ALTER ROLE {name} CONNECTION LIMIT 6")
    processor = '{source: {code: "def f(x): return x"}, sockets: {f: f}}'
    recipe = "version: 1\nnetwork: n\nprocessors:\n" + "".join(
        f"  {letter}: {processor}\n" for letter in "abc"
    )
    cluster = start_cluster(request, home=tmp_path, state=url_of(name, shared_postgres.port))
    assert "allows 6" in cluster.invoke("apply", "-", "-y", stdin=recipe).stderr
    until(lambda: "allows 6" in cluster.invoke("status").stdout, "status names the limit")
    assert "the workers of 1 agent may have to wait" in cluster.invoke("doctor").stdout
    shared_postgres.query(f"ALTER ROLE {name} CONNECTION LIMIT 9")
    for letter in "abc":
        assert cluster.flowctl("call", f"{letter}.f", "7") == "7\n"
    with cluster.control() as control:
        workers = cluster.workers(control)
    cluster.daemons["a1"].kill()
    for worker in workers:  # one of them has the connection
        os.kill(worker.pid, signal.SIGKILL)
        for letter in "abc":
            assert cluster.flowctl("call", f"{letter}.f", "8") == "8\n"
