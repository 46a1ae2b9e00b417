"""Finds out which hosts of a lost cluster are left, and what the recovered one needs of them."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.base.config.settings import Settings
from flowctl.errors import FlowError
from flowctl.features.hosts.rules.host_install import RequestedOptions
from flowctl.features.hosts.rules.recovery import HostFate
from flowctl.features.hosts.rules.servers import names as server_names
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups.backup_sources import LocalBackup
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.servers.servers_host import ServersHost
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.rules import recovery
lazy from flowctl.features.hosts.services import addresses, host_install, host_survey


class RecoveredHosts:
    """The hosts in the backup, those that this user knows, and those of the command."""

    def __init__(
        self,
        settings: Settings,
        backup: LocalBackup,
        servers: ServersHosts,
        named: Sequence[HostAddress],
        former_names: Sequence[str],
        key: str,
    ) -> None:
        """Look at all hosts; `former_names` are those of the lost servers, if they are known."""
        self._backup = backup
        self._servers = servers
        self._named = {host.name for host in named}

        self._in_backup = {
            host.name: host for host in addresses.with_logins(settings, backup.hosts)
        }
        personal = addresses.personal_addresses(settings)
        self._hosts = {host.name: host for host in (*personal, *self._in_backup.values(), *named)}
        if key:
            self._hosts = {name: replace(host, key=key) for name, host in self._hosts.items()}

        self._surveyed: dict[str, SurveyedHost] = {}
        self._survey(list(self._hosts.values()))
        for host in servers.hosts:
            if not self._names_of(host):
                self._hosts[host.name] = host.address
                self._survey([host.address])

        self.former_names = list(former_names or self._databases_in_use())
        """The names that the URLs of the lost servers have had; the last is the newest."""
        self._fates = {name: self._fate(name) for name in sorted(self._hosts)}

    def with_fate(self, *fates: HostFate) -> list[HostAddress]:
        """Return the hosts that have one of these fates."""
        return [self._hosts[name] for name, fate in self._fates.items() if fate in fates]

    def replaced_agents(self) -> list[str]:
        """Return the agents in the backup whose names new hosts have."""
        hostnames = [
            self._surveyed[host.name].hostname
            for host in self.with_fate(HostFate.INSTALLED)
            if host.name in self._surveyed
        ]
        return [name for name in hostnames if name in self._backup.agents]

    def options(self) -> dict[str, RequestedOptions]:
        """Return the options that hosts take over from lost ones, and the missing schedulers."""
        fresh = [host.name for host in self.with_fate(HostFate.INSTALLED)]
        options = {name: self._inherited(name) for name in fresh}
        configs = {
            host.name: self._surveyed[host.name].config
            for host in self.with_fate(HostFate.SURVIVES)
        }
        without = [name for name, config in configs.items() if not (config and config.scheduler)]
        members = self._servers.members_among(self._surveyed)
        present = len(configs) - len(without)
        for name in plans.choose_schedulers([*fresh, *without], present, members):
            options[name] = replace(options.get(name, RequestedOptions()), scheduler=True)
        return options

    def _survey(self, hosts: Sequence[HostAddress]) -> None:
        def look(host: HostAddress) -> HostOutcome:
            with suppress(FlowError):  # the plan names the hosts that do not answer
                self._surveyed[host.name] = host_survey.survey(host, lambda _line: None)
            return HostOutcome(host.name, "done")

        host_install.on_each(hosts, look, lambda _name, _line: None)

    def _names_of(self, host: ServersHost) -> list[str]:
        return [
            name
            for name in self._hosts
            if name in self._surveyed
            and self._surveyed[name].hostname.lower() in host.facts.hostnames
        ]

    def _new_servers_hosts(self) -> list[str]:
        return [name for host in self._servers.hosts for name in self._names_of(host)[:1]]

    def _databases_in_use(self) -> Iterator[str]:
        configs = [
            self._surveyed[name].config for name in self._in_backup if name in self._surveyed
        ]
        return iter(
            dict.fromkeys(name for config in configs if config for name in config.databases)
        )

    def _fate(self, name: str) -> HostFate:
        databases = None
        if surveyed := self._surveyed.get(name):
            databases = surveyed.config.databases if surveyed.config else []

        new_names = [
            candidate
            for host in self._servers.hosts
            for candidate in server_names.candidates(host.facts, host.address.bare)
        ]

        return recovery.host_fate(
            databases=databases,
            names={*self.former_names, *new_names},
            is_in_backup=name in self._in_backup,
            is_requested=name in self._named or self._takes_over(name),
            had_servers=name in self._lost_with_servers(),
        )

    def _takes_over(self, name: str) -> bool:
        """Return whether a host gets the servers, and the agent that was beside the lost ones."""
        is_needed = name in self._in_backup or bool(self._lost_with_servers())
        return is_needed and name in self._new_servers_hosts()

    def _lost_with_servers(self) -> Collection[str]:
        automatic = self._backup.automatic
        names = {*self.former_names, *(automatic.servers.split(",") if automatic else ())}
        return [
            name
            for name, host in self._in_backup.items()
            if names & {name, host.bare.lower(), host.agent_name.lower()}
        ]

    def _inherited(self, name: str) -> RequestedOptions:
        predecessors = [name] if name in self._in_backup else []
        if name in self._new_servers_hosts():
            predecessors += self._lost_with_servers()
        for predecessor in predecessors:
            if agent := self._backup.agents.get(self._in_backup[predecessor].agent_name):
                return RequestedOptions(slots=agent.slots, labels=agent.labels)
        return RequestedOptions()
