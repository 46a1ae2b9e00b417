"""What an upgrade changes besides the release: the settings of members, and the backups."""

from collections.abc import Callable, Iterator, Sequence

from flowctl.errors import FlowError
from flowctl.features.hosts.rules.automatic_backups import OFF, BackupLocation
from flowctl.features.hosts.rules.host_install import RequestedOptions
from flowctl.features.hosts.rules.servers import member_settings, members
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups.backup_setup import BackupSetup
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.installation import HERE, Installation
from flowctl.features.hosts.services.servers.servers_host import ServersHost
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import automatic_backups
lazy from flowctl.features.hosts.services import addresses, host_install
lazy from flowctl.features.hosts.services.backups import backup_setup
lazy from flowctl.features.hosts.services.servers import member_setup, server_context


def servers_of(control: Control) -> list[HostAddress]:
    """Return the hosts of the servers; none unless flowctl has installed them."""
    in_urls = server_context.installed_host(control.settings)
    if not in_urls:
        return []
    automatic = backup_setup.read_automatic(control)
    # The record has their names for `ssh`, which may be aliases.
    names = automatic.servers if automatic and automatic.servers else in_urls
    return addresses.resolve_addresses(control, names.split(","))


class ClusterUpdate:
    """The changes that accompany the upgrade of some hosts. Each step can be repeated."""

    def __init__(
        self, control: Control, hosts: Sequence[HostAddress], report: Callable[[str, str], None]
    ) -> None:
        """Look at the hosts; nothing is changed."""
        self._control = control
        self._report = report
        # The upgrade itself reports a host that does not answer.
        self._installation = Installation(hosts, RequestedOptions(), lambda _name, _line: None)
        self._installation.survey()
        self._automatic = backup_setup.read_automatic(control)
        self._listed = [host.name for host in addresses.known_addresses(control)]
        self._members: list[ServersHost] = []
        """Those with outdated settings."""
        self._backups: BackupSetup | None = None
        self._is_offer = False
        """Whether nobody has asked for the backups."""
        self._warnings: list[tuple[str, str]] = []

    def include_cluster(
        self, servers: Sequence[HostAddress], requested: BackupLocation | None, credentials: str
    ) -> None:
        """Also update the members, and set backups up if they are `requested` or there are none.

        `credentials` are those of a requested bucket.

        Raises:
            FlowError: backups are requested, and a host of the servers cannot be entered.
        """
        self._is_offer = requested is None
        has_backups = requested is not None or self._automatic is None

        carriers = None
        try:
            if len(servers) > 1 or (servers and has_backups and requested != OFF):
                carriers = ServersHosts(servers, self._report)
        except FlowError as error:
            if requested not in (None, OFF):
                raise
            has_backups = requested == OFF
            names = ",".join(host.name for host in servers)
            self._warnings += [
                (HERE, f"warning: the servers are not updated: {error.message}"),
                (HERE, f"try: flowctl host install @all --servers {names}"),
            ]

        if carriers:
            self._members = [host for host in carriers.hosts if host.facts.is_outdated_member]

        if has_backups:
            self._backups = BackupSetup(
                self._control.settings,
                self._installation,
                self._report,
                requested=requested,
                servers=carriers,
                bucket_credentials=credentials,
            )

    def plan(self) -> Iterator[tuple[str, str]]:
        """Yield each change with the name of its host."""
        yield from self._installation.python_changes()
        for member in self._members:
            yield member.name, member_settings.CHANGE
        for name, surveyed in self._installation.surveyed.items():
            time = surveyed.facts.backup_time
            yield from ((name, line) for line in automatic_backups.describe_time(time))
        if self._backups:
            yield from self._backups.plan(self._automatic, self._listed)

    def warnings(self) -> Iterator[tuple[str, str]]:
        """Yield each warning with the name of its host."""
        yield from self._warnings
        for member in self._members[:1]:
            yield from ((member.name, line) for line in members.system_warnings(member.facts))
        hostnames = {name for member in self._members for name in member.facts.hostnames}
        for name, host in self._installation.surveyed.items():
            if host.hostname.lower() in hostnames and host.config and not host.config.scheduler:
                yield name, "warning: without a scheduler, it cannot report the loss of the others"
                yield name, f"try: flowctl host install {name} --scheduler"
        if self._backups:
            yield from self._backups.warnings(self._automatic, self._listed)
            if self._is_offer and self._backups.plan(self._automatic, self._listed):
                yield HERE, "to upgrade without automatic backups, add --backups none"
        elif self._automatic is None:
            yield from backup_setup.missing_warnings(self._control.settings)

    def update_members(self) -> None:
        """Give one member after the other its settings.

        Raises:
            Refused: a step failed; another run continues there.
        """
        for member in self._members:
            member_setup.update_settings(member, member.facts.member, member.facts.members)

    def set_up_backups(self, outcomes: list[HostOutcome]) -> list[HostOutcome]:
        """Set the backups up if all hosts are upgraded; return their outcomes, with a failure."""
        if self._backups is None or any(outcome.error for outcome in outcomes):
            return outcomes
        self._backups.run(self._control)
        failed = {
            outcome.host: host_install.failure(surveyed.host, outcome.error, self._report)
            for outcome in self._installation.outcomes
            if outcome.error and (surveyed := self._installation.surveyed.get(outcome.host))
        }
        return [failed.get(outcome.host, outcome) for outcome in outcomes]
