"""The servers of a cluster, as one machine sees them. Sizes are in bytes."""

from msgspec import Struct

POSTGRES = "Postgres"
RABBITMQ = "RabbitMQ"
PATRONI = "Patroni"
ETCD = "etcd"
"""The services."""
PRIMARY = "primary"
STANDBY = "standby"
"""The roles of replicated Postgres servers."""
SILENT = "does not respond"
"""The fault of a member that cannot be reached."""


class Member(Struct, frozen=True, kw_only=True):
    """One server of one service."""

    service: str
    host: str
    """As in the URL, with the port unless that is the default; or as another member names it."""
    role: str = ""
    fault: str = ""
    """What is wrong with it, to follow its title; empty if it works or was not checked."""
    unchecked: str = ""
    """Why its state is unknown."""
    lag: int | None = None
    """The changes that a standby has not applied yet."""
    is_asynchronous: bool = False
    """Whether it is a primary that commits without waiting for any of the standbys in the URL."""
    disk_free: int | None = None
    is_installed: bool = False
    """Whether it belongs to replicated servers that flowctl has installed."""

    @property
    def name(self) -> str:
        """Its name in alerts, such as `postgres.h2`."""
        return f"{self.service.lower()}.{self.host}"

    @property
    def title(self) -> str:
        """Its name in messages, such as `Postgres on h2`."""
        return f"{self.service} on {self.host}"

    def is_on(self, hostname: str) -> bool:
        """Return whether it runs on the host with this name.

        >>> Member(service=RABBITMQ, host="rabbit@h2").is_on("H2.example.org")
        True
        >>> Member(service=POSTGRES, host="10.0.0.1:5433").is_on("10.0.0.2")
        False
        """
        own = self.hostname.lower()
        other = hostname.lower()
        return own == other or own.partition(".")[0] == other or own == other.partition(".")[0]

    @property
    def hostname(self) -> str:
        """The name or the address of its host."""
        address = self.host.rpartition("@")[2]
        if address.count(":") > 1 and not address.startswith("["):
            return address
        return (
            address[1:].partition("]")[0] if address.startswith("[") else address.partition(":")[0]
        )


def member_host(hostname: str, port: int, default_port: int) -> str:
    """Return the `host` of a member.

    >>> member_host("db1", 5432, 5432), member_host("::1", 5433, 5432)
    ('db1', '[::1]:5433')
    """
    if port == default_port:
        return hostname
    return f"[{hostname}]:{port}" if ":" in hostname else f"{hostname}:{port}"


class Replica(Struct, frozen=True):
    """A standby, as the primary knows it."""

    name: str
    is_connected: bool
    lag: int | None
    """None if this user may not read it."""


class PostgresState(Struct, frozen=True, kw_only=True):
    """What one Postgres server tells every user about itself."""

    is_standby: bool
    is_receiving: bool
    """Whether a standby is connected to the server that it follows."""
    position: int
    """In the write-ahead log: what a primary has written, or a standby has applied."""
    started: str
    """Identifies the server, also behind several poolers."""
    is_synchronous: bool
    """Whether commits wait for a standby."""
    senders: int
    """Its connections for replication."""
    is_installed: bool
    """Whether flowctl has installed it, with Patroni and etcd."""


class BrokerNode(Struct, frozen=True, kw_only=True):
    """A node of RabbitMQ, as the management API reports it."""

    name: str
    is_running: bool
    partitions: tuple[str, ...] = ()
    """The nodes from which it is cut off."""
    disk_free: int | None = None
