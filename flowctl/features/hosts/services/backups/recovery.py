"""`flowctl host recover`: new servers with the data and the passwords of a backup, then the hosts.

1. The servers are installed with the authority and the owner's passwords of the lost ones.
2. The daemons and workers of the surviving hosts are ended: they know a later state.
3. The backup is restored in one transaction, and the accounts get their passwords.
4. The hosts start with the new URLs, all at once, and a first backup is made.

Until step 4, each host of the servers has a mark that names the backup. With it, the same command
continues an interrupted recovery, and `host install --servers` creates no empty cluster.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from flowctl.base import failpoints
from flowctl.base.clock import SystemClock
from flowctl.base.config import passwords
from flowctl.base.config.settings import Settings
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Refused
from flowctl.features.backup.services.credentials import Credentials
from flowctl.features.hosts.rules.host_install import RequestedOptions
from flowctl.features.hosts.rules.recovery import HostFate
from flowctl.features.hosts.rules.servers.changes import REPLACED
from flowctl.features.hosts.rules.servers.configuration import NAME
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups.backup_setup import BackupSetup
from flowctl.features.hosts.services.backups.backup_sources import LocalBackup
from flowctl.features.hosts.services.backups.recovered_hosts import RecoveredHosts
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.installation import HERE, Installation
from flowctl.features.hosts.services.servers.servers_host import ServersHost
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts, url_names
from flowctl.features.hosts.services.servers.setup import ServersIdentity, ServersSecrets
from flowctl.model.cluster.backups import BackupRecord
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
lazy from flowctl.features.backup.services import backups, credentials, logins
lazy from flowctl.features.hosts.rules import former_urls, later_work, recovery
lazy from flowctl.features.hosts.services import dead_hosts, host_accounts
lazy from flowctl.features.hosts.services.backups import surviving_logs
lazy from flowctl.features.hosts.services.servers import server_context, setup
lazy from flowctl.services import change_log, secret_keys
lazy from flowctl.services.maintenance import missing_credentials

_BACKUP = "backup"
"""In place of the name of a host in the plan."""


@dataclass(frozen=True, repr=False)
class RecoveredKeys:
    """The decrypted credentials of a backup."""

    private_key: str
    credentials: Credentials
    servers: ServersIdentity


def decrypt(backup: LocalBackup, key_file: Path) -> RecoveredKeys | None:
    """Return the credentials of a backup; None if it has none.

    Raises:
        Refused: the file lacks its recovery key.
    """
    encrypted = backup.contents.header.credentials
    if not encrypted:
        return None
    private_key = credentials.find_private_key(encrypted, key_file)
    decrypted = credentials.decrypt(encrypted, private_key, Credentials)
    servers = credentials.decrypt(decrypted.servers, private_key, ServersIdentity)
    return RecoveredKeys(private_key, decrypted, servers)


class Recovery:
    """The recovery of one backup onto servers that flowctl installs. Each step can be repeated."""

    def __init__(
        self,
        settings: Settings,
        backup: LocalBackup,
        keys: RecoveredKeys | None,
        servers: ServersHosts,
        named: Sequence[HostAddress],
        report: Callable[[str, str], None],
        *,
        key: str = "",
    ) -> None:
        """Look at all hosts; nothing is changed. `key` is an SSH key for all of them.

        Raises:
            FlowError: the servers cannot be installed, or the former ones still run.
        """
        self._settings = settings
        self._backup = backup
        self._keys = keys
        self._servers = servers
        self._report = report

        assert backup.contents.header.at is not None
        self._at = backup.contents.header.began_at or backup.contents.header.at

        former_names = keys.servers.url_names if keys else ()
        self._hosts = RecoveredHosts(settings, backup, servers, named, former_names, key)
        targets = self._hosts.with_fate(HostFate.SURVIVES, HostFate.INSTALLED)

        self._installation = Installation(targets, RequestedOptions(), report)
        self._installation.survey(needs_root=True)
        self._installation.request(self._hosts.options())

        # Members that have begun to recover with other partners must begin again.
        self._mark = self._at.isoformat() + (f" on {servers.name}" if servers.is_replicated else "")
        assume = partial(
            recovery.facts_for_recovery, backup=self._mark, names=self._hosts.former_names
        )
        self._plans = servers.plan(
            [host.host for host in self._installation.surveyed.values()], assume
        )
        self._names = url_names(self._plans)

        self._check_former_servers()
        survivors = {
            host.name: surveyed
            for host in self._hosts.with_fate(HostFate.SURVIVES)
            if (surveyed := self._installation.surveyed.get(host.name))
        }
        self._later_work = surviving_logs.read(survivors, self._at, report)

        self._backups = BackupSetup(
            settings,
            self._installation,
            report,
            requested=None,
            servers=servers,
            bucket_credentials=keys.credentials.bucket_credentials if keys else "",
        )
        self._builder = threading.Thread(target=self._installation.build, daemon=True)

    @property
    def outcomes(self) -> list[HostOutcome]:
        """The outcome on each host that the cluster has had."""
        silent = Refused("it did not answer")
        missing = [
            HostOutcome(host.name, "failed", message=silent.message, error=silent)
            for host in self._hosts.with_fate(HostFate.MISSING)
        ]
        forgotten = [
            HostOutcome(host.name, "forgotten")
            for host in self._hosts.with_fate(HostFate.FORGOTTEN)
        ]
        return [*self._installation.outcomes, *missing, *forgotten]

    def plan(self) -> Iterator[tuple[str, str]]:
        """Yield each change with the name of its host."""
        for carrier in self._servers.hosts:
            for line in self._describe_servers(carrier):
                yield carrier.name, line

        contents = self._backup.contents
        networks = first_of(contents.networks) or "no network"
        calls = plural(contents.rows.get("call", 0), "call")
        yield self._servers.name, f"restore {self._backup.origin}: {networks}, {calls}"

        for host in self._hosts.with_fate(HostFate.SURVIVES):
            yield host.name, "end its workers with their running calls, and use the new servers"
        for host in self._hosts.with_fate(HostFate.INSTALLED):
            surveyed = self._installation.surveyed.get(host.name)
            if surveyed and surveyed.config:
                yield host.name, f"leave the database on {first_of(surveyed.config.databases)}"
        yield from self._installation.plan("", "")
        for host in self._hosts.with_fate(HostFate.FORGOTTEN):
            yield host.name, "forget this host, with its logs"

        yield from self._backups.plan(self._former_backups, list(self._installation.surveyed))

    def warnings(self) -> Iterator[tuple[str, str]]:
        """Yield what is lost, and what is left to do, each with the name of its host."""
        messages = backups.message_count(self._backup.contents.rows)
        for line in recovery.describe_loss(self._at, SystemClock().now(), messages):
            yield _BACKUP, line
        yield from later_work.describe(self._later_work, self._backup.contents.networks)

        for host in self._hosts.with_fate(HostFate.MISSING):
            yield host.name, "warning: it does not answer, and stays in the list of hosts"
            yield (
                host.name,
                f"try: reboot it when it is back, then: flowctl host install {host.name}",
            )

        if self._keys and self._keys.credentials.lacks_logins:
            yield _BACKUP, "warning: it lacks the passwords of accounts"
            yield _BACKUP, "try: for each account: flowctl user passwd NAME; or use an earlier one"
        if not self._keys:
            yield HERE, "warning: all senders and accounts need new URLs"
        else:
            for line in self._describe_former_urls(self._keys):
                yield HERE, line

        yield from self._backups.warnings(self._former_backups, list(self._installation.surveyed))

    def install_servers(self) -> str:
        """Install the servers while the hosts build their release; return their context."""
        self._builder.start()
        servers = self._servers.install(self._plans, self._secrets())
        self._store_keys()
        for url in (servers.state, servers.broker):
            # Passwords that have replaced those of the backup must not do that again.
            passwords.forget(self._settings.paths.passwords, url)
        return server_context.store(self._settings, self._names, servers, self._hosts.former_names)

    def restore(self, control: Control) -> None:
        """Fill the new servers, once no daemon of the lost ones runs."""
        self._builder.join()
        self._installation.halt()
        self._report(self._servers.name, f"restoring {self._backup.origin}")
        with self._backup.file.open("rb") as stream:
            backups.restore_into_new_servers(control, stream, self._backup.origin)
        failpoints.reach("hosts.restored")

    def install_hosts(self, control: Control, ended: Callable[[str], None]) -> None:
        """Let accounts and hosts use the restored cluster; `ended` is called with each host."""
        if self._keys:
            logins.restore(control, self._keys.credentials.logins)
        for host in self._hosts.with_fate(HostFate.FORGOTTEN):
            dead_hosts.forget(control, host, partial(self._report, host.name))
        control.store.fleet.mark_agents(self._hosts.replaced_agents(), AgentStatus.LOST, term=None)
        self._installation.run(control, ended)
        host_accounts.allow_monitoring(control)
        result = f"the backup of {self._at:%Y-%m-%d %H:%M:%S} UTC was restored"
        objects = tuple(f"host/{host.name}" for host in self._servers.hosts)
        change_log.note(control, "update", "flowctl host recover", objects, result)
        self._servers.end_recovery()
        self._backups.run(control, self._former_backups)
        for warning in missing_credentials.warnings(control):
            self._report(HERE, f"warning: {warning}")

    @property
    def _former_backups(self) -> BackupRecord | None:
        """How the lost cluster made backups; a recovery key that is lost must not be used again."""
        record = self._backup.automatic
        return replace(record, key_id="") if record and not self._keys else record

    def _describe_servers(self, host: ServersHost) -> Iterator[str]:
        plan = self._plans[host.name]
        if host.facts.is_begun and host.facts.recovering != self._mark:
            yield f"stop Postgres and RabbitMQ, and move their data to {REPLACED}"
            if host.facts.member or plan.members:
                yield "drop the settings that you have added to Postgres"
        if plan.is_new:
            whose = (
                "the passwords and the authority of the backup" if self._keys else "new passwords"
            )
            yield f"install {plan.programs} as {plan.name}, with {whose}"
            yield from plan.open_ports()

    def _describe_former_urls(self, keys: RecoveredKeys) -> Iterator[str]:
        of_hosts = {
            host_accounts.name_of(NAME, host.agent_name, role)
            for host in self._backup.hosts
            for role in host_accounts.ROLES.values()
        }
        accounts = sorted({login.name for login in keys.credentials.logins} - of_hosts)
        addresses = self._servers.hosts[0].facts.addresses or self._names
        return former_urls.describe(
            keys.servers.present_names, self._names, address=addresses[0], accounts=accounts
        )

    def _check_former_servers(self) -> None:
        """Refuse to make a second cluster, which would run the same calls and schedules."""
        record = self._backup.automatic
        command = recovery.stop_servers(is_member=bool(record and "," in record.servers))
        for name in self._hosts.former_names:
            if self._servers.has_other_database(name):
                raise Refused(
                    f"the database on {name} still answers; two clusters would run the same calls",
                    remedy=f"to move its servers, first run there: {command}",
                )

    def _secrets(self) -> ServersSecrets:
        if self._keys is None:
            return setup.new_secrets()
        return ServersSecrets(
            state_password=self._keys.credentials.state_password,
            broker_password=self._keys.credentials.broker_password,
            authority=self._keys.servers.authority,
        )

    def _store_keys(self) -> None:
        """Give this machine the keys for the hosts, and for the next backups."""
        if self._keys is None:
            return
        files = {
            self._settings.secret_keys: self._keys.credentials.secret_keys,
            credentials.key_file(self._settings): (self._keys.private_key,),
        }
        for file, keys in files.items():
            for key in set(keys) - set(secret_keys.read(file).values()):
                secret_keys.add(file, key)
