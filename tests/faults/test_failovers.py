"""One of several servers dies for good, or until it is started again."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from tests.faults import servers
from tests.faults.hosts import drop_packets
from tests.faults.scenario import open_site
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.rabbitmq_nodes import three_nodes
from tests.support.cluster import until


@pytest.fixture
def nodes() -> Iterator[list[RabbitServer]]:
    """A RabbitMQ cluster of three nodes, configured as docs/reference/servers.md recommends."""
    with three_nodes("0.0.0.0") as started:
        yield started


def clients(node: RabbitServer) -> int:
    return sum(
        found.laddr.port == node.port and found.status == psutil.CONN_ESTABLISHED
        for found in psutil.Process(node.pid).net_connections()
    )


def busiest(nodes: list[RabbitServer]) -> RabbitServer:
    node = max(nodes, key=clients)
    assert clients(node)
    return node


def test_broker_node_is_killed(
    tmp_path: Path, database: PostgresServer, nodes: list[RabbitServer]
) -> None:
    urls = servers.for_hosts(database.database()), servers.for_hosts(nodes[0].url, *nodes[1:])
    with open_site(tmp_path, *urls) as site:
        site.start(spare=False)
        for choose in (
            lambda: min(nodes, key=clients),
            lambda: busiest(nodes),
            lambda: busiest(nodes),
        ):
            node = choose()
            site.begin(
                f"killed: a node with {clients(node)} clients that leads {node.leaders()} queues"
            )
            node.kill()
            site.catches_up()
            site.reports(f"^! RabbitMQ on .*:{node.port} does not respond")
            node.start()
            until(lambda node=node: node.running_nodes() == 3, "the node has joined")
        site.begin("all nodes run")
        site.nothing_is_lost()


def test_broker_node_is_silent(
    tmp_path: Path, database: PostgresServer, nodes: list[RabbitServer]
) -> None:
    urls = servers.for_hosts(database.database()), servers.for_hosts(nodes[0].url, *nodes[1:])
    with open_site(tmp_path, *urls) as site:
        site.start(spare=False)
        node = busiest(nodes)
        site.begin(
            f"silent: a node with {clients(node)} clients that leads {node.leaders()} queues"
        )
        node.pause()  # its connections stay open, as after a power cut
        with drop_packets(ports=(node.port,)):
            site.catches_up()
            site.nothing_is_lost(f"^! RabbitMQ on .*:{node.port} does not respond", code=8)


@pytest.mark.parametrize("is_silent", [False, True], ids=["crashed", "silent"])
def test_postgres_failover(tmp_path: Path, broker: RabbitServer, is_silent: bool) -> None:
    with servers.postgres() as primary, servers.postgres(primary=primary) as standby:
        urls = servers.for_hosts(primary.database(), standby), servers.for_hosts(broker.url)
        with open_site(tmp_path, *urls) as site, ExitStack() as stack:
            site.start()
            if is_silent:
                stack.enter_context(drop_packets(ports=(primary.port,)))
            primary.crash()
            site.begin("the primary is dead")
            site.reports("session is read-only", code=7)
            standby.promote()
            site.begin("the standby is promoted")
            site.catches_up()
            assert site.flowctl("scale", "one=2", "--wait").returncode == 0
            site.nothing_is_lost(f"^! Postgres on .*:{primary.port} does not respond", code=8)
