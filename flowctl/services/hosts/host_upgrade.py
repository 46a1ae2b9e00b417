"""Upgrades hosts one after the other, and returns a host to its earlier version if the new one fails.

First, on all hosts at once, the new version is installed beside the active one; this changes nothing that runs.
Then one host after the other is switched and checked.
The first failure ends the upgrade, so at most one host is ever without a working agent. Hosts with a
scheduler are the last: the cluster needs one, and a migration may exclude the earlier version.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from flowctl.errors import FlowError
from flowctl.model.cluster.fleet import Agent
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired
from flowctl.planning import host_install as plans
from flowctl.planning.host_install import HostConfig, HostFacts, RequestedOptions
from flowctl.services import waiting
from flowctl.services.control import Control
from flowctl.services.hosts import addresses, host_install, installed_schema
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.host_install import HostOutcome, Report, WheelSet
from flowctl.services.hosts.ssh import Shell, reach
from flowctl.text.formatting import first_of

_SERVING = frozenset({DeploymentStatus.RUNNING, DeploymentStatus.UPDATING, DeploymentStatus.PAUSED})
_HEALTHY = frozenset({AgentStatus.RUNNING, AgentStatus.DRAINING})


@dataclass(frozen=True)
class PreparedHost:
    """A host with the new version installed, which still runs the old one."""

    host: HostAddress
    found: HostFacts
    release: str
    """The new release."""
    order: HostConfig
    obstacle: str
    """Why the host cannot return to the old version; empty if it can."""


class Upgrade:
    """The upgrade of some hosts to this version."""

    def __init__(
        self, control: Control, sent: WheelSet, report: Callable[[str, str], None]
    ) -> None:
        self._control, self._sent, self._report = control, sent, report
        self._prepared: dict[str, PreparedHost] = {}

    def run(self, hosts: Sequence[HostAddress], ended: Callable[[str], None]) -> list[HostOutcome]:
        """Upgrade the hosts; `ended` is called with the name of each host that is finished."""
        schema, _ = self._control.store.schema()
        outcomes = host_install.on_each(
            hosts, lambda host: self._prepare(host, schema), self._report
        )
        failed = ""
        for index, host in sorted(enumerate(hosts), key=lambda item: self._has_scheduler(item[1])):
            if host.name in self._prepared:
                outcomes[index] = self._switch(self._prepared[host.name], failed)
                failed = failed or (host.name if outcomes[index].error else "")
            ended(host.name)
        return outcomes

    def _has_scheduler(self, host: HostAddress) -> bool:
        return host.name in self._prepared and self._prepared[host.name].order.scheduler

    def _prepare(self, host: HostAddress, schema: int) -> HostOutcome:
        with reach(host.address, key=host.key, report=self._reporter(host)) as shell:
            found = host_install.examine(shell, host)
            settings = self._control.settings
            host_install.check_same(settings, host, found)
            order = plans.merge_config(
                found.order, RequestedOptions(), state=settings.state, broker=settings.broker
            )
            obstacle = self._find_obstacle(shell, host, found, schema)
            release = host_install.prepare(shell, found, host, self._sent)
        self._prepared[host.name] = PreparedHost(host, found, release, order, obstacle)
        return HostOutcome(host.name, "prepared", release=release)

    def _find_obstacle(self, shell: Shell, host: HostAddress, found: HostFacts, schema: int) -> str:
        folder = f"{found.path}/{found.release}"
        obstacle = installed_schema.start_obstacle(shell, host.python, folder, schema)
        if obstacle:
            self._report(
                host.name,
                f"warning: {found.release} cannot start again, so the host cannot return to it: {obstacle}",
            )
        return obstacle

    def _reporter(self, host: HostAddress) -> Report:
        return lambda line: self._report(host.name, line)

    def _switch(self, prepared: PreparedHost, failed: str) -> HostOutcome:
        """Let a host run the new version, unless an earlier host failed."""
        host, found = prepared.host, prepared.found
        if failed:
            message = f"not upgraded, because {failed} failed"
            return HostOutcome(host.name, "skipped", release=found.release, message=message)
        before = served_deployments(self._control, found.hostname)
        try:
            return self._activate(prepared, prepared.release, before)
        except FlowError as error:
            outcome = host_install.failure(host, error, self._report)
            if prepared.release == found.release:
                return outcome  # it ran this version before, so there is no earlier one
        return self._return(prepared, outcome)

    def _return(self, prepared: PreparedHost, outcome: HostOutcome) -> HostOutcome:
        """Let a host run its earlier version again after the new one failed."""
        host, earlier = prepared.host, prepared.found.release
        if prepared.obstacle:
            message = f"{outcome.message}; cannot return to {earlier}: {prepared.obstacle}"
            return replace(outcome, message=message)
        self._report(host.name, f"returning to {earlier}")
        try:
            back = self._activate(prepared, earlier, frozenset())
        except FlowError as error:
            host_install.failure(host, error, self._report)
            message = f"{outcome.message}; returning to {earlier} failed: {error.message}"
            return replace(outcome, message=message)
        message = f"returned to the earlier version: {outcome.message}"
        return replace(back, done="failed", message=message, error=outcome.error)

    def _activate(
        self, prepared: PreparedHost, release: str, before: frozenset[str]
    ) -> HostOutcome:
        host = prepared.host
        with reach(host.address, key=host.key, report=self._reporter(host)) as shell:
            began, agent = host_install.activate(
                self._control, shell, prepared.found, release, prepared.order
            )
            if began.is_restarted:
                agent = await_health(self._control, agent, before)
            if prepared.order.scheduler:
                host_install.check_scheduler(shell, f"{prepared.found.path}/{release}")
        addresses.note_upgraded(self._control, host, agent.name, scheduler=prepared.order.scheduler)
        return host_install.outcome(
            host, "upgraded" if began.is_restarted else "unchanged", began, agent
        )


def served_deployments(control: Control, agent: str) -> frozenset[str]:
    """Return the names of the deployments that an agent serves."""
    found = control.store.fleet.deployments(agent=agent)
    return frozenset(item.name for item in found if item.status in _SERVING)


def await_health(control: Control, agent: Agent, before: frozenset[str]) -> Agent:
    """Wait until a restarted agent sends heartbeats and serves the deployments that it served before.

    Raises:
        TimedOut: it does not.
    """

    def look() -> waiting.ConditionState:
        now = control.store.fleet.agent(agent.name)
        idle = [
            item.name
            for item in control.store.fleet.deployments(agent=agent.name)
            if item.name in before
            and item.status not in _SERVING
            and item.requested_status is Desired.RUNNING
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
