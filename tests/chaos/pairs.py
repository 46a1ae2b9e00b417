"""The two pairs of broker and database that chaos runs on, with what may be done to their servers."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster

PAIRS = ("embedded", "servers")

Outages = list[Callable[[], None]]
Servers = tuple[RabbitServer, PostgresServer]


@contextmanager
def pair(
    name: str, home: Path, servers: Servers | None = None
) -> Iterator[tuple[Cluster, Outages]]:
    """Start a cluster on the named pair and stop everything at the end, but not the given servers."""
    with ExitStack() as stack:
        outages: Outages = []
        urls: dict[str, str] = {}
        if name == "servers":
            rabbit, postgres = servers or stack.enter_context(started_servers())
            urls = {"broker": rabbit.url, "state": postgres.migrated_database()}
            outages = [broker_killed(rabbit), database_killed(postgres)]
        cluster = Cluster(home, agents=2, slots=6, schedulers=2, **urls)
        stack.callback(cluster.stop)
        yield cluster.start(), outages


@contextmanager
def started_servers() -> Iterator[Servers]:
    """Start a RabbitMQ and a Postgres, and close both at the end."""
    rabbit, postgres = RabbitServer(), PostgresServer()
    try:
        rabbit.start()
        postgres.start()
        yield rabbit, postgres
    finally:
        postgres.close()
        rabbit.close()


def broker_killed(server: RabbitServer) -> Callable[[], None]:
    """Return the act of killing the broker and starting it again."""

    def broker() -> None:
        server.kill()
        server.start()

    return broker


def database_killed(server: PostgresServer) -> Callable[[], None]:
    """Return the act of killing the database and starting it again."""

    def database() -> None:
        server.kill()
        server.start()

    return database
