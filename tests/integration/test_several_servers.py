"""URLs that list the nodes of a RabbitMQ cluster, or a Postgres primary and its standby."""

import socket
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from flowctl.base.config.settings import load, redact
from flowctl.broker.base import QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.arguments import MAJORITY
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import BrokerDenied, BrokerUnavailable, Denied, PublishFailed, StateUnavailable
from flowctl.features.hosts.services.host_install import is_local
from flowctl.model.ids import new_id
from flowctl.state.backends.postgres import PostgresDriver
from flowctl.state.db.drivers import Mode
from flowctl.state.store import open_store
from tests.servers.ports import free_port
from tests.servers.postgres import PostgresServer
from tests.servers.proxy import Proxy
from tests.servers.rabbitmq import PASSWORD, RabbitServer
from tests.support.cluster import until
from tests.support.inbox import consume_into_inbox, outgoing, publish
from tests.support.stores import apply, shop


def listing(url: str, *ports: int | None) -> str:
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return url.replace(f"127.0.0.1:{urlsplit(url).port}", hosts)


@pytest.fixture
def silent() -> Iterator[int]:
    """A port that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def test_lists_are_settings_like_other_urls(tmp_path: Path) -> None:
    urls = "amqp://me:x@a:1,[::1]:2,c/v?heartbeat=5", "postgresql://a:1,b:2/db"
    found = load(
        {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": urls[0], "FLOWCTL_STATE": urls[1]}
    )
    assert (found.broker, found.state) == urls
    assert [redact(url) for url in urls] == [urls[0].replace(":x@", ":***@"), urls[1]]
    assert [is_local(url) for url in ("amqp://a:1,localhost:2/", urls[1])] == [True, False]


def test_the_first_node_that_answers_is_used(
    rabbit_url: str, silent: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.broker.rabbit.connection.NEXT_NODE", 0.1)
    port = urlsplit(rabbit_url).port or 0
    with closing(Proxy(port)) as first, closing(Proxy(port)) as second:
        second.cut(refuse=True)
        url = listing(rabbit_url, free_port(), silent, first.port, second.port)
        with closing(open_broker(url, connect_timeout=180)) as broker:
            queue = f"test.{new_id()[:10]}"
            broker.declare([QueueSpec(name=queue)])
            with consume_into_inbox(broker, queue) as inbox:
                second.restore()
                first.cut(refuse=True)
                inbox.wait_state(False)
                publish(broker, queue, 3)
                inbox.wait(3)
            broker.delete(queue, if_empty=False)


def test_a_refusal_after_a_lost_connection_is_repeated_on_a_new_channel(
    rabbit_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A queue without a leader refuses as a full one does; only the latter needs no cluster."""
    monkeypatch.setattr("flowctl.broker.rabbit.publish.ELECTION", 600.0)
    queue = f"test.{new_id()[:10]}"
    with (
        closing(Proxy(urlsplit(rabbit_url).port or 0)) as proxy,
        closing(open_broker(listing(rabbit_url, proxy.port), connect_timeout=180)) as broker,
    ):
        broker.declare([QueueSpec(name=queue, max_length=1)])

        def is_refused() -> bool:
            with suppress(PublishFailed):
                return not publish(broker, queue, 1)
            return True

        until(is_refused, "the queue is full")
        channel = broker._publisher._channel
        proxy.cut()
        until(lambda: broker._publisher._channel not in (None, channel), "it reconnects")
        channel = broker._publisher._channel
        sent = broker.publish_soon([outgoing(queue, "late")])
        until(lambda: sent.done() or channel.is_closed, "the channel is replaced")
        assert not sent.done()
        broker.purge(queue)
        sent.result(180)
        broker.delete(queue, if_empty=False)


def test_clients_stay_on_their_node_while_no_node_confirms(
    rabbit_server: RabbitServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So it is in a cluster that is slow or has no majority; a move would only repeat calls."""
    monkeypatch.setattr("flowctl.broker.rabbit.majority.ROUND", 0.2)
    monkeypatch.setattr("flowctl.broker.rabbit.majority.INTERVAL", 1.0)
    monkeypatch.setattr("flowctl.broker.rabbit.connection.NEXT_NODE", 60.0)
    url = listing(rabbit_server.url, rabbit_server.port, rabbit_server.port)
    queue = f"test.{new_id()[:10]}"

    with closing(open_broker(url, connect_timeout=180)) as broker:
        broker.declare([QueueSpec(name=queue)])
        publish(broker, queue, 1)
        with consume_into_inbox(broker, queue):
            links = (broker._publish_link, broker._consume_link)
            before = [link.connection for link in links]
            until(lambda: broker.depth([MAJORITY]), "the queue for probes exists")

            with rabbit_server.stalled_queue(MAJORITY):
                until(lambda: broker._watch.separate, "the other node is probed")
                time.sleep(3)  # five times as long as a move takes
                assert [link.connection for link in links] == before

            until(lambda: not broker._watch.separate, "the further connection is closed")


def test_a_wrong_password_is_reported_although_another_node_is_down(rabbit_url: str) -> None:
    url = listing(rabbit_url, urlsplit(rabbit_url).port, free_port()).replace(PASSWORD, "wrong")
    with closing(open_broker(url, connect_timeout=180)) as broker, pytest.raises(BrokerDenied):
        broker.depth(["any"])


def test_the_management_api_is_tried_on_each_node(monkeypatch: pytest.MonkeyPatch) -> None:
    port = free_port()
    monkeypatch.setattr(
        "flowctl.broker.rabbit.management.management.PORTS", {"amqp": ("http", port)}
    )
    with pytest.raises(BrokerUnavailable, match=f"http://127.0.0.2:{port}"):
        RabbitAccounts("amqp://me:x@127.0.0.1:1,127.0.0.2:2/").check()


def test_a_store_follows_the_primary_and_trusts_no_reused_transaction_number() -> None:
    with closing(PostgresServer()) as primary:
        primary.start()
        with closing(PostgresServer(primary=primary)) as standby:
            primary.replicate_to(standby)
            url = listing(primary.url, standby.port, primary.port)
            driver = PostgresDriver(url)
            with closing(open_store(url)) as store:
                store.migrate()  # not on the standby, which is listed first
                apply(store, shop())
                with closing(driver.connect()) as connection:
                    unseen = driver.begin(connection.cursor(), Mode.WRITE)
                    primary.crash()
                with pytest.raises(StateUnavailable, match=r"read-only; .*refused"):
                    raise driver.understand(_failure_to_connect(url)).error
                standby.promote()
                assert until(store.flows.networks, "it reconnects")[0].name == "shop"
            connection = driver.connect()
            try:
                assert driver.transaction_outcome(connection.cursor(), unseen) is False
                standby.query("CREATE TABLE other ()")
                assert standby.query(f"SELECT pg_xact_status('{unseen.split()[0]}')") == "committed"
                assert driver.transaction_outcome(connection.cursor(), unseen) is None
            finally:
                driver.hang_up(connection)


def test_a_standby_that_is_out_of_date_locks_nobody_out() -> None:
    with closing(PostgresServer()) as primary:
        primary.start()
        with closing(PostgresServer(primary=primary)) as standby:
            standby.start()
            standby.query("SELECT pg_wal_replay_pause()")
            state = "SELECT pg_get_wal_replay_pause_state()"
            until(lambda: standby.query(state) == "paused", "the standby applies no changes")
            primary.query("CREATE ROLE late LOGIN")
            url = listing(primary.url, standby.port, primary.port)
            driver = PostgresDriver(url.replace("flow@", "late@"))
            connection = driver.connect()
            assert connection.info.port == primary.port
            driver.hang_up(connection)
            failure = _failure_to_connect(url.replace("flow@", "unknown@"))
            assert isinstance(driver.understand(failure).error, Denied)


def _failure_to_connect(url: str) -> Exception:
    driver = PostgresDriver(url)
    with pytest.raises(driver.errors) as failure:
        driver.connect()
    return failure.value
