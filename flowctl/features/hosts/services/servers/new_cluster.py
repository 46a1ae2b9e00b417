"""`flowctl host install --servers`: the servers, their local context, and then the hosts."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from flowctl import failpoints
from flowctl.config.settings import Settings
from flowctl.errors import Denied, FlowError, Refused
from flowctl.features.hosts.rules.host_install import SCHEDULERS
from flowctl.features.hosts.rules.servers.changes import ServersPlan
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.installation import Installation
from flowctl.features.hosts.services.servers import server_context, setup
from flowctl.features.hosts.services.ssh import Shell, reach
from flowctl.services.cluster import fleet
from flowctl.services.control import Control

_HERE = "here"
"""In place of the name of a host in the plan."""


def create_tables(control: Control) -> None:
    """Migrate an empty database; any other is left to `flowctl host upgrade`."""
    version, _ = control.store.schema()
    if version == 0:
        control.store.migrate()


class NewCluster:
    """Servers on one host, and the hosts that use them. Each step can be repeated."""

    def __init__(
        self,
        settings: Settings,
        host: HostAddress,
        installation: Installation,
        report: Callable[[str, str], None],
    ) -> None:
        """Look at all hosts; nothing is changed.

        Raises:
            FlowError: the servers cannot be installed, or none of the hosts.
        """
        if settings.readonly:
            raise Denied("flowctl is read-only", remedy="use a context that allows changes")
        self._settings = settings
        self._host = host
        self._installation = installation
        self._report = partial(report, host.name)
        self._builder = threading.Thread(target=installation.build, daemon=True)
        with self._connect() as shell:
            installation.survey(needs_root=True)
            self._plan = self._make_plan(shell)
        if not installation.surveyed:
            raise Refused("none of the hosts can be installed; nothing was changed")
        if self._plan.is_new:
            self._check_no_host_moves()
            installation.add_schedulers(())

    def plan(self) -> Iterator[tuple[str, str]]:
        """Yield each change with the name of its host."""
        for line in self._plan.changes:
            yield self._host.name, line
        known = server_context.find(self._settings, self._plan.name)
        for name, database in self._moving_hosts():
            yield name, f"leave the database on {database}"
        yield from self._installation.plan(*server_context.urls_of(self._settings, known))
        if not self._plan.is_new:
            for name in self._installation.scheduler_candidates():
                yield name, f"add a scheduler, if the cluster has fewer than {SCHEDULERS}"
        if known is None:
            name = server_context.free_name(self._settings, self._plan.name)
            yield _HERE, f"add the context {name}, and select it"
        elif known.name != self._settings.context:
            yield _HERE, f"select the context {known.name}"

    def install_servers(self) -> str:
        """Install the servers while the hosts build their release.

        Returns the name of their context.
        """
        self._installation.install_python()  # first, as apt cannot run twice on a host
        self._builder.start()
        with self._connect() as shell:
            servers = setup.install(shell, self._plan)
        failpoints.reach("hosts.servers")
        return server_context.store(self._settings, self._plan.name, servers)

    def install_hosts(self, control: Control, ended: Callable[[str], None]) -> None:
        """Let the hosts serve the cluster.

        `ended` is called with the name of each finished host.
        """
        self._builder.join()
        running = [
            scheduler.host for scheduler in fleet.schedulers(control) if scheduler.is_running
        ]
        self._installation.add_schedulers(running)
        self._installation.run(control, ended)

    @contextmanager
    def _connect(self) -> Iterator[Shell]:
        """Yield a shell of root on the host of the servers; errors name that host."""
        with reach(self._host.address, key=self._host.key, report=self._report) as shell:
            try:
                yield shell.as_root()
            except FlowError as error:
                error.message = f"servers on {self._host.name}: {error.message}"
                raise

    def _make_plan(self, shell: Shell) -> ServersPlan:
        others = [surveyed.host for surveyed in self._installation.surveyed.values()]
        with ExitStack() as stack:
            clients = {
                host.name: stack.enter_context(
                    reach(host.address, key=host.key, report=self._report)
                )
                for host in others
                if host.name != self._host.name
            }
            return setup.plan(shell, self._host.address, clients)

    def _moving_hosts(self) -> Iterator[tuple[str, str]]:
        """Yield the hosts that use a database elsewhere, each with the host of that."""
        names = {name.lower() for name in (self._plan.name, *self._plan.facts.url_names)}
        for name, surveyed in self._installation.surveyed.items():
            if surveyed.order and surveyed.order.database not in names:
                yield name, surveyed.order.database

    def _check_no_host_moves(self) -> None:
        """Refuse to take hosts from a working cluster into an empty one."""
        for name, database in self._moving_hosts():
            raise Refused(
                f"{name} belongs to the cluster with the database on {database}",
                remedy=f"omit --servers to keep that cluster, or first: flowctl host remove {name}",
            )
