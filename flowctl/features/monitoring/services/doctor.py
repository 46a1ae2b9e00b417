"""The checks of the installation, which `flowctl doctor` runs before those of the cluster."""

import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from socket import gethostname
from typing import NamedTuple

import flowctl
from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.settings import redact
from flowctl.base.distributions import CLIENT, CLUSTER
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import BrokerUnavailable, Denied, FlowError, Unavailable
from flowctl.features.alerts.rules import channel_findings
from flowctl.features.hosts.rules.servers import system_upgrade
from flowctl.features.monitoring.rules.daemon_findings import RELEASES
from flowctl.features.monitoring.services.supported_releases import find_release
from flowctl.model.cluster.access import Right, Role
from flowctl.model.cluster.backups import last_good
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Lease, SchedulerRole
from flowctl.model.states import GONE, AgentStatus
from flowctl.planning.shortage import why_forbidden
from flowctl.services.control import Control
from flowctl.state.db.drivers import NOT_CHECKED
lazy from flowctl.features.alerts.services import stored_channels
lazy from flowctl.features.monitoring.rules import backup_findings, disk_forecast, server_findings
lazy from flowctl.features.monitoring.services import certificates, checks, servers
lazy from flowctl.planning import findings
lazy from flowctl.services.access import accounts, shared_broker
lazy from flowctl.services.cluster import connections, fleet, obstacles
lazy from flowctl.services.daemons import distribution, local_daemons
lazy from flowctl.services.maintenance import missing_credentials
lazy from flowctl.services.queues import broker_policies, queues
lazy from flowctl.services.records import growth, retention

_LOW_DISK = 1024**3
MOST_TRIED = 10
"""Queues on which the rights at the broker are tried."""
_DATABASE = frozenset({"database"})
_SERVERS = frozenset({"database", "broker"})


class _Check(NamedTuple):
    name: str
    run: Callable[[Control], Iterable[Finding]]
    needs: frozenset[str] = frozenset()
    """The checks after whose failure this one would only repeat their error."""


def examine(control: Control, management: str | None = None) -> list[Finding]:
    """Check the installation, then the cluster; a check that raises an error is a finding itself.

    `management` is the URL of the management API of RabbitMQ: empty for the default, None to leave
    it alone.
    """
    results: list[Finding] = []
    for check in (*_CHECKS, *(() if management is None else _management_checks(management))):
        if not check.needs & _failure_reasons(results):
            results += _run(check, control)
    failed = _failure_reasons(results)
    if "database" not in failed:
        cluster = partial(_cluster, management=management, with_broker="broker" not in failed)
        results += _run(_Check("daemons", cluster), control)
    return checks.distinct(results)


def _failure_reasons(results: Iterable[Finding]) -> set[str]:
    return {finding.check for finding in results if finding.severity is Severity.CRITICAL}


def _run(check: _Check, control: Control) -> list[Finding]:
    try:
        return list(check.run(control))
    except FlowError as error:
        return [Finding(check.name, Severity.CRITICAL, error.message, error.remedy)]


def _cluster(control: Control, management: str | None, *, with_broker: bool) -> Iterator[Finding]:
    """Yield what is well with the daemons and clocks, and the findings of `flowctl status`."""
    try:
        observation = checks.observe(control, with_broker=with_broker)
    except FlowError:  # not all accounts may count messages; another cause is raised again
        observation = checks.observe(control, with_broker=False)

    survey = servers.survey(control, management, servers.THOROUGH, with_failover=True)
    observation = checks.with_members(observation, survey.members)

    results = checks.run(observation)
    results += _unchecked_members(control, survey)
    results += servers.check_replicas(control, survey.nodes, management, servers.THOROUGH)

    running = sum(agent.status is AgentStatus.RUNNING for agent in observation.agents)
    leader = observation.leader
    passed = {
        "scheduler": _describe_schedulers(control, leader) if leader else "",
        "agents": f"{running} of {len(observation.agents)} running",
        "clock": f"{control.clock.now():%Y-%m-%d %H:%M:%S} UTC",
        **_describe_backups(control),
    }
    if working := server_findings.describe_working(survey.members):
        passed[server_findings.CHECK] = working

    for name, text in passed.items():
        if not any(finding.check == name for finding in results):
            yield Finding(name, Severity.OK, text)
    yield from results


def _unchecked_members(control: Control, survey: servers.Survey) -> Iterator[Finding]:
    """Yield what this user or machine could not check."""
    yield from server_findings.unchecked(survey.members)
    account = control.store.accounts.current()
    # Other accounts never have this right, and a URL with several nodes is checked without it.
    is_expected = account is None and len(nodes_of(control.settings.broker)) == 1
    if is_expected and isinstance(survey.management_error, Denied):
        text = "not checked: the nodes of RabbitMQ: its management API refuses this user"
        remedy = "list the nodes in FLOWCTL_BROKER, or give the user the tag monitoring"
        yield Finding(server_findings.CHECK, Severity.NOTICE, text, remedy)


def _describe_backups(control: Control) -> dict[str, str]:
    with suppress(Denied):
        if last_good(records := control.store.backups.records()):
            return {
                backup_findings.CHECK: backup_findings.describe_last(records, control.clock.now())
            }
    return {}


def _describe_schedulers(control: Control, leader: Lease) -> str:
    text = f"{leader.holder} is the leader, term {leader.term}"
    with suppress(Denied):
        schedulers = fleet.schedulers(control)
        if standbys := [
            scheduler.holder for scheduler in schedulers if scheduler.role is SchedulerRole.STANDBY
        ]:
            text += f"; standby: {', '.join(standbys)}"
    return text


def _python(_control: Control) -> Iterator[Finding]:
    version = ".".join(str(part) for part in sys.version_info[:3])
    yield Finding("python", Severity.OK, f"{version}, flowctl {flowctl.__version__}")


def _installation(_control: Control) -> Iterator[Finding]:
    """Warn of other distributions that replace or, when removed, delete files of this one."""
    if mismatch := distribution.version_mismatch():
        yield Finding("installation", Severity.WARNING, mismatch, distribution.REINSTALL_BOTH)
    elif distribution.has_both():
        text = f"{CLUSTER} and {CLIENT} install the same files, so removing one breaks the other"
        yield Finding("installation", Severity.NOTICE, text, distribution.KEEP_ONE)

    for other in distribution.conflicting_distributions():
        text = f'another distribution installs the same programs: "{other}"'
        remedy = f"pip uninstall {other.split()[0]}; then {distribution.REINSTALL}"
        yield Finding("installation", Severity.NOTICE, text, remedy)


def _release(check: str, text: str) -> Finding:
    """Return the version of a server, with the supported releases of the product."""
    release = find_release(text)
    if release is None:
        return Finding(check, Severity.OK, text)
    if release.is_supported:
        return Finding(check, Severity.OK, f"{text} ({release.range})")
    return Finding(
        check, Severity.NOTICE, f"{text} is too old ({release.range})", f"upgrade {release.product}"
    )


def _systemd(_control: Control) -> Iterator[Finding]:
    """Check systemd where it runs this machine."""
    program = shutil.which("systemctl")
    if program and Path("/run/systemd/system").exists():
        done = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
        yield _release("systemd", done.stdout.partition(" (")[0].strip())


def _home(control: Control) -> Iterator[Finding]:
    paths = control.settings.paths
    for folder in sorted({paths.config.parent, paths.data, paths.logs, paths.run}):
        if not folder.exists():
            continue
        mode = folder.stat().st_mode & 0o077
        if mode and folder != paths.config.parent:
            text = f"{folder} can be read by other users"
            yield Finding("home", Severity.NOTICE, text, f"chmod 700 {folder}")
    yield Finding("home", Severity.OK, str(paths.data))


def _disk(control: Control) -> Iterator[Finding]:
    data = control.settings.paths.data
    folder = next(path for path in (data, *data.parents) if path.exists())
    free = shutil.disk_usage(folder).free
    low = free < _LOW_DISK
    text = f"{free / 1024**3:.1f} GiB free at {folder}"
    yield Finding(
        "disk", Severity.NOTICE if low else Severity.OK, text, "free disk space" if low else ""
    )


def _growth(control: Control) -> Iterator[Finding]:
    """Say when the disk of the database is full, once the scheduler has measured its growth."""
    with suppress(Denied):
        if measured := growth.read(control):
            kept = retention.kept_seconds(control, "calls")
            room = control.store.disk_space.room()
            yield disk_forecast.forecast(measured.size, measured.per_second, room, kept)


def _database(control: Control) -> Iterator[Finding]:
    present, required = control.store.schema()
    if present != required:
        text = f"schema {present}, this flowctl needs {required}"
        remedy = "flowctl db migrate" if present < required else "upgrade flowctl on this host"
        yield Finding("database", Severity.CRITICAL, text, remedy)
        return

    description = control.store.check()
    failures = control.store.durability.checksum_failures()
    if failures:
        # Only a warning: the count stays after a repair.
        text = f"Postgres has read a damaged page {plural(failures, 'time')}"
        remedy = "see its log, and restore a backup; after a repair: SELECT pg_stat_reset()"
        yield Finding("database", Severity.WARNING, text, remedy)

    release = _release("database", f"{description}, schema {present}")
    if release.severity is not Severity.OK:
        yield release
    elif description.endswith(NOT_CHECKED):
        yield Finding("database", Severity.NOTICE, release.text, "flowctl db check reads all of it")
    elif not failures:
        yield release


def _connections(control: Control) -> Iterator[Finding]:
    if not control.settings.state.startswith("sqlite:"):
        yield connections.at_database(control)


def _durability(control: Control) -> Iterator[Finding]:
    """Yield the setting of Postgres with which acknowledged calls can lose their results."""
    settings = control.store.durability.settings()
    if settings is None:
        return

    waits_for_standby = (
        settings.synchronous_standby_names and settings.synchronous_commit != "local"
    )
    if settings.synchronous_commit == "off":
        text = (
            "synchronous_commit is off: "
            "a crash of Postgres loses the last results, and their calls do not run again"
        )
        yield Finding("durability", Severity.NOTICE, text, "set synchronous_commit = on")
    elif settings.standbys and not waits_for_standby:
        text = server_findings.ASYNCHRONOUS
        yield Finding("durability", Severity.NOTICE, text, server_findings.SYNCHRONIZE)


def _broker(control: Control) -> Iterator[Finding]:
    try:
        description = control.broker.check()
    except BrokerUnavailable as error:
        yield findings.blocked_broker(error.message, error.remedy)
    else:
        yield _release("broker", description)
        yield from system_upgrade.check_broker(description)
        yield from filter(None, [obstacles.broker(control)])


def _certificates(control: Control) -> Iterator[Finding]:
    """Name the certificates that connections verify, and warn before they expire."""
    for certificate in certificates.in_use(control.settings):
        yield findings.certificate(certificate.name, certificate.expires_at, control.clock.now())


def _rights(control: Control) -> Iterator[Finding]:
    """Name what the broker does not permit this user, tried on one queue of each network."""
    account = control.store.accounts.current()
    if account is not None and account.role is not Role.SCHEDULER:
        return  # only schedulers need the permissions that are tried
    sockets = {socket.network: socket for socket in control.store.flows.sockets()}
    specs = [queues.socket_specs(socket)[0] for socket in sockets.values()]
    for refusal in control.broker.refusals(specs[:MOST_TRIED]):
        yield Finding("rights", Severity.CRITICAL, refusal.message, refusal.remedy)


def _isolation(control: Control, management: str) -> Iterator[Finding]:
    """Warn if accounts can use queues of other applications; only administrators can list these."""
    account = control.store.accounts.current()
    if not control.settings.shared or (account is not None and not account.may(Right.ADMINISTER)):
        return
    if not (accounts := control.store.accounts.list_accounts()):
        return

    try:
        exposure = shared_broker.exposure(control, accounts, management)
    except Unavailable as error:
        text = f"not checked: {error.message}"
        yield Finding("isolation", Severity.NOTICE, text, error.remedy)
        return

    if exposure:
        yield Finding("isolation", Severity.NOTICE, exposure, shared_broker.REMEDY)
    else:
        text = "no account can use queues of other applications in the virtual host"
        yield Finding("isolation", Severity.OK, text)


def _policies(control: Control, management: str) -> Iterator[Finding]:
    """Check the policies of RabbitMQ, if this user can read them."""
    if not broker_policies.is_checkable(control, management):
        return
    try:
        limits = broker_policies.limits(control, management)
    except Unavailable:
        return
    for limit in limits:
        severity = Severity.CRITICAL if limit.loses_messages else Severity.NOTICE
        yield Finding("policies", severity, limit.sentence, broker_policies.REMEDY)
    if not limits:
        yield Finding("policies", Severity.OK, "none limits the queues of flowctl")


def _limits(control: Control, management: str) -> Iterator[Finding]:
    """Check the limits of the virtual host and the user, if this user can read them."""
    if broker_policies.is_checkable(control, management):
        with suppress(Unavailable):
            yield from connections.at_broker(control, management)


def _accounts(control: Control, management: str) -> Iterator[Finding]:
    with suppress(BrokerUnavailable):  # `_isolation` reports it
        for problem, remedy in accounts.problems(control, management):
            yield Finding("accounts", Severity.NOTICE, problem, remedy)


def _pair(control: Control) -> Iterator[Finding]:
    settings = control.settings
    state = settings.state.split(":")[0]
    broker = settings.broker.split(":")[0]

    if not settings.shared and not settings.embedded:
        text = f"{state} and {broker}: one of them is local to this machine"
        remedy = "set both FLOWCTL_STATE and FLOWCTL_BROKER to servers, or neither"
        yield Finding("pair", Severity.NOTICE, text, remedy)
        return

    hosts = {node.hostname for node in fleet.nodes(control)}
    if settings.state.startswith("sqlite:") and len(hosts) > 1:
        text = f"agents on {len(hosts)} hosts, but the state is a file: {redact(settings.state)}"
        remedy = "move the cluster to Postgres and RabbitMQ: see docs/guides/servers.md"
        yield Finding("pair", Severity.CRITICAL, text, remedy)
    else:
        text = f"{state} database, {broker} broker"
        yield Finding("pair", Severity.OK, text)


def _local_daemons(control: Control) -> Iterator[Finding]:
    gone = [
        member.name
        for member in local_daemons.recorded_daemons(control.settings.paths)
        if not local_daemons.is_alive(member)
    ]
    if gone:
        text = f"{', '.join(gone)} was started by `up` and is no longer running"
        yield Finding("up", Severity.NOTICE, text, "flowctl up -d starts it again")


def _credentials(control: Control) -> Iterator[Finding]:
    """Name missing passwords, and missing keys unless all running agents are on other hosts."""
    yield from missing_credentials.passwords(control)
    running = {agent.node for agent in fleet.agents(control) if agent.status is AgentStatus.RUNNING}
    hosts = {node.hostname for node in fleet.nodes(control) if node.name in running}
    if not hosts or gethostname() in hosts:
        yield from missing_credentials.keys(control)


def _channels(control: Control) -> Iterator[Finding]:
    with suppress(Denied):
        yield from channel_findings.check_channels(
            stored_channels.list_channels(control),
            fleet.schedulers(control),
            is_production=control.settings.production,
        )


def _containers(control: Control) -> Iterator[Finding]:
    """Name the agents whose host has podman, but whose systemd unit does not allow it."""
    agents = [agent for agent in fleet.agents(control) if agent.status not in GONE]
    reason, remedy = why_forbidden(agents)
    if reason:
        is_needed = any(
            processor.spec.container.image for processor in control.store.flows.processors()
        )
        severity = Severity.NOTICE if is_needed else Severity.OK
        yield Finding("containers", severity, reason, remedy)


def _versions(control: Control) -> Iterator[Finding]:
    """Name the daemons of other releases.

    The checks of the cluster compare workers with their agents.
    """
    daemons = {
        "agents": {agent.name: agent.version for agent in fleet.agents(control)},
        "schedulers": {
            scheduler.name: scheduler.release
            for scheduler in fleet.schedulers(control)
            if scheduler.is_running
        },
    }

    for kind, releases in daemons.items():
        others = {name for name in releases if releases[name] not in (flowctl.__version__, "")}
        if others:
            versions = ", ".join(sorted({releases[name] for name in others}))
            text = (
                f"{kind} run {versions}, this is {flowctl.__version__}: {first_of(sorted(others))}"
            )
            remedy = "upgrade the older ones: flowctl host upgrade HOST"
            yield Finding(RELEASES, Severity.NOTICE, text, remedy)


_CHECKS = (
    _Check("python", _python),
    _Check("installation", _installation),
    _Check("systemd", _systemd),
    _Check("home", _home),
    _Check("disk", _disk),
    _Check("database", _database),
    _Check("growth", _growth, _DATABASE),
    _Check("connections", _connections, _DATABASE),
    _Check("durability", _durability, _DATABASE),
    _Check("broker", _broker),
    _Check("certificates", _certificates),
    _Check("rights", _rights, _SERVERS),
    _Check("pair", _pair, _DATABASE),
    _Check("up", _local_daemons),
    _Check("credentials", _credentials, _DATABASE),
    _Check(channel_findings.CHECK, _channels, _DATABASE),
    _Check("containers", _containers, _DATABASE),
    _Check("versions", _versions, _DATABASE),
)


def _management_checks(management: str) -> Iterator[_Check]:
    for name, run in (
        ("isolation", _isolation),
        ("policies", _policies),
        ("limits", _limits),
        ("accounts", _accounts),
    ):
        yield _Check(name, partial(run, management=management), _SERVERS)
