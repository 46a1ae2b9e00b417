"""Examines a host before an installation, and describes what that will change. Only reads."""

from collections.abc import Iterator
from dataclasses import dataclass

from flowctl.errors import Denied, Refused
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts, InstalledConfig
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import Report
lazy from flowctl.features.hosts.rules import automatic_backups, python_build
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import host_access, host_certificates, host_install


@dataclass(frozen=True)
class SurveyedHost:
    """A host as it was before the installation."""

    host: HostAddress
    hostname: str
    facts: HostFacts
    has_services: bool
    denial: Denied | None = None
    """Why it has no services, although it has systemd."""

    @property
    def config(self) -> InstalledConfig | None:
        """The options of its daemons; None if it has none."""
        return self.facts.config if self.facts.release else None


def survey(host: HostAddress, report: Report) -> SurveyedHost:
    """Return the state of a host.

    Raises:
        Refused: it has no suitable Python, and cannot get one.
    """
    with host_access.enter(host, report) as access:
        facts = host_install.examine(access.shell, host)
    return SurveyedHost(host, access.login.hostname, facts, access.has_services, access.denial)


def check_services(surveyed: SurveyedHost, purpose: str) -> None:
    """Check that the daemons of a host will be services; `purpose` is what needs that.

    Raises:
        Denied: the login cannot become root.
        Refused: there is another reason.
    """
    if denial := surveyed.denial:
        raise Denied(f"{purpose} needs root, but {denial.message}", remedy=denial.remedy)
    if not surveyed.has_services:
        raise Refused(
            f"{purpose} needs systemd, and an installation of root",
            remedy="if a user has installed it, remove it first: flowctl host remove HOST",
        )


def describe(surveyed: SurveyedHost, config: HostConfig, package: str) -> Iterator[str]:
    """Yield the changes that give a host this configuration and the release of this wheel."""
    facts = surveyed.facts
    yield from describe_python(facts, package)

    before = surveyed.config
    if before is None:
        daemons = "an agent and a scheduler" if config.scheduler else "an agent"
        kind = "under systemd" if surveyed.has_services else "in the background"
        yield f"install flowctl in {facts.path}, and run {daemons} {kind}"
        # The lines below name what differs from the defaults; the scheduler is named already.
        before = InstalledConfig(cluster="", scheduler=config.scheduler)
    elif facts.release in facts.stale:
        yield f"build {package} for its new Python"
    elif not plans.same_release(facts.release, package):
        yield f"replace {facts.release} by {package}, then its workers"

    if surveyed.config and config.state and has_other_urls(facts, config):
        yield "try the new URLs and certificates, then give them to its daemons and workers"
    if surveyed.config and not surveyed.config.accounts:
        yield "give accounts to the daemons that have the owner's URLs, if the servers allow it"
    yield from _changed_options(before, config)
    yield from automatic_backups.describe_time(facts.backup_time)


def describe_python(facts: HostFacts, package: str) -> Iterator[str]:
    """Yield the change of Python that the release of this wheel needs, if any."""
    is_active = plans.same_release(facts.release, package) and facts.release not in facts.stale
    if plans.lacks_python(facts) and not is_active:
        yield f"install Python {python_build.VERSION} of conda-forge in {facts.path}"


def _changed_options(before: InstalledConfig, config: HostConfig) -> Iterator[str]:
    if config.slots != before.slots:
        yield f"set its slots to {config.slots or 'one per core'}"
    if config.labels != before.labels:
        yield f"set its labels to {', '.join(config.labels)}"
    if config.scheduler != before.scheduler:
        yield "add a scheduler" if config.scheduler else "remove its scheduler"


def has_other_urls(facts: HostFacts, config: HostConfig) -> bool:
    """Return whether the daemons of a host have other URLs or certificates than an order."""
    is_same = facts.config is not None and facts.config.has_urls(config.state, config.broker)
    return not (is_same and host_certificates.are_delivered(facts, config))


def warnings(surveyed: SurveyedHost) -> Iterator[str]:
    """Yield what the user may not expect of the installation."""
    if surveyed.has_services:
        return
    why = f", because {surveyed.denial.message}" if surveyed.denial else ""
    yield f"warning: its daemons are no services and do not start after a reboot{why}"
    if surveyed.denial:
        yield f"try: {surveyed.denial.remedy}"
