"""Upgrades a cluster: its database, then the daemons of its hosts, then their workers.

1. On all hosts at once, the new version is installed beside the active one, and builds the
   environments of their apps; this changes nothing that runs.
2. The database is migrated, if all hosts are prepared.
3. One host after the other is switched and checked, and returns to its earlier version if the
   new one fails.
   Hosts with a scheduler are the last: the cluster needs one, and a migration may exclude the
   earlier version.
4. On one host after the other, daemons that lack an account get one, and the workers of earlier
   versions are replaced.

The first failure ends the upgrade, so at most one host is ever without a working agent. Each step
finds out what is left to do, so an interrupted upgrade can be repeated.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from flowctl import __version__
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import FlowError
from flowctl.features.hosts.rules.host_install import HostFacts
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_access import connect
from flowctl.features.hosts.services.host_install import HostOutcome, Report, WheelSet
from flowctl.features.hosts.services.ssh import Shell
from flowctl.features.hosts.services.worker_replacement import replace_workers
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.releases import is_older
from flowctl.model.states import GONE, STARTED, AgentStatus, Desired
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import (
    account_change,
    addresses,
    host_install,
    installed_schema,
)
lazy from flowctl.services import waiting
lazy from flowctl.state import schema

_HEALTHY = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING})
_DATABASE = "database"
_CLUSTER = "cluster"
"""These two replace the name of a host in reports."""
_FIRST_WITH_SANDBOXES = "0.10.0"
_ROTATION = (
    "until now, tasks could read passwords, keys and secrets; after the last host, replace them:",
    "try: flowctl host passwd --disconnect --out ~/new.env",
    "try: flowctl secret new-key && flowctl host install @all && flowctl secret reencrypt",
    "try: flowctl secret ls, and with a new value for each: flowctl secret set APP/NAME",
)
_OTHER_WORKERS = """
import sys
from flowctl.base.daemons.workers import running_workers
print([worker.pid for worker in running_workers() if sys.argv[1] not in worker.python.split("/")])
"""


@dataclass(frozen=True)
class PreparedHost:
    """A host with the new version installed, which still runs the old one."""

    host: HostAddress
    facts: HostFacts
    release: str
    """The new release."""
    has_scheduler: bool
    obstacle: str
    """Why the host cannot return to the old version; empty if it can."""


class Upgrade:
    """The upgrade of some hosts to this version."""

    def __init__(
        self, control: Control, sent: WheelSet, report: Callable[[str, str], None]
    ) -> None:
        self._control = control
        self._sent = sent
        self._report = report
        self._prepared: dict[str, PreparedHost] = {}
        self._outcomes: dict[str, HostOutcome] = {}
        self._failed = ""
        """The host whose failure has ended the upgrade."""

    def run(
        self,
        hosts: Sequence[HostAddress],
        ended: Callable[[str], None],
        begin: Callable[[], None] = lambda: None,
    ) -> list[HostOutcome]:
        """Upgrade the hosts; `ended` is called with the name of each host that is finished.

        `begin` is called before the first change, unless the preparation ends the upgrade.
        """
        present, required = self._control.store.schema()
        if present < required:
            self._control.store.check_migratable()

        self._prepare_all(hosts, present, required)
        for name in self._outcomes.keys() - self._prepared.keys():
            ended(name)

        if not self._failed:
            begin()
        if present < required:
            self._migrate()

        ready = [self._prepared[host.name] for host in hosts if host.name in self._prepared]
        ready.sort(key=lambda prepared_host: prepared_host.has_scheduler)
        for prepared_host in ready:
            self._record(self._switch(prepared_host))

        for prepared_host in ready:
            self._record(self._replace_workers(prepared_host))
            ended(prepared_host.host.name)

        self._report_remaining()
        self._report_rotation()
        return [self._outcomes[host.name] for host in hosts]

    def _record(self, outcome: HostOutcome) -> None:
        self._outcomes[outcome.host] = outcome
        if outcome.error and not self._failed:
            self._failed = outcome.host

    def _prepare_all(self, hosts: Sequence[HostAddress], present: int, required: int) -> None:
        """Prepare the hosts for an upgrade between these schemas."""
        prepared = host_install.on_each(
            hosts, lambda host: self._prepare(host, max(present, required)), self._report
        )
        self._outcomes = {outcome.host: outcome for outcome in prepared}

        # Before the migration, which cannot be undone, a host can still be repaired.
        if present < required:
            for outcome in prepared:
                self._record(outcome)

        # This version cannot read an older database, whose daemons had to be stopped anyway.
        if present >= schema.previous_version():
            self._check_apps()

    def _check_apps(self) -> None:
        """Build the environments of the apps on all hosts; any failure ends the upgrade."""

        def check(host: HostAddress) -> HostOutcome:
            prepared = self._prepared[host.name]
            with connect(host, self._reporter(host)) as shell:
                host_install.check_apps(shell, prepared.facts, prepared.release)
            return self._outcomes[host.name]

        hosts = [prepared.host for prepared in self._prepared.values()]
        for outcome in host_install.on_each(hosts, check, self._report):
            self._record(outcome)

    def _migrate(self) -> None:
        if self._failed:
            self._report(_DATABASE, f"not migrated: repair {self._failed}, or name the other hosts")
        else:
            self._report(_DATABASE, "migrating")
            self._report(_DATABASE, f"migrated: {', '.join(self._control.store.migrate())}")
            addresses.known_addresses(self._control)  # shares the list of an earlier release

    def _replace_workers(self, prepared: PreparedHost) -> HostOutcome:
        """Add missing accounts, and replace workers of other releases, unless a host has failed."""
        host = prepared.host
        outcome = self._outcomes[prepared.host.name]
        if self._failed:
            if outcome.done != "upgraded":
                return outcome
            return replace(outcome, message=f"workers not replaced, because {self._failed} failed")

        try:
            with connect(host, self._reporter(host)) as shell:
                pids = other_workers(shell, prepared.facts.path, prepared.release)
            # A new account of the agent replaces all its workers, so none is replaced twice.
            is_changed = account_change.complete(self._control, host, self._reporter(host))
            count = replace_workers(self._control, outcome.agent, self._reporter(host), pids=pids)
        except FlowError as error:
            failure = host_install.failure(host, error, self._report)
            return replace(outcome, done=failure.done, message=failure.message, error=error)

        if is_changed:
            return replace(outcome, done="upgraded", message="its daemons got accounts")
        if not count:
            return outcome
        return replace(outcome, done="upgraded", message=f"{plural(count, 'worker')} replaced")

    def _report_remaining(self) -> None:
        if any(outcome.error for outcome in self._outcomes.values()):
            self._report(
                _CLUSTER, "the upgrade is not complete: repair, then run this command again"
            )
            return

        agents = [
            agent for agent in self._control.store.fleet.agents() if agent.version != __version__
        ]
        if running := [agent.name for agent in agents if agent.status not in GONE]:
            self._report(_CLUSTER, f"agents that still run another release: {first_of(running)}")

        if gone := [agent.name for agent in agents if agent.status in GONE]:
            self._report(_CLUSTER, f"agents of another release that may return: {first_of(gone)}")
            self._report(_CLUSTER, f"try: upgrade them, or flowctl agent rm {gone[0]}")

    def _report_rotation(self) -> None:
        """Name the commands that replace what tasks without sandboxes could read."""
        earlier = (
            prepared.facts.release.partition("-")[0]
            for name, prepared in self._prepared.items()
            if self._outcomes[name].done == "upgraded"
        )
        if any(is_older(version, _FIRST_WITH_SANDBOXES) for version in earlier):
            for line in _ROTATION:
                self._report(_CLUSTER, line)

    def _prepare(self, host: HostAddress, version: int) -> HostOutcome:
        with connect(host, self._reporter(host)) as shell:
            facts = host_install.examine(shell, host)
            host_install.check_same(self._control, shell, host, facts)
            has_scheduler = bool(facts.config and facts.config.scheduler)
            obstacle = self._find_obstacle(shell, host, facts, version)
            release = host_install.prepare(shell, facts, self._sent)
        self._prepared[host.name] = PreparedHost(host, facts, release, has_scheduler, obstacle)
        return HostOutcome(host.name, "prepared", release=release)

    def _find_obstacle(
        self, shell: Shell, host: HostAddress, facts: HostFacts, version: int
    ) -> str:
        folder = f"{facts.path}/{facts.release}"
        obstacle = installed_schema.start_obstacle(shell, folder, version)
        if obstacle:
            self._report(
                host.name,
                f"warning: {facts.release} cannot start again, so the host cannot return to it: "
                f"{obstacle}",
            )
        return obstacle

    def _reporter(self, host: HostAddress) -> Report:
        return lambda line: self._report(host.name, line)

    def _switch(self, prepared: PreparedHost) -> HostOutcome:
        """Let a host run the new version, unless an earlier host failed."""
        host = prepared.host
        facts = prepared.facts
        if (outcome := self._outcomes[host.name]).error:
            return replace(outcome, release=facts.release)
        if self._failed:
            message = f"not upgraded, because {self._failed} failed"
            return HostOutcome(host.name, "skipped", release=facts.release, message=message)
        before = served_deployments(self._control, facts.hostname)
        try:
            return self._activate(prepared, prepared.release, before)
        except FlowError as error:
            outcome = host_install.failure(host, error, self._report)
            if prepared.release == facts.release:
                return outcome  # it ran this version before, so there is no earlier one
        return self._return(prepared, outcome)

    def _return(self, prepared: PreparedHost, outcome: HostOutcome) -> HostOutcome:
        """Let a host run its earlier version again after the new one failed."""
        host = prepared.host
        earlier = prepared.facts.release
        if prepared.obstacle:
            message = f"{outcome.message}; cannot return to {earlier}: {prepared.obstacle}"
            return replace(outcome, message=message)
        self._report(host.name, f"returning to {earlier}")
        try:
            with connect(host, self._reporter(host)) as shell:
                host_install.prepare_return(shell, prepared.facts, prepared.release)
            back = self._activate(prepared, earlier, frozenset())
        except FlowError as error:
            host_install.failure(host, error, self._report)
            message = f"{outcome.message}; returning to {earlier} failed: {error.message}"
            return replace(outcome, message=message)

        message = f"returned to the earlier version: {outcome.message}"
        try:
            with connect(host, self._reporter(host)) as shell:
                host_install.finish_return(shell, prepared.facts, prepared.release)
        except FlowError as error:
            message += f"; the HTTP API does not run: {error.message}"
        return replace(back, done="failed", message=message, error=outcome.error)

    def _activate(
        self, prepared: PreparedHost, release: str, before: frozenset[str]
    ) -> HostOutcome:
        host = prepared.host
        with connect(host, self._reporter(host)) as shell:
            began, agent = host_install.activate(self._control, shell, prepared.facts, release)
            if began.is_restarted:
                agent = await_health(self._control, agent, before)
            if prepared.has_scheduler:
                host_install.check_scheduler(shell, f"{prepared.facts.path}/{release}")
        addresses.note_upgraded(self._control, host, agent.name, scheduler=prepared.has_scheduler)
        return host_install.outcome(
            host, "upgraded" if began.is_restarted else "unchanged", began, agent
        )


def other_workers(shell: Shell, path: str, release: str) -> list[int]:
    """Return the pids of the workers on a host that do not run this release of its installation."""
    command = [f"{path}/{release}/bin/python", "-P", "-c", _OTHER_WORKERS, release]
    return plans.answer(shell.run(command), list[int])


def served_deployments(control: Control, agent: str) -> frozenset[str]:
    """Return the names of the deployments that an agent serves."""
    deployments = control.store.fleet.deployments(agent=agent)
    return frozenset(deployment.name for deployment in deployments if deployment.status in STARTED)


def await_health(control: Control, agent: Agent, before: frozenset[str]) -> Agent:
    """Wait until a restarted agent sends heartbeats and serves the same deployments as before.

    Raises:
        TimedOut: it does not.
    """

    def look() -> waiting.ConditionState:
        now = control.store.fleet.agent(agent.name)
        idle = [
            deployment.name
            for deployment in control.store.fleet.deployments(agent=agent.name)
            if deployment.name in before
            and deployment.status not in STARTED
            and deployment.requested_status is Desired.RUNNING
        ]

        if now.pid != agent.pid:
            sentence = f"agent {agent.name} ended and was started again"
        elif now.status not in _HEALTHY or now.heartbeat_at <= agent.heartbeat_at:
            sentence = f"agent {agent.name} sends no heartbeats"
        else:
            sentence = f"agent {agent.name} does not serve {first_of(idle)}" if idle else ""

        return waiting.ConditionState(not sentence, sentence, remedy="flowctl logs agentd")

    waiting.until(look, control.clock, timeout=host_install.START_TIMEOUT, longest=0.5)
    return control.store.fleet.agent(agent.name)
