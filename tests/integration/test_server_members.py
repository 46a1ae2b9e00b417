"""`status`, `doctor` and alerts name the members of replicated servers that are missing or lag."""

import errno
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs import server_members
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.rules.server_findings import ASYNCHRONOUS
from flowctl.features.monitoring.services import doctor, overview, servers, status
from flowctl.model.cluster.findings import Severity
from flowctl.model.cluster.servers import BrokerNode
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.queues import queues
from flowctl.state.backends.silent_hosts import find_silent
from flowctl.state.store import open_store
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.alerts import raised_alerts
from tests.support.cluster import until

Pair = tuple[PostgresServer, PostgresServer]


@pytest.fixture(autouse=True)
def long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine must not make a member late."""
    monkeypatch.setattr(servers, "QUICK", 60.0)
    monkeypatch.setattr(servers, "THOROUGH", 60.0)


@pytest.fixture
def pair() -> Iterator[Pair]:
    """A primary whose databases belong to a user without special rights, and its standby."""
    with closing(PostgresServer()) as primary:
        primary.start()
        primary.restrict(is_pooled=False)
        with closing(PostgresServer(primary=primary)) as standby:
            standby.start()
            yield primary, standby


@contextmanager
def opened(home: Path, **urls: str) -> Iterator[Control]:
    variables = {f"FLOWCTL_{name.upper()}": url for name, url in urls.items()}
    settings = load({"FLOWCTL_HOME": str(home), **variables})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        yield control


@contextmanager
def silent_port() -> Iterator[int]:
    """Yield a port that drops connections, as a host without power does: its backlog is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, ExitStack() as stack:
        stack.enter_context(socket.create_connection(listener.getsockname()))
        yield listener.getsockname()[1]


def with_port(url: str, present: int, further: int) -> str:
    return url.replace(f":{present}/", f":{present},127.0.0.1:{further}/")


def notes(control: Control) -> list[str]:
    summary = status.read(control)
    sentences = (*summary.notes, *summary.problems)
    return [text.partition(";")[0] for text in sentences if text.startswith(("Postgres", "Rabbit"))]


def checked(control: Control, management: str | None = None) -> list[tuple[Severity, str]]:
    findings = doctor.examine(control, management)
    return [(finding.severity, finding.text) for finding in findings if finding.check == "members"]


def fall_behind(primary: PostgresServer, standby: PostgresServer) -> None:
    standby.query("SELECT pg_wal_replay_pause()")
    for _ in range(4):
        primary.query("SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")


def wait_for_replay(primary: PostgresServer, standby: PostgresServer) -> None:
    position = primary.query("SELECT pg_current_wal_flush_lsn()")
    query = f"SELECT pg_last_wal_replay_lsn() >= '{position}' FROM pg_stat_wal_receiver"
    until(lambda: standby.query(query) == "t", "the standby has all changes")


@pytest.mark.slow("outages")
def test_the_standby_in_a_url_is_checked_without_special_rights(
    tmp_path: Path, pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    primary, standby = pair
    first = f"127.0.0.1:{primary.port}"
    second = f"127.0.0.1:{standby.port}"
    monkeypatch.setattr(server_members, "EVERY", 0.0)
    with opened(
        tmp_path, state=with_port(primary.database(), primary.port, standby.port)
    ) as control:
        wait_for_replay(primary, standby)
        assert notes(control) == [ASYNCHRONOUS]

        primary.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.query("SELECT pg_reload_conf()")
        until(lambda: notes(control) == [], "commits are synchronous")
        working = f"Postgres on {first} (primary), {second} (standby)"
        assert checked(control) == [(Severity.OK, working)]

        fall_behind(primary, standby)
        (lag,) = notes(control)
        assert lag.startswith(f"Postgres on {second} lags ")

        standby.crash()
        waiting = f"Postgres on {first} has no standby to confirm commits, so all changes wait"
        missing = f"Postgres on {second} does not respond"
        until(lambda: notes(control) == [waiting, missing], "the standby is missed")

        primary.query("ALTER SYSTEM RESET synchronous_standby_names")
        primary.query("SELECT pg_reload_conf()")
        until(lambda: notes(control) == [missing], "commits do not wait")
        alerts.write(control, "[server-missing]\nhold = 0\n")
        term = control.store.scheduling.acquire("test", 1e6).term
        snapshots = SnapshotReader(control, FlowCache(control), good_for=0)
        monitor = AlertMonitor(control, snapshots, Adaptors(control, term), term)
        monitor.run(control.clock.now())
        (alert,) = alerts.list_alerts(control)
        assert (alert.name, alert.sentence) == (f"server-missing:postgres.{second}", missing)

        standby.start()
        wait_for_replay(primary, standby)
        assert notes(control) == [ASYNCHRONOUS]  # without the alert, which has not ended yet
        monitor.run(control.clock.now())
        assert "server-missing" not in {alert.rule for alert in alerts.list_alerts(control)}

        standby.promote()
        assert notes(control) == [f"Postgres on {second} is a second primary, with separate data"]


@pytest.mark.slow("daemons")
def test_behind_poolers_the_primary_reports_its_standbys(tmp_path: Path, pair: Pair) -> None:
    primary, standby = pair
    poolers = primary.start_pooler(), primary.start_pooler()
    url = primary.database().replace(f":{primary.port}/", f":{poolers[0]}/")
    with opened(tmp_path, state=with_port(url, *poolers)) as control:
        wait_for_replay(primary, standby)
        assert notes(control) == []
        ((severity, text),) = checked(control)
        assert severity is Severity.NOTICE
        assert text.endswith("this user may not read pg_stat_replication")

        primary.query("GRANT pg_read_all_stats TO tenant")
        until(lambda: checked(control)[0][0] is Severity.OK, "the standby has reported")
        fall_behind(primary, standby)
        primary.query("SELECT pg_create_physical_replication_slot('db3', TRUE)")
        lag, missing = notes(control)
        assert lag.startswith("Postgres on 127.0.0.1 lags ")
        assert missing == "Postgres on slot db3 is not connected to the primary"


@pytest.mark.slow("outages")
def test_an_asynchronous_standby_outside_the_url_raises_an_alert(
    tmp_path: Path, pair: Pair
) -> None:
    with opened(tmp_path, state=pair[0].database()) as control:
        wait_for_replay(*pair)
        alerts.write(control, "[standby-asynchronous]\nhold = 0\n")

        assert raised_alerts(control) == {"standby-asynchronous": ASYNCHRONOUS}


def test_a_single_server_has_no_findings_and_a_silent_member_is_named(
    tmp_path: Path, postgres_empty_url: str
) -> None:
    with opened(tmp_path, state=postgres_empty_url) as control:
        assert [member.service for member in status.read(control).servers] == ["Postgres"]
        assert notes(control) == []
    with silent_port() as port:
        assert find_silent([("127.0.0.1", port)]) == {("127.0.0.1", port)}
        # Without a timeout, the test would not end if the silent host were tried first.
        url = postgres_empty_url.replace("@", f"@127.0.0.1:{port},") + "?connect_timeout=0"
        with opened(tmp_path, state=url) as control:
            silent, _ = servers.survey(control, None, 0.2).members
    assert (silent.host, silent.fault) == (f"127.0.0.1:{port}", "does not respond")


@pytest.mark.slow
def test_silent_servers_do_not_get_the_whole_timeout_each() -> None:
    with silent_port() as first, silent_port() as second:
        url = f"postgresql://127.0.0.1:{first},127.0.0.1:{second}/flowctl"
        with closing(open_store(url)) as store:
            assert store._database.driver._with_silent_last() == {"connect_timeout": "2"}


@pytest.mark.parametrize(
    ("error", "is_silent"),
    [(errno.EHOSTUNREACH, True), (errno.ENETUNREACH, True), (errno.ECONNREFUSED, False)],
)
def test_a_host_without_a_route_is_silent(
    monkeypatch: pytest.MonkeyPatch, error: int, is_silent: bool
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = listener.getsockname()
        # Loopback always has a route.
        monkeypatch.setattr(socket.socket, "getsockopt", lambda *_: error)

        assert find_silent([server]) == ({server} if is_silent else set())


@pytest.mark.slow("servers")
def test_the_nodes_of_rabbitmq_are_checked(tmp_path: Path, rabbit_server: RabbitServer) -> None:
    rabbit = rabbit_server
    api = rabbit.manage()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        url = with_port(rabbit.url, rabbit.port, port)
        with opened(tmp_path, broker=url) as control:
            assert notes(control) == [f"RabbitMQ on 127.0.0.1:{port} does not respond"]
            (finding,) = (
                item for item in overview.read(control).findings if item.check == "members"
            )
            assert finding.sentence in status.read(control).problems
    with rabbit.administrator("watcher") as url, opened(tmp_path, broker=url) as control:
        assert checked(control, api) == []
        until(lambda: servers.survey(control, api, 60).members[0].disk_free, "its disk is measured")
        ((severity, text),) = checked(control, api.replace("://", "://nobody:wrong@"))
        assert severity is Severity.NOTICE
        assert text.startswith("not checked: the nodes of RabbitMQ")

        stores.apply(control.store, stores.shop())
        spec = queues.socket_specs(control.store.flows.sockets()[0])[0]
        control.broker.declare([spec])
        joined = (*servers.survey(control, api, 60).nodes, BrokerNode(name="new", is_running=True))
        (finding,) = servers.check_replicas(control, joined, api, 60)
        assert finding.text == f"no replica on new for 1 queue: {spec.name}"
