"""The configuration files of a member: one of the three hosts of replicated servers.

Members prove their identity to each other only with certificates of the authority. So they have no
password that could outlive the replacement of its key.
"""

import json
from collections.abc import Sequence
from hashlib import sha256

from flowctl.features.hosts.rules.servers import configuration, member_settings
from flowctl.features.hosts.rules.servers.configuration import (
    ETCD_PEER_PORT,
    ETCD_PORT,
    NAME,
    PATRONI_PORT,
    POSTGRES_PORT,
)
from flowctl.features.hosts.rules.servers.facts import ServersFacts

FOLDER = "/etc/flowctl-member"
AUTHORITY = f"{FOLDER}/authority.pem"
"""The certificate of the authority; two of them while its key is replaced."""
PEMS = {user: f"{FOLDER}/{user}.pem" for user in ("etcd", "postgres", "rabbitmq")}
"""The copies of the member's key and certificate, by the user who reads each."""
ETCD_FILE = f"{FOLDER}/etcd.env"
ETCD_DATA = f"/var/lib/etcd/{NAME}"
PATRONI_FILE = "/etc/patroni/config.yml"
COOKIE_FILE = "/var/lib/rabbitmq/.erlang.cookie"
VERSION = "@VERSION@"
"""Stands for the version of Postgres, which only the host knows."""

_HEADING = "# Written by `flowctl host install`, and again when a member is replaced.\n"
_ERLANG_FILE = f"{FOLDER}/erlang.config"
_ROLE = "patroni"
"""The role with which a standby copies, follows and rewinds."""
_LONGEST_COMMON_NAME = 64


def node_of(name: str) -> str:
    """Return the name of the RabbitMQ node of a member."""
    return f"{NAME}@{name}"


def peer_url(name: str) -> str:
    """Return the URL at which the other members reach the etcd of a member."""
    return f"https://{name}:{ETCD_PEER_PORT}"


def common_name(name: str) -> str:
    """Return the subject of the certificate of a member."""
    return name[:_LONGEST_COMMON_NAME]


def cookie(first_password: str) -> str:
    """Return the secret that Erlang demands besides the certificate; it is equal on all members."""
    return sha256(f"cookie {first_password}".encode()).hexdigest()


def before_packages(name: str) -> dict[str, str]:
    """Return the files that keep the packages from starting servers with their defaults."""
    tls = f"-proto_dist inet_tls -ssl_dist_optfile {_ERLANG_FILE}"
    verified = (
        f'{{cacertfile, "{AUTHORITY}"}}, {{certfile, "{PEMS["rabbitmq"]}"}}, '
        f'{{keyfile, "{PEMS["rabbitmq"]}"}}, {{verify, verify_peer}}'
    )

    return configuration.BEFORE_PACKAGES | {
        configuration.EPMD_FILE: f"{_HEADING}# The other members need epmd on all addresses.\n",
        configuration.RABBITMQ_ENVIRONMENT: f"""{_HEADING}\
NODENAME={node_of(name)}
USE_LONGNAME={"true" if "." in name else "false"}
SERVER_ADDITIONAL_ERL_ARGS="{tls}"
# With their defaults, the tools take minutes on a busy host, and give up its handshake.
CTL_ERL_ARGS="{tls} +S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel net_setuptime 60"
""",
        _ERLANG_FILE: f"""\
[{{server, [{verified}, {{fail_if_no_peer_cert, true}}]}},
 {{client, [{verified}]}}].
""",
        "/etc/systemd/system/etcd.service.d/flowctl.conf": f"""{_HEADING}\
[Unit]
# Without this file, etcd would form a cluster of one, without TLS.
ConditionPathExists={ETCD_FILE}
After=network-online.target
[Service]
EnvironmentFile={ETCD_FILE}
Restart=on-failure
RestartSec=2
""",
        "/etc/systemd/system/patroni.service.d/flowctl.conf": f"""{_HEADING}\
[Unit]
# At a shutdown, Patroni needs etcd to hand the primary over.
After=etcd.service
[Service]
RestartSec=2
""",
        "/etc/needrestart/conf.d/flowctl.conf": f"""{_HEADING}\
# After the nightly update of a library, Ubuntu would restart the servers of all members.
$nrconf{{override_rc}}{{qr(^(epmd|etcd|patroni|rabbitmq-server)[.]service$)}} = 0;
""",
    }


def _needs_etcd_v2(facts: ServersFacts) -> bool:
    """Return whether the Patroni of a host is safe only with version 2 of etcd's API.

    With version 3, the Patroni of Debian 12 overwrites the key of the leader without comparing it.
    A primary that was cut off could then take over again, and undo all commits of its successor.
    """
    return facts.is_debian_12


def etcd_settings(
    name: str, members: Sequence[str], facts: ServersFacts, *, token: str, is_founding: bool
) -> str:
    """Return the variables of etcd; `token` tells a cluster from earlier ones with these names."""
    pem = PEMS["etcd"]
    return f"""{_HEADING}\
ETCD_NAME={name}
ETCD_DATA_DIR={ETCD_DATA}
ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:{ETCD_PORT}
ETCD_LISTEN_PEER_URLS=https://0.0.0.0:{ETCD_PEER_PORT}
ETCD_ADVERTISE_CLIENT_URLS=https://{name}:{ETCD_PORT}
ETCD_CERT_FILE={pem}
ETCD_KEY_FILE={pem}
ETCD_TRUSTED_CA_FILE={AUTHORITY}
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE={pem}
ETCD_PEER_KEY_FILE={pem}
ETCD_PEER_TRUSTED_CA_FILE={AUTHORITY}
ETCD_PEER_CLIENT_CERT_AUTH=true
{"ETCD_ENABLE_V2=true" if _needs_etcd_v2(facts) else ""}
# A member that returns must not force an election.
ETCD_PRE_VOTE=true
# Tasks may delay a heartbeat, but two elections must fit into the retry_timeout of Patroni.
ETCD_HEARTBEAT_INTERVAL=200
ETCD_ELECTION_TIMEOUT=1500
ETCD_AUTO_COMPACTION_RETENTION=1
# These apply only to the first start.
ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url(name)}
ETCD_INITIAL_CLUSTER={",".join(f"{member}={peer_url(member)}" for member in members)}
ETCD_INITIAL_CLUSTER_STATE={"new" if is_founding else "existing"}
ETCD_INITIAL_CLUSTER_TOKEN={token}
"""


def patroni_settings(name: str, members: Sequence[str], facts: ServersFacts) -> str:
    """Return the settings of Patroni and Postgres."""
    pem = PEMS["postgres"]
    settings = {
        "scope": NAME,
        "name": name,
        "restapi": {
            "listen": f"0.0.0.0:{PATRONI_PORT}",
            "connect_address": f"{name}:{PATRONI_PORT}",
            "certfile": pem,
            "keyfile": pem,
            "cafile": AUTHORITY,
            "verify_client": "optional",  # only requests that change nothing need no certificate
        },
        "ctl": {"certfile": pem, "keyfile": pem, "cacert": AUTHORITY},
        "etcd" if _needs_etcd_v2(facts) else "etcd3": {
            "protocol": "https",
            "hosts": [f"{member}:{ETCD_PORT}" for member in members if member != name],
            # With version 2, never its own etcd: on a host that is cut off, that still names the
            # former primary. With version 3, Patroni would not start while the first host is down.
            "use_proxies": _needs_etcd_v2(facts),
            "cacert": AUTHORITY,
            "cert": pem,
            "key": pem,
        },
        "bootstrap": {
            "dcs": _shared_settings(),
            "initdb": ["data-checksums", {"encoding": "UTF8"}, {"locale": "C.UTF-8"}],
        },
        "postgresql": _local_settings(name, members, facts.memory),
    }
    return f"{_HEADING}{json.dumps(settings, indent=2)}\n"


def _shared_settings() -> dict[str, object]:
    """Return the first settings for all members; `patronictl edit-config` changes them."""
    limits = {
        # A silent standby must not hold commits for the default of a minute.
        "wal_sender_timeout": "15s",
        "wal_receiver_timeout": "15s",
        "wal_keep_size": "1GB",
        "max_slot_wal_keep_size": "4GB",
    }
    return {
        **member_settings.PATRONI,
        # Patroni demands loop_wait + 2 * retry_timeout <= ttl.
        "ttl": 20,
        "loop_wait": 4,
        "retry_timeout": 8,
        "primary_start_timeout": 25,
        "synchronous_mode": True,
        "synchronous_mode_strict": True,
        "postgresql": {
            **member_settings.POSTGRES,
            "use_pg_rewind": True,
            "remove_data_directory_on_rewind_failure": True,
            "parameters": configuration.POSTGRES_PARAMETERS | limits,
        },
    }


def _local_settings(name: str, members: Sequence[str], memory: int) -> dict[str, object]:
    pem = PEMS["postgres"]
    login = {
        "username": _ROLE,
        "sslmode": "verify-full",
        "sslrootcert": AUTHORITY,
        "sslcert": pem,
        "sslkey": pem,
    }

    return {
        "listen": f"*:{POSTGRES_PORT}",
        "connect_address": f"{name}:{POSTGRES_PORT}",
        "data_dir": f"/var/lib/postgresql/{VERSION}/{NAME}",
        "bin_dir": f"/usr/lib/postgresql/{VERSION}/bin",
        "pgpass": "/var/lib/postgresql/patroni.pgpass",
        "use_unix_socket": True,
        "use_unix_socket_repl": True,
        "authentication": {
            "superuser": {"username": "postgres"},
            "replication": login,
            "rewind": login,
        },
        "parameters": {
            "unix_socket_directories": "/var/run/postgresql",
            "shared_buffers": configuration.shared_buffers(memory),
            "ssl_ca_file": AUTHORITY,
            "flowctl.installed": "on",
        },
        "pg_hba": [
            "local all postgres peer",
            f"local replication {_ROLE} peer map=local",
            f"hostssl replication {_ROLE} all cert map=members",
            f"hostssl postgres {_ROLE} all cert map=members",
            f"hostssl {NAME} all all scram-sha-256",
        ],
        # A replaced member that returns must not become a standby, and then the primary.
        "pg_ident": [
            f"local postgres {_ROLE}",
            *(f"members {common_name(member)} {_ROLE}" for member in members),
        ],
    }


def rabbitmq_cluster(name: str, contact: str) -> str:
    """Return the settings with which a node without data joins the node of the member `contact`."""
    settings = "cluster_partition_handling = pause_minority\nnet_ticktime = 20\n"
    if contact == name:
        return settings
    return f"""{settings}\
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = {node_of(contact)}
cluster_formation.classic_config.nodes.2 = {node_of(name)}
"""
