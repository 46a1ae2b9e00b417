"""The steps on one host of the servers, and the installation of servers that are not replicated.

Only the first installation writes the configuration of the servers.
"""

import secrets
from collections.abc import Collection, Mapping
from datetime import datetime

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from flowctl.base import decoding, failpoints
from flowctl.base.clock import SystemClock
from flowctl.base.config import passwords
from flowctl.base.config.addresses import hosts_of
from flowctl.errors import Refused
from flowctl.features.hosts.rules.servers import configuration, names
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.rules.servers.facts import ServersFacts, read_facts
from flowctl.features.hosts.services.servers.authority import Authority
from flowctl.features.hosts.services.ssh import LONG, Shell
lazy from flowctl.features.hosts.services.servers import authority, scripts


class ServersSecrets(Struct, frozen=True, kw_only=True):
    """The first passwords of the owner, and the authority."""

    state_password: str
    broker_password: str
    authority: Authority


class ServersIdentity(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What lets other servers take the place of these for all clients."""

    authority: Authority
    url_names: tuple[str, ...]
    """The names that URLs have had; the last is the present one."""
    members: tuple[str, ...] = ()
    """All present ones, if the servers are replicated."""

    @property
    def present_names(self) -> tuple[str, ...]:
        """The names in the present URLs."""
        return self.members or self.url_names[-1:]


def examine(shell: Shell) -> ServersFacts:
    """Return the facts about a host; `shell` is root there."""
    return read_facts(shell.run(["sh", "-c", scripts.FACTS]))


def bring_up(shell: Shell, planned: ServersPlan, stored_secrets: ServersSecrets) -> None:
    """Carry out the plan for the only host of the servers.

    Raises:
        Refused: a step failed; another run continues there.
    """
    if planned.is_new:
        _set_up(shell, planned, stored_secrets)
    else:
        _maintain(shell, planned, stored_secrets)


def record(shell: Shell, planned: ServersPlan) -> None:
    """Record that the servers of a host are complete, with the names that URLs have had."""
    earlier = [name for name in planned.facts.url_names if name != planned.name]
    run(shell, scripts.RECORD, *earlier, planned.name)


def keep_secrets(shell: Shell, stored_secrets: ServersSecrets) -> None:
    """Store secrets on a host that has none."""
    run(shell, scripts.KEEP_SECRETS, stdin=msgspec.json.encode(stored_secrets).decode())


def replace_secrets(shell: Shell, stored_secrets: ServersSecrets) -> None:
    """Store secrets with a new key of the authority."""
    run(shell, scripts.REPLACE_SECRETS, stdin=msgspec.json.encode(stored_secrets).decode())


def begin_recovery(shell: Shell, backup: str, stored_secrets: ServersSecrets) -> None:
    """Move earlier servers aside, and store the secrets of the new ones."""
    run(shell, scripts.BEGIN_RECOVERY, backup, stdin=msgspec.json.encode(stored_secrets).decode())


def end_recovery(shell: Shell) -> None:
    """Remove the mark that `begin_recovery` has set."""
    run(shell, scripts.END_RECOVERY)


def share_verifiers(shell: Shell) -> None:
    """Let the owner read the verifiers of passwords in Postgres, for backups."""
    run(shell, scripts.SHARE_VERIFIERS)


def write_files(shell: Shell, files: Mapping[str, str]) -> None:
    """Write files, by path, that everyone can read."""
    for path, text in files.items():
        run(shell, scripts.WRITE_FILE, path, "root", "644", stdin=text)


def install_packages(shell: Shell, files: Mapping[str, str], packages: str) -> None:
    """Write files, by path, and then install `packages`, which are separated by spaces."""
    write_files(shell, files)
    shell.run(["sh", "-ec", scripts.INSTALL_PACKAGES, "sh", *packages.split()], timeout=2 * LONG)


def write_private(shell: Shell, path: str, group: str, text: str) -> None:
    """Write a file that only root and the group of a server can read."""
    run(shell, scripts.WRITE_FILE, path, f"root:{group}", "640", stdin=text)


def create_database(shell: Shell, stored_secrets: ServersSecrets) -> None:
    """Create the owner and the database, unless Postgres has them."""
    run(shell, scripts.CREATE_DATABASE, stdin=f"{stored_secrets.state_password}\n" * 2)


def _set_up(shell: Shell, planned: ServersPlan, stored_secrets: ServersSecrets) -> None:
    shell.report("installing the packages of Postgres and RabbitMQ")
    install_packages(shell, configuration.BEFORE_PACKAGES, "postgresql rabbitmq-server")
    failpoints.reach("servers.packages")

    shell.report("configuring the servers for TLS")
    settings = configuration.postgres_settings(planned.facts.memory)
    run(shell, scripts.CREATE_POSTGRES, settings, configuration.POSTGRES_ACCESS)
    _put_certificate(shell, planned, stored_secrets)
    settings = configuration.rabbitmq_settings(
        stored_secrets.broker_password, planned.facts.addresses
    )
    write_private(shell, configuration.RABBITMQ_FILE, "rabbitmq", settings)

    shell.report("starting Postgres and RabbitMQ")
    run(shell, scripts.START)
    create_database(shell, stored_secrets)
    failpoints.reach("servers.started")


def _maintain(shell: Shell, planned: ServersPlan, stored_secrets: ServersSecrets) -> None:
    if planned.renewal:
        shell.report("renewing the certificate of the servers")
        _put_certificate(shell, planned, stored_secrets)
    if planned.stopped:
        shell.report(f"starting {' and '.join(planned.stopped)}")
        run(shell, scripts.START)


def _put_certificate(shell: Shell, planned: ServersPlan, stored_secrets: ServersSecrets) -> None:
    certified = names.certified_names(planned.facts, planned.name)
    run(
        shell,
        scripts.PUT_CERTIFICATE,
        stdin=authority.issue(stored_secrets.authority, certified, _now()),
    )


def new_secrets() -> ServersSecrets:
    """Return random passwords and a new authority."""
    return ServersSecrets(
        state_password=secrets.token_hex(24),
        broker_password=secrets.token_hex(24),
        authority=authority.create(_now()),
    )


def read_secrets(shell: Shell) -> ServersSecrets:
    """Return the secrets that a host keeps.

    Raises:
        Refused: their file is damaged.
    """
    lines = run(shell, scripts.READ_SECRETS).strip().splitlines() or [""]
    try:
        return decoding.decode(lines[-1], ServersSecrets)
    except msgspec.MsgspecError:
        raise Refused(
            f"{scripts.SECRETS} is damaged",
            remedy="restore it, or: flowctl host recover --servers HOST",
        ) from None


def with_passwords_of_daemons(
    shell: Shell, stored_secrets: ServersSecrets, url_names: Collection[str]
) -> ServersSecrets:
    """Return secrets with the owner's passwords in those URLs of a host that have these names."""
    for url in run(shell, scripts.READ_DAEMON_URLS).split():
        if passwords.user_of(url) != configuration.NAME or set(hosts_of(url)).isdisjoint(url_names):
            continue
        if url.startswith("amqp"):
            stored_secrets = replace(stored_secrets, broker_password=passwords.password_of(url))
        else:
            stored_secrets = replace(stored_secrets, state_password=passwords.password_of(url))
    return stored_secrets


def run(shell: Shell, script: str, *arguments: str, stdin: str = "") -> str:
    """Run one of the scripts, and return its output."""
    command = ["sh", "-ec", script, "sh", *arguments]
    return shell.run_with_secrets(
        command, (stdin + scripts.END_OF_INPUT).encode(), timeout=2 * LONG
    )


def _now() -> datetime:
    return SystemClock().now()
