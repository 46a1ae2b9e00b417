"""`flowctl host install` on several hosts, in a sequence that cannot cut the cluster off.

1. All hosts are surveyed; the user sees the plan.
2. They get Python, the release and their accounts, build the environments of their apps, and try
   the URLs. Nothing that runs is affected.
3. New hosts start, and options change, on all hosts at once.
4. Hosts whose workers must be replaced follow one after the other, those with a scheduler last.
   None does if one of them cannot use the new URLs or run an app, and the first failure leaves the
   remaining ones as they are.

Every step can be repeated.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from msgspec import structs

from flowctl.errors import FlowError, Refused
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts, RequestedOptions
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_change import HostChange
from flowctl.features.hosts.services.host_install import HostOutcome, Report, WheelSet
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.ssh import LONG, Shell
from flowctl.model.cluster.hosts import OWNER, SCHEDULER
from flowctl.model.states import GONE
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import (
    account_change,
    addresses,
    host_access,
    host_change,
    host_install,
    host_keys,
    host_records,
    host_survey,
)
lazy from flowctl.services.cluster import fleet

HERE = "here"
"""In place of the name of a host in plans and reports."""
_NO_KEY = (
    "warning: the newest key for secrets is not copied, because this machine lacks it: "
    "see docs/guides/secrets.md"
)


class Installation:
    """The installation of this version on some hosts; a failure on one does not stop the others."""

    def __init__(
        self,
        hosts: Sequence[HostAddress],
        requested: RequestedOptions,
        report: Callable[[str, str], None],
        *,
        api: Collection[str] = (),
    ) -> None:
        """`api` contains the names of the hosts that get the HTTP API."""
        self._hosts = hosts
        self._requested = requested
        self._report = report
        self._api = api

        self._wheels = WheelSet()
        self._new_schedulers: Collection[str] = ()
        self._options: Mapping[str, RequestedOptions] = {}
        self._halted: set[str] = set()
        self._changes: dict[str, HostChange] = {}
        self._outcomes: dict[str, HostOutcome] = {}
        """Of the hosts that are finished or have failed."""
        self._obstacle = ""
        """The host because of which no workers are replaced any more."""

        self.surveyed: dict[str, SurveyedHost] = {}
        """The hosts that can be installed, by name."""

    @property
    def outcomes(self) -> list[HostOutcome]:
        """The outcomes so far, in the order of the hosts."""
        names = dict.fromkeys([*(host.name for host in self._hosts), *self._outcomes])
        return [self._outcomes[name] for name in names if name in self._outcomes]

    def survey(self, *, needs_root: bool = False) -> None:
        """Look at all hosts; with `needs_root`, a new one whose sudo fails is refused."""
        by_name: dict[str, SurveyedHost] = {}

        def look(host: HostAddress, report: Report) -> None:
            surveyed = host_survey.survey(host, report)
            plans.check_python(surveyed.facts, self._requested.python)
            if host.name in self._api:
                host_survey.check_services(surveyed, "--api")
            if needs_root and surveyed.denial:
                host_survey.check_services(surveyed, "--servers")
            by_name[host.name] = surveyed

        self._on_each(self._hosts, look)
        for host in self._hosts:
            if host.name in by_name:
                self._admit(by_name[host.name])

    def _admit(self, surveyed: SurveyedHost) -> None:
        """Accept a host, unless another one has its name: they would be taken for one agent."""
        for name, other in self.surveyed.items():
            if other.hostname == surveyed.hostname:
                error = Refused(
                    f'it has the same host name as {name}: "{surveyed.hostname}"',
                    remedy="give it a unique one: hostnamectl set-hostname NAME",
                )
                self.fail(surveyed.host, error)
                return
        self.surveyed[surveyed.host.name] = surveyed

    def request(self, options: Mapping[str, RequestedOptions]) -> None:
        """Give single hosts, by name, other options than the rest."""
        self._options = options

    def add_schedulers(self, others: Collection[str], members: Collection[str] = ()) -> None:
        """Give new hosts the schedulers that the cluster lacks; `others` are agents with one.

        `members` are the hosts that have replicated servers.
        """
        hosts = self.surveyed.values()
        elsewhere = set(others) - {host.hostname for host in hosts}
        present = len(elsewhere) + sum(1 for host in hosts if host.config and host.config.scheduler)
        self._new_schedulers = plans.choose_schedulers(
            self.scheduler_candidates(), present, members
        )

    def scheduler_candidates(self) -> list[str]:
        """Return the names of the new hosts, unless the user has decided on their schedulers."""
        if self._requested.scheduler is not None:
            return []
        return [host.name for host in self._pending() if self.surveyed[host.name].config is None]

    def plan(self, state: str, broker: str) -> Iterator[tuple[str, str]]:
        """Yield each change with the name of its host; URLs that are not known yet are empty."""
        for name, surveyed in self.surveyed.items():
            config = self._config(surveyed, state, broker)
            for line in host_survey.describe(surveyed, config, self._wheels.own.name):
                yield name, line
            if name in self._api:
                yield name, "run the HTTP API on 127.0.0.1:8080"

    def warnings(self) -> Iterator[tuple[str, str]]:
        """Yield each warning with the name of its host."""
        for name, surveyed in self.surveyed.items():
            for line in host_survey.warnings(surveyed):
                yield name, line

    def python_changes(self) -> Iterator[tuple[str, str]]:
        """Yield the part of the plan that gives hosts a Python."""
        for name, surveyed in self.surveyed.items():
            for line in host_survey.describe_python(surveyed.facts, self._wheels.own.name):
                yield name, line

    def build(self) -> None:
        """Build the release on the hosts; this needs no servers."""

        def build(host: HostAddress, report: Report) -> None:
            with host_access.connect(host, report) as shell:
                host_install.prepare(shell, host_install.examine(shell, host), self._wheels)

        self._on_each(self._pending(), build)

    def halt(self) -> None:
        """End the daemons and workers of all hosts; `run` then starts all hosts at once."""

        def halt(host: HostAddress, report: Report) -> None:
            with host_access.connect(host, report) as shell:
                facts = host_install.examine(shell, host)
                release = host_install.prepare(shell, facts, self._wheels)
                report("ending its daemons and workers")
                shell.run([f"{facts.path}/{release}/bin/flowctl", "resident", "halt"], timeout=LONG)
            self._halted.add(host.name)

        self._on_each([host for host in self._pending() if self.surveyed[host.name].config], halt)

    def run(self, control: Control, ended: Callable[[str], None]) -> None:
        """Let the hosts serve this cluster.

        `ended` is called with the name of each finished host.
        """
        self._find_keys(control)
        self._on_each(self._pending(), partial(self._try_out, control))
        for name in self._outcomes:
            ended(name)

        changes = [self._changes[host.name] for host in self._pending()]
        harmless = [change.host for change in changes if not change.needs_new_workers]
        self._on_each(harmless, partial(self._carry_out, control), ended)

        others = [change for change in changes if change.needs_new_workers]
        for change in sorted(others, key=lambda change: change.config.scheduler):
            self._carry_out_alone(control, change)
            ended(change.host.name)

        self._outcomes = {
            outcome.host: outcome
            for outcome in host_records.with_schedulers(control, self.outcomes)
        }

    def _find_keys(self, control: Control) -> None:
        keys, has_newest = host_keys.gather(control, self._report)
        self._wheels = replace(self._wheels, secret_keys=keys)
        if not has_newest:
            for host in self._pending():
                self._report(host.name, _NO_KEY)

    def _try_out(self, control: Control, host: HostAddress, report: Report) -> None:
        surveyed = self.surveyed[host.name]
        config = self._config(surveyed, control.settings.state, control.settings.broker)

        with host_access.connect(host, report) as shell:
            facts = host_install.examine(shell, host)
            host_install.check_name(facts, fleet.agents(control))

            try:
                with addresses.installing(control, self._record(host, config), is_last=False):
                    release = host_install.prepare(shell, facts, self._wheels)
                    self._check_apps(control, shell, host, facts, release)
                    change = account_change.try_out(
                        control,
                        shell,
                        host,
                        facts,
                        release,
                        config,
                        adds_api=host.name in self._api,
                    )
            except FlowError:
                if surveyed.config and host_survey.has_other_urls(facts, config):
                    self._obstacle = host.name
                raise

        if host.name in self._halted:
            change = replace(change, needs_new_workers=False)
        self._changes[host.name] = replace(change, adds_api=host.name in self._api)

    def _check_apps(
        self, control: Control, shell: Shell, host: HostAddress, facts: HostFacts, release: str
    ) -> None:
        """Check the apps of a host, unless its present URLs may be those of lost servers."""
        if facts.config is None or host.name in self._halted:
            return

        agents = fleet.agents(control)
        runs = any(agent.name == facts.hostname and agent.status not in GONE for agent in agents)
        if runs or facts.config.has_urls(control.settings.state, control.settings.broker):
            try:
                host_install.check_apps(shell, facts, release)
            except FlowError:
                self._obstacle = host.name
                raise

    def _carry_out(self, control: Control, host: HostAddress, report: Report) -> None:
        change = self._changes[host.name]
        with addresses.installing(control, self._record(host, change.config)):
            self._outcomes[host.name] = host_change.carry_out(control, change, report)

    def _record(self, host: HostAddress, config: HostConfig) -> HostAddress:
        """Return a host as the list of the cluster contains it."""
        surveyed = self.surveyed[host.name]
        roles = [SCHEDULER] if config.scheduler else []
        if not (surveyed.has_services or config.lacks_owner):
            roles.append(OWNER)
        return structs.replace(host, agent=surveyed.hostname, roles=tuple(roles))

    def _carry_out_alone(self, control: Control, change: HostChange) -> None:
        name = change.host.name
        if self._obstacle:
            message = f"not changed, because {self._obstacle} failed"
            release = change.facts.release
            self._outcomes[name] = HostOutcome(name, "skipped", release=release, message=message)
            return
        self._on_each([change.host], partial(self._carry_out, control))
        if self._outcomes[name].error:
            self._obstacle = name

    def _config(self, surveyed: SurveyedHost, state: str, broker: str) -> HostConfig:
        requested = self._options.get(surveyed.host.name, self._requested)
        if surveyed.host.name in self._new_schedulers:
            requested = structs.replace(requested, scheduler=True)
        return plans.merge_config(surveyed.facts.config, requested, state=state, broker=broker)

    def _pending(self) -> list[HostAddress]:
        return [
            surveyed.host for name, surveyed in self.surveyed.items() if name not in self._outcomes
        ]

    def _on_each(
        self,
        hosts: Sequence[HostAddress],
        act: Callable[[HostAddress, Report], None],
        ended: Callable[[str], None] = lambda _name: None,
    ) -> None:
        """Run a step on hosts at once, and record those on which it fails."""

        def one(host: HostAddress) -> HostOutcome:
            act(host, partial(self._report, host.name))
            return HostOutcome(host.name, "done")

        for outcome in host_install.on_each(hosts, one, self._report, ended):
            if outcome.error:
                self._outcomes[outcome.host] = outcome

    def fail(self, host: HostAddress, error: FlowError) -> None:
        """Report an error, and make it the outcome of a host."""
        self._outcomes[host.name] = host_install.failure(host, error, self._report)
