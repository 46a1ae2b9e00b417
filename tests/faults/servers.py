"""Servers that the hosts of a scenario reach."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from tests.faults.hosts import SERVERS
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until


@contextmanager
def postgres(
    *, parent: Path | None = None, primary: PostgresServer | None = None, max_connections: int = 60
) -> Iterator[PostgresServer]:
    """Yield a running server, or a synchronous standby of `primary`."""
    with closing(PostgresServer(careful=True, parent=parent, primary=primary)) as server:
        server.options["listen_addresses"] = f"127.0.0.1,{SERVERS}"
        server.options["max_connections"] = str(max_connections)
        with (server.folder / "data/pg_hba.conf").open("a") as rules:
            rules.write("host all all 10.231.0.0/16 trust\n")
        if primary is None:
            server.start()
        else:
            primary.replicate_to(server)
        yield server


@contextmanager
def rabbit(*, parent: Path | None = None, settings: str = "") -> Iterator[RabbitServer]:
    """Yield a running node."""
    with closing(RabbitServer(address="0.0.0.0", parent=parent, settings=settings)) as server:
        server.start()
        yield server


def exhaust_log(server: PostgresServer) -> None:
    """Have a server on a full disk begin new segments of its log, until it stops."""

    def has_stopped() -> bool:
        with suppress(AssertionError):
            server.query("SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
        return not server.is_running

    until(has_stopped, "Postgres stops")


def for_hosts(url: str, *others: PostgresServer | RabbitServer) -> str:
    """Return the URL of a server as hosts reach it, with further servers after it."""
    login, _, rest = url.partition("@127.0.0.1")
    port, _, path = rest.partition("/")
    more = "".join(f",{SERVERS}:{other.port}" for other in others)
    without_tls = "verify=verify_none" if url.startswith("amqp") else "sslmode=disable"
    return f"{login}@{SERVERS}{port}{more}/{path}{'&' if '?' in path else '?'}{without_tls}"
