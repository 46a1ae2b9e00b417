"""The steps on a host that the `host` commands share: examine it, build a release, and activate it.

`rules.host_install` decides on the steps; they are executed here, on several hosts in parallel.

`rules/host_install.py` shows the folder of each installed release. `flowctl resident` runs the
functions of `host_daemons.py` on the host.
"""

import queue
import secrets
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from urllib.parse import parse_qs, urlsplit

import msgspec

from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.settings import Settings, redact
from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError, NotFound, Refused, TimedOut
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts
from flowctl.features.hosts.services import wheels
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_access import connect
from flowctl.features.hosts.services.host_daemons import Resident
from flowctl.features.hosts.services.ssh import LONG, Shell
from flowctl.features.hosts.services.wheels import Wheel
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.hosts import HostAgent
from flowctl.model.states import GONE
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install
lazy from flowctl.features.hosts.services import host_python
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import fleet

AT_ONCE = 50
"""Hosts that are served at the same time."""
START_TIMEOUT = 60.0
"""Seconds for a started agent to register in the state database."""
SILENCE = 30.0
"""Seconds without a heartbeat after which an agent counts as dead.

That applies also if no scheduler has noticed.
"""
_LOOK = 5.0
"""Seconds between two checks on the host that a starting agent still runs."""
_RETURN = "flowctl.features.hosts.services.host_return"
_CHECK_TIMEOUT = 6 * 3600.0
"""Seconds for the builds of all apps of a host; each has a shorter limit there."""
_LOCAL = ("localhost", "127.", "::1", "0.0.0.0")

Report = Callable[[str], None]


@dataclass(frozen=True)
class HostOutcome:
    """The outcome on one host."""

    host: str
    done: str
    """`installed`, `upgraded`, `changed`, `unchanged`, `removed` ..., or `failed`."""
    agent: str = ""
    status: str = ""
    release: str = ""
    keeper: str = ""
    """What restarts its daemons: `systemd` or `nobody`."""
    message: str = ""
    error: FlowError | None = field(default=None, compare=False)
    scheduler: str = ""
    """The role of its scheduler; empty if it has none."""


@dataclass(frozen=True)
class WheelSet:
    """The wheels that are sent, and the keys that decrypt secrets of functions."""

    own: Wheel = field(default_factory=wheels.own)
    pip: Wheel | None = field(default_factory=wheels.pip)
    secret_keys: str = ""


def on_each(
    hosts: Sequence[HostAddress],
    act: Callable[[HostAddress], HostOutcome],
    report: Callable[[str, str], None],
    ended: Callable[[str], None] = lambda _name: None,
) -> list[HostOutcome]:
    """Run an operation on many hosts in parallel; a failure on one does not affect the others.

    `ended` is called with the name of each host that is finished.
    """
    slots = threading.Semaphore(AT_ONCE)
    finished: queue.SimpleQueue[tuple[str, HostOutcome | Exception]] = queue.SimpleQueue()

    def one(host: HostAddress) -> None:
        with slots:
            try:
                finished.put((host.name, act(host)))
            except FlowError as error:
                finished.put((host.name, failure(host, error, report)))
            except Exception as error:  # noqa: BLE001 - raised below, in the waiting thread
                finished.put((host.name, error))

    # Daemon threads: Ctrl-C does not wait for them; commands on a host run to their end.
    for host in hosts:
        threading.Thread(target=one, args=(host,), daemon=True).start()
    outcomes = {}
    for _ in hosts:
        name, outcome = finished.get()
        outcomes[name] = outcome
        ended(name)
    return [_raise_if_exception(outcomes[host.name]) for host in hosts]


def failure(host: HostAddress, error: FlowError, report: Callable[[str, str], None]) -> HostOutcome:
    """Report an error on a host, and return it as the outcome."""
    report(host.name, f"error: {error.message}")
    if error.remedy:
        report(host.name, f"try: {error.remedy}")
    return HostOutcome(host.name, "failed", message=error.message, error=error)


def _raise_if_exception(outcome: HostOutcome | Exception) -> HostOutcome:
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def check_shared(settings: Settings, hosts: Sequence[HostAddress]) -> None:
    """Check that other hosts can reach the servers, before anything is changed.

    Raises:
        Refused: a URL refers to this machine only.
    """
    remote = [host.name for host in hosts if not host.bare.startswith(_LOCAL)]
    for name, url in (("state", settings.state), ("broker", settings.broker)):
        file = url.startswith(("sqlite:", "embedded:"))
        if file or (remote and is_local(url)):
            other = remote[0] if remote else "a host that is reached by ssh"
            raise Refused(
                f"{other} cannot reach the {name} {redact(url)}: it is local to this machine",
                remedy="set FLOWCTL_STATE and FLOWCTL_BROKER to servers that all hosts reach",
            )


def is_local(url: str) -> bool:
    """Return whether a server of a URL is reachable only from its own machine.

    >>> is_local("amqp://me@localhost/"), is_local("postgresql:///db"), is_local("amqp://mq/")
    (True, True, False)
    """
    parts = [urlsplit(node) for node in nodes_of(url)]
    listed = parse_qs(parts[0].query).get("host", [""])[0].split(",")
    hosts = [part.hostname for part in parts if part.hostname] or listed
    return any(not host or host.startswith(("/", *_LOCAL)) for host in hosts)


def check_name(facts: HostFacts, agents: Sequence[Agent]) -> None:
    """Check that no other agent has the name of the host, which will be the name of its agent.

    Raises:
        Refused: an agent of that name is running, and is not installed by `flowctl host` there.
    """
    taken = any(agent.name == facts.hostname and agent.status not in GONE for agent in agents)
    if taken and not facts.release:
        raise Refused(
            f'an agent "{facts.hostname}" is already running, '
            "on another host or started manually on this one",
            remedy="give the host a unique name, or stop that agent: "
            f"flowctl agent stop {facts.hostname}",
        )


def outcome(host: HostAddress, done: str, began: Resident, agent: Agent) -> HostOutcome:
    """Return the outcome on a host whose agent runs."""
    return HostOutcome(
        host.name,
        done,
        agent=agent.name,
        status=agent.status,
        release=began.release,
        keeper=began.keeper,
        message=agent.sentence,
    )


def examine(shell: Shell, host: HostAddress) -> HostFacts:
    """Return the facts about a host.

    Raises:
        Refused: it has no suitable Python, and cannot get one.
    """
    facts = probe(shell, host)
    host_install.check_python(facts)
    return facts


def prepare(shell: Shell, facts: HostFacts, sent: WheelSet) -> str:
    """Install this version beside the active one, unless it is there.

    Returns the name of its release.
    """
    present = [name for name in (facts.release, *facts.built) if name not in facts.stale]
    release = next((name for name in present if host_install.same_release(name, sent.own.name)), "")
    if not release:
        release = f"{sent.own.name}-{secrets.token_hex(2)}"
        _build(shell, facts, f"{facts.path}/{release}", host_python.provide(shell, facts), sent)
    if facts.release not in ("", release):
        _keep_extensions(shell, f"{facts.path}/{facts.release}", f"{facts.path}/{release}")
    if sent.secret_keys:
        file = f"{facts.path}/{release}/{host_install.SECRET_KEYS}"
        shell.send(sent.secret_keys.encode(), file)
    return release


def check_apps(shell: Shell, facts: HostFacts, release: str) -> None:
    """Let a release that is not active yet build the environments of the apps of a host.

    Raises:
        Refused: an app would not work with it.
    """
    if facts.release not in ("", release):
        shell.report("building the environments of its apps")
        command = [f"{facts.path}/{release}/bin/flowctl", "resident", "check"]
        shell.run(command, timeout=_CHECK_TIMEOUT)


def prepare_return(shell: Shell, facts: HostFacts, failed: str) -> None:
    """Undo what keeps a host's earlier release from working, after a new one has `failed`."""
    _run_step_of_return("prepare", shell, facts, failed)


def finish_return(shell: Shell, facts: HostFacts, failed: str) -> None:
    """Start the daemons that a host's earlier release cannot run, from the `failed` one."""
    _run_step_of_return("finish", shell, facts, failed)


def _run_step_of_return(step: str, shell: Shell, facts: HostFacts, failed: str) -> None:
    if failed != facts.release:
        python = f"{facts.path}/{failed}/bin/python"
        earlier = f"{facts.path}/{facts.release}"
        shell.run([python, "-P", "-m", _RETURN, step, earlier], timeout=_CHECK_TIMEOUT)


def activate(
    control: Control,
    shell: Shell,
    facts: HostFacts,
    release: str,
    config: HostConfig | None = None,
    *,
    adds_api: bool = False,
) -> tuple[Resident, Agent]:
    """Let the daemons of a host run an installed release, and wait until its agent has registered.

    Without a configuration, the host keeps its URLs and options.

    Raises:
        Refused: a daemon cannot be started.
        TimedOut: the agent did not register in time.
    """
    file = f"{facts.path}/{release}/{host_install.CONFIG_FILE}"
    if config is None:
        copy_config(shell, f"{facts.path}/{host_install.CONFIG_FILE}", file)
    else:
        shell.send(msgspec.json.encode(config), file)
    return start_release(control, shell, facts, release, adds_api=adds_api)


def copy_config(shell: Shell, source: str, target: str) -> None:
    """Copy a configuration file on a host, in one step and readable by its owner only."""
    script = 'umask 077; cat -- "$1" > "$2.new" && mv -f -- "$2.new" "$2"'
    shell.run(["sh", "-c", script, "sh", source, target])


def start_release(
    control: Control, shell: Shell, facts: HostFacts, release: str, *, adds_api: bool = False
) -> tuple[Resident, Agent]:
    """Activate a release whose folder contains a configuration; raises as `activate` does."""
    folder = f"{facts.path}/{release}"
    fleet.recall_agents(control, [facts.hostname])
    activate = [f"{folder}/bin/flowctl", "resident", "settle", *(["--api"] if adds_api else [])]
    began = host_install.answer(shell.run(activate, timeout=LONG), Resident)
    if began.is_restarted:
        shell.report(f"agent {began.agent} started; waiting until it registers")
    agent = _await_agent(control, shell, folder, began)
    shell.report(f"agent {agent.name} is {agent.status} with {plural(agent.slots, 'slot')}")
    return began, agent


def check_scheduler(shell: Shell, folder: str) -> None:
    """Check that the scheduler of a host runs.

    Raises:
        Refused: it has ended.
    """
    if scheduler_error := look(shell, folder).scheduler_error:
        raise Refused(
            f"the scheduler ended: {scheduler_error}", remedy="flowctl doctor on that host"
        )


def probe(shell: Shell, host: HostAddress) -> HostFacts:
    """Return the facts about a host, with any Python or none."""
    command = ["sh", "-c", host_install.PROBE, "sh", host.path, host.python]
    return host_install.answer(shell.run(command), HostFacts)


def status(control: Control | None, host: HostAddress, report: Report) -> HostOutcome:
    """Return the state of flowctl on a host; without a database, that of its agent is unknown.

    Raises:
        NotFound: it is not installed there.
    """
    with connect(host, report) as shell:
        facts = require_installed(shell, host)
        there = look(shell, f"{facts.path}/{host_install.CURRENT}")
    agent = find_agent(control, there.agent) if control else None
    ended = there.scheduler_error and f"the scheduler ended: {there.scheduler_error}"
    return HostOutcome(
        host.name,
        "runs" if there.pid else "ended",
        agent=there.agent,
        status=agent.status if agent else "unknown",
        release=there.release,
        keeper=there.keeper,
        message=ended or there.sentence,
    )


def require_installed(shell: Shell, host: HostAddress) -> HostFacts:
    """Return the facts about a host that has flowctl.

    Raises:
        NotFound: it is not installed there.
    """
    facts = probe(shell, host)
    check_installed(host, facts)
    return facts


def check_installed(host: HostAddress, facts: HostFacts) -> None:
    """Raise `NotFound` unless a host has an active release."""
    if not facts.release:
        raise NotFound(
            "flowctl",
            f"{host.name}:{facts.path}",
            remedy="if it is installed elsewhere, add --path",
        )


def check_same(control: Control, shell: Shell, host: HostAddress, facts: HostFacts) -> None:
    """Check that a host has an installation for this cluster.

    If this user has other URLs, as through an SSH tunnel, its agent must send heartbeats to this
    database; a recovered backup has the same agents, but no heartbeats.

    Raises:
        NotFound: it has none.
        Refused: it belongs to another cluster.
    """
    if not facts.release or facts.config is None:
        raise NotFound(
            "flowctl",
            f"{host.name}:{facts.path}",
            remedy=f"flowctl host install {host.address}",
        )

    if facts.config.has_urls(control.settings.state, control.settings.broker):
        return

    there = look(shell, f"{facts.path}/{host_install.CURRENT}")
    agent = control.store.hosts.agents().get(there.agent)
    if (
        not there.pid
        or agent is None
        or agent.pid != there.pid
        or not _has_heartbeats(control, agent)
    ):
        raise Refused(
            "it belongs to another cluster, or uses other URLs for this one while its "
            "agent does not run",
            remedy="select its --context, or move it to this one: "
            f"flowctl host install {host.address}",
        )


def _has_heartbeats(control: Control, agent: HostAgent) -> bool:
    def look() -> waiting.ConditionState:
        now = control.store.hosts.agents().get(agent.name, agent)
        return waiting.ConditionState(now.heartbeat_at != agent.heartbeat_at, "no heartbeat")

    try:
        waiting.until(look, control.clock, timeout=SILENCE, longest=0.5)
    except TimedOut:
        return False
    return True


def _build(shell: Shell, facts: HostFacts, folder: str, python: str, sent: WheelSet) -> None:
    files = {wheel.file: wheel.content for wheel in (sent.own, sent.pip) if wheel}
    files[host_install.VERSIONS] = wheels.tested_versions()
    pip = sent.pip.file if sent.pip else ""
    try:
        for step in host_install.build(facts, folder, python=python, wheel=sent.own.file, pip=pip):
            if step.description:
                shell.report(step.description)
            if step.send:
                shell.send(files[step.send], step.to)
            else:
                shell.run(step.run, timeout=LONG)
    except FlowError:
        shell.run(["rm", "-rf", "--", folder])
        raise


def _keep_extensions(shell: Shell, earlier: str, folder: str) -> None:
    program = [
        f"{folder}/bin/python",
        "-P",
        "-m",
        "flowctl.features.hosts.services.installed_extensions",
    ]
    if names := host_install.answer(shell.run([*program, earlier], timeout=LONG), list[str]):
        shell.report(f"kept the extensions and what they need: {', '.join(names)}")


def look(shell: Shell, folder: str) -> Resident:
    """Return the state of the daemons of a host, as the release in `folder` sees it."""
    return host_install.answer(shell.run([f"{folder}/bin/flowctl", "resident", "look"]), Resident)


def find_agent(control: Control, name: str) -> Agent | None:
    """Return an agent; None if the cluster has none of this name."""
    return next((agent for agent in fleet.agents(control) if agent.name == name), None)


def _await_agent(control: Control, shell: Shell, folder: str, began: Resident) -> Agent:
    """Wait until the started process has registered in the state database."""
    there = began
    deadline = control.clock.monotonic() + START_TIMEOUT

    def is_registered() -> waiting.ConditionState:
        agent = find_agent(control, there.agent)
        has_reported = bool(agent and agent.pid == there.pid and agent.status not in GONE)
        return waiting.ConditionState(has_reported, there.sentence)

    while True:
        try:
            waiting.until(is_registered, control.clock, timeout=_LOOK, longest=0.5)
            return fleet.agent(control, there.agent)
        except TimedOut:
            there = look(shell, folder)
        if not there.pid or control.clock.monotonic() > deadline:
            how = "ended" if not there.pid else f"has not registered after {START_TIMEOUT:g} s"
            raise TimedOut(
                f"agent {there.agent} {how}: {there.sentence}",
                remedy="flowctl doctor on that host",
            )
