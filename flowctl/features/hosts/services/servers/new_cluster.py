"""`flowctl host install --servers`: the servers, their local context, and then the hosts."""

import threading
from collections.abc import Callable, Iterator

from flowctl.base import failpoints
from flowctl.base.config.settings import Settings
from flowctl.errors import Denied, Refused
from flowctl.features.hosts.rules.host_install import SCHEDULERS
from flowctl.features.hosts.rules.recovery import stop_servers
from flowctl.features.hosts.rules.servers import members, system_upgrade
from flowctl.features.hosts.services.installation import HERE, Installation
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts, url_names
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import host_accounts
lazy from flowctl.features.hosts.services.servers import server_context
lazy from flowctl.services.cluster import fleet


def create_tables(control: Control) -> None:
    """Migrate an empty database; any other is left to `flowctl host upgrade`."""
    version, _ = control.store.schema()
    if version == 0:
        control.store.migrate()


class NewCluster:
    """Servers on one host or on three, and the hosts that use them. Each step can be repeated."""

    def __init__(
        self,
        settings: Settings,
        servers: ServersHosts,
        installation: Installation,
        *,
        replaces_authority: bool = False,
    ) -> None:
        """Look at all hosts; nothing is changed.

        Raises:
            FlowError: the servers cannot be installed, or none of the hosts.
        """
        if settings.readonly:
            raise Denied("flowctl is read-only", remedy="use a context that allows changes")
        if any(host.facts.recovering for host in servers.hosts):
            raise Refused(
                f"a recovery on {servers.name} is incomplete",
                remedy=f"repeat it: flowctl host recover --servers {servers.name}",
            )

        self._settings = settings
        self._servers = servers
        self._installation = installation
        self._builder = threading.Thread(target=installation.build, daemon=True)

        installation.survey(needs_root=True)
        self._plans = servers.plan(surveyed.host for surveyed in installation.surveyed.values())
        self._names = url_names(self._plans)
        if not installation.surveyed:
            raise Refused("none of the hosts can be installed; nothing was changed")

        self._members = servers.members_among(installation.surveyed)
        if self.is_new:
            self._check_no_host_moves()
            installation.add_schedulers((), self._members)
        self._check_replaced_members()

        if replaces_authority and any(host.facts.is_begun for host in servers.hosts):
            self._check_all_members_run()
            self._plans = {name: plan.with_new_authority() for name, plan in self._plans.items()}

    def plan(self) -> Iterator[tuple[str, str]]:
        """Yield each change with the name of its host."""
        for name, plan in self._plans.items():
            for line in plan.changes:
                yield name, line

        known = server_context.find(self._settings, self._names)
        urls = server_context.urls_of(self._settings, known, self._names)
        yield from self._installation.plan(*urls)
        if not self.is_new:
            for name in self._installation.scheduler_candidates():
                condition = f", if the cluster has fewer than {SCHEDULERS}"
                yield name, f"add a scheduler{'' if name in self._members else condition}"

        if known is None:
            name = server_context.free_name(self._settings, self._names[0])
            yield HERE, f"add the context {name}, and select it"
        elif known.name != self._settings.context:
            yield HERE, f"select the context {known.name}"

    def warnings(self) -> list[tuple[str, str]]:
        """Return each warning about the servers, with the name of its host."""
        first = self._servers.hosts[0]
        warnings = [(first.name, line) for line in system_upgrade.plan_warnings(first.facts)]
        if self._servers.is_replicated:
            warnings += [(first.name, line) for line in members.system_warnings(first.facts)]
        for name, plan in self._plans.items():
            warnings += [(name, line) for line in members.replacement_warnings(plan)]
        return warnings

    @property
    def is_new(self) -> bool:
        """Whether the servers have never been ready for use, so that the cluster is empty."""
        return all(plan.is_new for plan in self._plans.values())

    def find_context(self) -> str:
        """Return the name of the context that this user has for the servers; empty if none."""
        known = server_context.find(self._settings, self._names)
        return known.name if known else ""

    def install_servers(self) -> str:
        """Install the servers while the hosts build their release.

        Returns the name of their context.
        """
        self._builder.start()
        servers = self._servers.install(self._plans)
        failpoints.reach("hosts.servers")
        return server_context.store(self._settings, self._names, servers)

    def install_hosts(self, control: Control, ended: Callable[[str], None]) -> None:
        """Let the hosts serve the cluster.

        `ended` is called with the name of each finished host.
        """
        self._builder.join()
        running = [
            scheduler.host for scheduler in fleet.schedulers(control) if scheduler.is_running
        ]
        self._installation.add_schedulers(running, self._members)
        self._installation.run(control, ended)
        host_accounts.allow_monitoring(control)

    def _moving_hosts(self) -> Iterator[tuple[str, str]]:
        """Yield the hosts that use a database elsewhere, each with the host of that."""
        earlier = [name for plan in self._plans.values() for name in plan.facts.url_names]
        names = {name.lower() for name in (*self._names, *earlier)}
        for name, surveyed in self._installation.surveyed.items():
            if not surveyed.config:
                continue
            for database in surveyed.config.databases:
                if database not in names:
                    yield name, database

    def _check_replaced_members(self) -> None:
        """Refuse to forget a member that works; it may have the primary."""
        for name in next(iter(self._plans.values())).leaving:
            if self._servers.has_other_database(name):
                raise Refused(
                    f"the member {name} is not among the --servers, but its Postgres still answers",
                    remedy=f"to replace it, first run there: {stop_servers(is_member=True)}",
                )

    def _check_all_members_run(self) -> None:
        """Refuse to restart a member while the majority depends on it."""
        for name, plan in self._plans.items():
            if plan.members and (plan.is_new or plan.stopped):
                raise Refused(
                    f"--new-authority needs all members, but the servers on {name} do not run",
                    remedy="first run this command without --new-authority",
                )

    def _check_no_host_moves(self) -> None:
        """Refuse to take hosts from a working cluster into an empty one."""
        for name, database in self._moving_hosts():
            if self._servers.has_other_database(database):
                raise Refused(
                    f"{name} belongs to the cluster with the database on {database}",
                    remedy="omit --servers to keep that cluster, "
                    f"or first: flowctl host remove {name}",
                )
