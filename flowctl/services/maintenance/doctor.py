"""The checks of `flowctl doctor`; each finding has a remedy if needed."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from socket import gethostname
from typing import Literal

from msgspec import Struct

import flowctl
from flowctl.config.settings import redact
from flowctl.errors import BrokerUnavailable, FlowError, Unavailable
from flowctl.model.cluster.access import Right, Role
from flowctl.model.states import GONE, AgentStatus
from flowctl.planning.shortage import why_forbidden
from flowctl.services.access import accounts, shared_broker
from flowctl.services.cluster import connections, fleet, obstacles
from flowctl.services.control import Control
from flowctl.services.hosts import distribution, local_daemons
from flowctl.services.maintenance import certificates, missing_credentials
from flowctl.services.maintenance.supported_releases import find_release
from flowctl.services.networks import outdated_copies
from flowctl.services.queues import broker_policies, queues
from flowctl.text.formatting import first_of

Grade = Literal["ok", "warn", "fail"]

_LOW_DISK = 1024**3
_RENEWAL = timedelta(days=30)
"""Warn of certificates that expire in less time."""
MOST_TRIED = 10
"""Queues on which the rights at the broker are tried."""
_SILENCE = timedelta(seconds=15)
"""Time without a heartbeat after which an agent is reported."""
_SILENT = (AgentStatus.SUSPECT, AgentStatus.LOST)
_SKEW = 5.0
"""Maximum seconds that a heartbeat may be in the future."""


class Finding(Struct, frozen=True, kw_only=True):
    """The result of one check."""

    check: str
    grade: Grade
    said: str
    remedy: str = ""


def examine(control: Control, management: str | None = None) -> list[Finding]:
    """Run all checks; a check that raises an error is a finding itself.

    `management` is the URL of the management API of RabbitMQ: empty for the default, None to leave it alone.
    """
    found: list[Finding] = []
    for check in _CHECKS:
        # Without the database, checks that need it would only repeat its error.
        if check not in _IN_DATABASE or not any(_is_database_failure(finding) for finding in found):
            found += _tried(check, control)
    if management is not None and not any(
        finding.grade == "fail" for finding in found if finding.check in _SERVERS
    ):
        found += _tried(_isolation, control, management)
        found += _tried(_policies, control, management)
        found += _tried(_limits, control, management)
        found += _tried(_transactions, control)
        found += _tried(_accounts, control, management)
    return found


def _is_database_failure(finding: Finding) -> bool:
    return finding.check == "database" and finding.grade == "fail"


def _tried(
    check: Callable[..., Iterator[Finding]], control: Control, *arguments: str
) -> list[Finding]:
    name = check.__name__.strip("_")
    try:
        return list(check(control, *arguments))
    except FlowError as error:
        return [Finding(check=name, grade="fail", said=error.message, remedy=error.remedy)]


def _python(_control: Control) -> Iterator[Finding]:
    version = ".".join(str(part) for part in sys.version_info[:3])
    yield Finding(check="python", grade="ok", said=f"{version}, flowctl {flowctl.__version__}")


def _installation(_control: Control) -> Iterator[Finding]:
    """Warn of other distributions whose removal would delete files of this one."""
    for other in distribution.conflicting_distributions():
        said = f'another distribution installs the same programs: "{other}"'
        remedy = f"pip uninstall {other.split()[0]}; then {distribution.REINSTALL}"
        yield Finding(check="installation", grade="warn", said=said, remedy=remedy)


def _release(check: str, text: str) -> Finding:
    """Return the version of a server, with the supported releases of the product."""
    release = find_release(text)
    if release is None:
        return Finding(check=check, grade="ok", said=text)
    if release.is_supported:
        return Finding(check=check, grade="ok", said=f"{text} ({release.range})")
    return Finding(
        check=check,
        grade="warn",
        said=f"{text} is too old ({release.range})",
        remedy=f"upgrade {release.product}",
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
            said = f"{folder} can be read by other users"
            yield Finding(check="home", grade="warn", said=said, remedy=f"chmod 700 {folder}")
    yield Finding(check="home", grade="ok", said=str(paths.data))


def _disk(control: Control) -> Iterator[Finding]:
    data = control.settings.paths.data
    folder = next(item for item in (data, *data.parents) if item.exists())
    free = shutil.disk_usage(folder).free
    low = free < _LOW_DISK
    said = f"{free / 1024**3:.1f} GiB free at {folder}"
    yield Finding(
        check="disk",
        grade="warn" if low else "ok",
        said=said,
        remedy="free disk space" if low else "",
    )


def _database(control: Control) -> Iterator[Finding]:
    found, wanted = control.store.schema()
    if found != wanted:
        said = f"schema {found}, this flowctl needs {wanted}"
        remedy = "flowctl db migrate" if found < wanted else "upgrade flowctl on this host"
        yield Finding(check="database", grade="fail", said=said, remedy=remedy)
    else:
        yield _release("database", f"{control.store.check()}, schema {found}")


def _connections(control: Control) -> Iterator[Finding]:
    if not control.settings.state.startswith("sqlite:"):
        yield _finding("connections", connections.at_database(control))


def _finding(check: str, found: obstacles.Reason) -> Finding:
    """Return a warning if there is a remedy."""
    grade: Grade = "warn" if found.remedy else "ok"
    return Finding(check=check, grade=grade, said=found.what, remedy=found.remedy)


def _broker(control: Control) -> Iterator[Finding]:
    yield _release("broker", control.broker.check())
    if found := obstacles.broker(control):
        yield Finding(check="broker", grade="fail", said=found.what, remedy=found.remedy)


def _certificates(control: Control) -> Iterator[Finding]:
    """Name the certificates that connections verify, and warn before they expire."""
    now = control.clock.now()
    for found in certificates.in_use(control.settings):
        is_over = found.expires_at <= now
        is_soon = found.expires_at - now < _RENEWAL
        yield Finding(
            check="certificates",
            grade="fail" if is_over else "warn" if is_soon else "ok",
            said=f"the {found.name} expire{'d' if is_over else 's'} on {found.expires_at:%Y-%m-%d}",
            remedy="renew it" if is_soon else "",
        )


def _rights(control: Control) -> Iterator[Finding]:
    """Name what the broker does not permit this user, tried on one queue of each network."""
    if obstacles.blocked(control)[0]:
        return  # nothing can be tried until it accepts messages
    own = control.store.accounts.current()
    if own is not None and own.role is not Role.SCHEDULER:
        return  # only schedulers need the permissions that are tried
    sockets = {socket.network: socket for socket in control.store.flows.sockets()}
    specs = [queues.socket_specs(socket)[0] for socket in sockets.values()]
    for refusal in control.broker.refusals(specs[:MOST_TRIED]):
        yield Finding(check="rights", grade="fail", said=refusal.message, remedy=refusal.remedy)


def _isolation(control: Control, management: str) -> Iterator[Finding]:
    """Warn if accounts can use queues of other applications; only administrators can list these."""
    own = control.store.accounts.current()
    if not control.settings.shared or (own is not None and not own.may(Right.ADMINISTER)):
        return
    if not (accounts := control.store.accounts.listed()):
        return
    try:
        found = shared_broker.exposure(control, accounts, management)
    except Unavailable as error:
        said = f"not checked: {error.message}"
        yield Finding(check="isolation", grade="warn", said=said, remedy=error.remedy)
        return
    if found:
        yield Finding(check="isolation", grade="warn", said=found, remedy=shared_broker.REMEDY)
    else:
        said = "no account can use queues of other applications in the virtual host"
        yield Finding(check="isolation", grade="ok", said=said)


def _policies(control: Control, management: str) -> Iterator[Finding]:
    """Check the policies of RabbitMQ, if this user can read them."""
    if not broker_policies.is_checkable(control, management):
        return
    try:
        limits = broker_policies.limits(control, management)
    except Unavailable:
        return
    for limit in limits:
        grade: Grade = "fail" if limit.loses_messages else "warn"
        yield Finding(
            check="policies", grade=grade, said=limit.sentence, remedy=broker_policies.REMEDY
        )
    if not limits:
        yield Finding(check="policies", grade="ok", said="none limits the queues of flowctl")


def _limits(control: Control, management: str) -> Iterator[Finding]:
    """Check the limits of the virtual host, if this user can read them."""
    if broker_policies.is_checkable(control, management):
        with suppress(Unavailable):
            yield from (
                _finding("limits", one) for one in connections.at_broker(control, management)
            )


def _transactions(control: Control) -> Iterator[Finding]:
    for held in obstacles.held_events(control):
        yield Finding(check="transactions", grade="warn", said=held.what, remedy=held.remedy)


def _accounts(control: Control, management: str) -> Iterator[Finding]:
    with suppress(BrokerUnavailable):  # `_isolation` reports it
        for problem, remedy in accounts.problems(control, management):
            yield Finding(check="accounts", grade="warn", said=problem, remedy=remedy)


def _pair(control: Control) -> Iterator[Finding]:
    settings = control.settings
    state, broker = settings.state.split(":")[0], settings.broker.split(":")[0]
    if not settings.shared and not settings.embedded:
        said = f"{state} and {broker}: one of them is local to this machine"
        remedy = "set both FLOWCTL_STATE and FLOWCTL_BROKER to servers, or neither"
        yield Finding(check="pair", grade="warn", said=said, remedy=remedy)
        return
    hosts = {node.hostname for node in fleet.nodes(control)}
    if settings.state.startswith("sqlite:") and len(hosts) > 1:
        said = f"agents on {len(hosts)} hosts, but the state is a file: {redact(settings.state)}"
        remedy = "move the cluster to Postgres and RabbitMQ: see docs/install.md"
        yield Finding(check="pair", grade="fail", said=said, remedy=remedy)
    else:
        said = f"{state} database, {broker} broker"
        yield Finding(check="pair", grade="ok", said=said)


def _daemons(control: Control) -> Iterator[Finding]:
    lease = fleet.leader(control)
    if lease is None:
        yield Finding(
            check="scheduler",
            grade="warn",
            said="no leader",
            remedy="flowctl up, or start schedulerd",
        )
    else:
        yield Finding(
            check="scheduler", grade="ok", said=f"{lease.holder} is the leader, term {lease.term}"
        )
    yield _finding("agents", _running_agents(control))
    gone = [
        member.name
        for member in local_daemons.recorded(control.settings.paths)
        if not local_daemons.is_alive(member)
    ]
    if gone:
        said = f"{', '.join(gone)} was started by `up` and is no longer running"
        yield Finding(check="up", grade="warn", said=said, remedy="flowctl up -d starts it again")


def _running_agents(control: Control) -> obstacles.Reason:
    """Count agents as `status` does; without a scheduler, those that have ended still count as running."""
    agents, now = fleet.agents(control), control.clock.now()
    running = [agent for agent in agents if agent.status is AgentStatus.RUNNING]
    silent = [agent.name for agent in running if now - agent.heartbeat_at > _SILENCE]
    silent += [agent.name for agent in agents if agent.status in _SILENT]
    text = f"{len(running)} of {len(agents)} running"
    if silent:
        remedy = "start agentd there, or remove what is gone for good: flowctl agent rm NAME"
        return obstacles.Reason(
            what=f"{text}; no heartbeat from {first_of(sorted(silent))}", remedy=remedy
        )
    return obstacles.Reason(what=text, remedy="" if running else obstacles.NO_AGENT.remedy)


def _credentials(control: Control) -> Iterator[Finding]:
    """Name missing passwords, and missing keys unless all running agents are on other hosts."""
    for found in missing_credentials.passwords(control):
        yield _finding("passwords", found)
    running = {agent.node for agent in fleet.agents(control) if agent.status is AgentStatus.RUNNING}
    hosts = {node.hostname for node in fleet.nodes(control) if node.name in running}
    if not hosts or gethostname() in hosts:
        yield from (_finding("secrets", found) for found in missing_credentials.keys(control))


def _containers(control: Control) -> Iterator[Finding]:
    """Name the agents whose host has podman, but whose systemd unit does not allow it."""
    agents = [agent for agent in fleet.agents(control) if agent.status not in GONE]
    reason, remedy = why_forbidden(agents)
    if reason:
        is_needed = any(item.spec.container.image for item in control.store.flows.processors())
        grade: Grade = "warn" if is_needed else "ok"
        yield Finding(check="containers", grade=grade, said=reason, remedy=remedy)


def _versions(control: Control) -> Iterator[Finding]:
    others = {agent.version for agent in fleet.agents(control)} - {flowctl.__version__, ""}
    if others:
        said = f"agents run {', '.join(sorted(others))}, this is {flowctl.__version__}"
        remedy = "upgrade the older ones: flowctl host upgrade HOST"
        yield Finding(check="versions", grade="warn", said=said, remedy=remedy)


def _copies(control: Control) -> Iterator[Finding]:
    """Name the networks whose copies of others are outdated."""
    users = {item.network for item in control.store.flows.processors() if item.spec.network}
    for network in sorted(users):
        if behind := outdated_copies.reason(control, network):
            yield Finding(check="copies", grade="warn", said=behind.what, remedy=behind.remedy)


def _clock(control: Control) -> Iterator[Finding]:
    now = control.clock.now()
    ahead = [
        agent.name
        for agent in fleet.agents(control)
        if (agent.heartbeat_at - now).total_seconds() > _SKEW
    ]
    wrong = obstacles.wrong_clocks(control, fleet.agents(control))
    if ahead:
        wrong.append(f"the clock of {', '.join(ahead)} is ahead of the clock here")
    for said in wrong:
        yield Finding(
            check="clock", grade="warn", said=said, remedy="run a time service on all hosts"
        )
    if not wrong:
        yield Finding(check="clock", grade="ok", said=f"{now:%Y-%m-%d %H:%M:%S} UTC")


_CHECKS = (
    _python,
    _installation,
    _systemd,
    _home,
    _disk,
    _database,
    _connections,
    _broker,
    _certificates,
    _rights,
    _pair,
    _daemons,
    _credentials,
    _containers,
    _versions,
    _copies,
    _clock,
)
_SERVERS = ("database", "broker")
_IN_DATABASE = (
    _connections,
    _rights,
    _pair,
    _daemons,
    _credentials,
    _containers,
    _versions,
    _copies,
    _clock,
)
