"""Servers and clusters for the scenarios, which run only in the namespaces of `make faults`."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults import hosts, servers
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer


@pytest.fixture(scope="session")
def network() -> None:
    """The address of the servers."""
    if not hosts.is_isolated():
        pytest.skip("run `make faults`")
    hosts.run("ip", "address", "add", f"{hosts.SERVERS}/32", "dev", "lo")


@pytest.fixture(autouse=True)
def _only_isolated(network: None) -> None:
    """Skip every scenario outside of the namespaces."""


@pytest.fixture(scope="session")
def single_node(network: None) -> Iterator[RabbitServer]:
    """A RabbitMQ that the scenarios share."""
    with servers.rabbit() as server:
        yield server


@pytest.fixture
def broker(single_node: RabbitServer) -> Iterator[RabbitServer]:
    """A RabbitMQ with an empty virtual host."""
    with single_node.virtual_host():
        yield single_node


@pytest.fixture(scope="session")
def database(network: None) -> Iterator[PostgresServer]:
    """A Postgres that the scenarios share."""
    with servers.postgres() as server:
        yield server


@pytest.fixture
def place(tmp_path: Path, database: PostgresServer, broker: RabbitServer) -> tuple[Path, str, str]:
    """The arguments of `open_site` for the shared servers."""
    return tmp_path, servers.for_hosts(database.database()), servers.for_hosts(broker.url)
