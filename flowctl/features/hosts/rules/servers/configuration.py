"""The configuration files of the servers, and their URLs."""

from collections.abc import Iterable, Sequence
from urllib.parse import quote

from msgspec import Struct

NAME = "flowctl"
"""That of the users, the database, the virtual host and the cluster of Postgres."""
NODE = f"{NAME}@localhost"
"""RabbitMQ finds its data by this name, so it must not depend on the name of the host."""
POSTGRES_PORT = 5432
AMQP_PORT = 5671
MANAGEMENT_PORT = 15671
ERLANG_PORTS = (4369, 25672)
ETCD_PORT = 2379
ETCD_PEER_PORT = 2380
PATRONI_PORT = 8008
MEMBER_PORTS = tuple(sorted((ETCD_PORT, ETCD_PEER_PORT, PATRONI_PORT, *ERLANG_PORTS)))
"""Those that only the members of replicated servers use, between each other."""
POSTGRES_PEM = "/etc/postgresql-common/flowctl.pem"
RABBITMQ_PEM = "/etc/rabbitmq/flowctl.pem"
"""Each has the key and the certificate, so that both are replaced in one step."""
RABBITMQ_FILE = "/etc/rabbitmq/conf.d/10-flowctl.conf"
RABBITMQ_ENVIRONMENT = "/etc/rabbitmq/rabbitmq-env.conf"
EPMD_FILE = "/etc/systemd/system/epmd.socket.d/flowctl.conf"

_MEGABYTE = 2**20
_HEADING = "# Written by `flowctl host install`.\n"

BEFORE_PACKAGES = {
    "/etc/postgresql-common/createcluster.d/flowctl.conf": f"""{_HEADING}\
create_main_cluster = false
""",
    "/etc/systemd/system/postgresql@.service.d/flowctl.conf": f"""{_HEADING}\
[Service]
# The packaged unit ignores the signal that ended Postgres, so `on-abnormal` would never apply.
Restart=on-failure
RestartSec=2
""",
    EPMD_FILE: f"""{_HEADING}\
[Socket]
ListenStream=
ListenStream=127.0.0.1:{ERLANG_PORTS[0]}
""",
    "/etc/systemd/system/rabbitmq-server.service.d/flowctl.conf": f"""{_HEADING}\
[Unit]
# Without this file, RabbitMQ would open a port without TLS, and create the user guest.
ConditionPathExists={RABBITMQ_FILE}
# At a shutdown, `rabbitmqctl stop` needs epmd. The packaged unit follows only its socket.
After=epmd.service
""",
    RABBITMQ_ENVIRONMENT: f"""{_HEADING}\
NODENAME={NODE}
CTL_ERL_ARGS="-kernel inet_dist_use_interface {{127,0,0,1}}"
export ERL_EPMD_ADDRESS=127.0.0.1
""",
    "/etc/rabbitmq/enabled_plugins": "[rabbitmq_management].\n",
}
"""The files that keep the packages from starting servers with their defaults."""

POSTGRES_ACCESS = f"""{_HEADING}\
local    all      postgres       peer
hostssl  {NAME}  all       all  scram-sha-256
"""

POSTGRES_PARAMETERS: dict[str, int | str] = {
    "max_connections": 300,
    "password_encryption": "scram-sha-256",
    "ssl": "on",
    "ssl_cert_file": POSTGRES_PEM,
    "ssl_key_file": POSTGRES_PEM,
    "ssl_min_protocol_version": "TLSv1.2",
    # The connections and locks of a dead host end after a minute instead of two hours.
    "tcp_keepalives_idle": 30,
    "tcp_keepalives_interval": 10,
    "tcp_keepalives_count": 3,
}


class Servers(Struct, frozen=True, kw_only=True):
    """How to reach the installed servers."""

    state: str
    broker: str
    """The URLs, with passwords and without the file of the authority."""
    authority: str
    """Its certificate, as PEM."""

    def __repr__(self) -> str:
        return "Servers(...)"

    def urls(self, authority_file: str) -> tuple[str, str]:
        """Return the URLs of the database and the broker for a machine that has this file."""
        file = quote(authority_file)
        return f"{self.state}&sslrootcert={file}", f"{self.broker}?cacertfile={file}"


def servers_at(
    names: Sequence[str], *, state_password: str, broker_password: str, authority: str
) -> Servers:
    """Return the servers on the hosts with these names or addresses."""
    state_login = f"{NAME}:{quote(state_password, safe='')}"
    broker_login = f"{NAME}:{quote(broker_password, safe='')}"
    databases = hosts_with_port(names, POSTGRES_PORT)
    return Servers(
        state=f"postgresql://{state_login}@{databases}/{NAME}?sslmode=verify-full",
        broker=f"amqps://{broker_login}@{hosts_with_port(names, AMQP_PORT)}/{NAME}",
        authority=authority,
    )


def hosts_with_port(names: Sequence[str], port: int) -> str:
    """Return hosts with a port, as a URL lists them.

    >>> hosts_with_port(["h1", "2001:db8::7"], 5432)
    'h1:5432,[2001:db8::7]:5432'
    """
    return ",".join(f"[{name}]:{port}" if ":" in name else f"{name}:{port}" for name in names)


def shared_buffers(memory: int) -> str:
    """Return the buffers of Postgres on a host with so many bytes, which it shares with others."""
    return f"{min(max(memory // 8 // _MEGABYTE, 128), 4096)}MB"


def postgres_settings(memory: int) -> str:
    """Return the settings of Postgres on the only host of the servers, with so many bytes."""
    own = {"listen_addresses": "*", "shared_buffers": shared_buffers(memory)}
    lines = [f"{key} = {value!r}\n" for key, value in (own | POSTGRES_PARAMETERS).items()]
    return _HEADING + "".join(lines)


def rabbitmq_settings(password: str, addresses: Iterable[str], cluster: str = "") -> str:
    """Return the settings of RabbitMQ on a host with these addresses; a member has `cluster`."""
    distribution = cluster or "distribution.listener.interface = 127.0.0.1\n"
    # Unlike the other ports, that of the management API has no IPv6 by default.
    everywhere = "::" if any(":" in address for address in addresses) else "0.0.0.0"
    return f"""{_HEADING}\
listeners.tcp = none
listeners.ssl.default = {AMQP_PORT}
ssl_options.certfile = {RABBITMQ_PEM}
ssl_options.keyfile = {RABBITMQ_PEM}
ssl_options.verify = verify_none
ssl_options.versions.1 = tlsv1.3
ssl_options.versions.2 = tlsv1.2
management.ssl.ip = {everywhere}
management.ssl.port = {MANAGEMENT_PORT}
management.ssl.certfile = {RABBITMQ_PEM}
management.ssl.keyfile = {RABBITMQ_PEM}
{distribution}\
vm_memory_high_watermark.relative = 0.4
disk_free_limit.absolute = 500MB
raft.wal_max_size_bytes = 64000000
# These apply only to the first start, in place of the user guest.
default_vhost = {NAME}
default_user = {NAME}
default_pass = {password}
default_user_tags.administrator = true
"""
