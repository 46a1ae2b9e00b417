"""Installs, upgrades, inspects and removes flowctl on other hosts over SSH.

`planning.host_install` decides on the steps; they are executed here, on several hosts in parallel.
"""

from __future__ import annotations

import queue
import secrets
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from urllib.parse import parse_qs, urlsplit

import msgspec

from flowctl.config.addresses import nodes_of
from flowctl.config.settings import Settings, redact
from flowctl.errors import FlowError, NotFound, Refused, TimedOut
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.hosts import SCHEDULER
from flowctl.model.states import GONE, Desired
from flowctl.planning import host_install
from flowctl.planning.host_install import HostConfig, HostFacts, RequestedOptions
from flowctl.services import waiting
from flowctl.services.cluster import fleet, running_calls
from flowctl.services.control import Control
from flowctl.services.hosts import addresses, wheels
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.host_daemons import RemovableFiles, Resident
from flowctl.services.hosts.ssh import LONG, Shell, reach
from flowctl.services.hosts.wheels import Wheel
from flowctl.text.formatting import plural

AT_ONCE = 50
"""Hosts that are served at the same time."""
START_TIMEOUT = 60.0
"""Seconds for a started agent to register in the state database."""
_LOOK = 5.0
_LOCAL = ("localhost", "127.", "::1", "0.0.0.0")

Report = Callable[[str], None]


@dataclass(frozen=True)
class HostOutcome:
    """The outcome on one host."""

    host: str
    done: str
    """`require_installed`, `upgraded`, `changed`, `unchanged`, `removed` ..., or `failed`."""
    agent: str = ""
    status: str = ""
    release: str = ""
    keeper: str = ""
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
    found = {}
    for _ in hosts:
        name, outcome = finished.get()
        found[name] = outcome
        ended(name)
    return [_sound(found[host.name]) for host in hosts]


def failure(host: HostAddress, error: FlowError, report: Callable[[str, str], None]) -> HostOutcome:
    """Report an error on a host, and return it as the outcome."""
    report(host.name, f"error: {error.message}")
    if error.remedy:
        report(host.name, f"try: {error.remedy}")
    return HostOutcome(host.name, "failed", message=error.message, error=error)


def _sound(outcome: HostOutcome | Exception) -> HostOutcome:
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


def check_name(found: HostFacts, agents: Sequence[Agent]) -> None:
    """Check that no other agent has the name of the host, which will be the name of its agent.

    Raises:
        Refused: an agent of that name is running, and is not installed by `flowctl host` there.
    """
    taken = any(agent.name == found.hostname and agent.status not in GONE for agent in agents)
    if taken and not found.release:
        raise Refused(
            f'an agent "{found.hostname}" is already running, on another host or started manually on this one',
            remedy="give the host a unique name, or stop that agent: "
            f"flowctl agent stop {found.hostname}",
        )


def install(
    control: Control, host: HostAddress, requested: RequestedOptions, sent: WheelSet, report: Report
) -> HostOutcome:
    """Install flowctl on a host, or change its installation, and wait until its agent has registered.

    Raises:
        Refused: the host cannot have it.
        TimedOut: the agent did not register in time.
    """
    with reach(host.address, key=host.key, report=report) as shell:
        found = examine(shell, host)
        check_name(found, fleet.agents(control))
        order = host_install.merge_config(
            found.order, requested, state=control.settings.state, broker=control.settings.broker
        )
        roles = (SCHEDULER,) if order.scheduler else ()
        recorded = msgspec.structs.replace(host, agent=found.hostname, roles=roles)
        with addresses.installing(control, recorded):
            release = prepare(shell, found, host, sent)
            began, agent = activate(control, shell, found, release, order)
    done = (
        "installed" if not found.release else "upgraded" if release != found.release else "changed"
    )
    return outcome(host, done if began.is_restarted else "unchanged", began, agent)


def outcome(host: HostAddress, done: str, began: Resident, agent: Agent) -> HostOutcome:
    """Return the outcome on a host whose agent runs."""
    return HostOutcome(
        host.name, done, agent=agent.name, status=agent.status, release=began.release,
        keeper=began.keeper, message=agent.sentence,
    )  # fmt: skip


def examine(shell: Shell, host: HostAddress) -> HostFacts:
    """Return the facts about a host.

    Raises:
        Refused: its python is too old.
    """
    found = _probe(shell, host)
    host_install.check_python(found)
    return found


def prepare(shell: Shell, found: HostFacts, host: HostAddress, sent: WheelSet) -> str:
    """Install this version beside the active one, unless it is active; return the name of its release."""
    release = found.release
    if not host_install.same_release(release, sent.own.name):
        release = f"{sent.own.name}-{secrets.token_hex(2)}"
        _build(shell, found, f"{found.path}/{release}", host.python, sent)
        if found.release:
            _keep_extensions(shell, f"{found.path}/{found.release}", f"{found.path}/{release}")
    if sent.secret_keys:
        file = f"{found.path}/{release}/{host_install.SECRET_KEYS}"
        shell.send(sent.secret_keys.encode(), file)
    return release


def activate(
    control: Control, shell: Shell, found: HostFacts, release: str, order: HostConfig
) -> tuple[Resident, Agent]:
    """Let the daemons of a host run an installed release, and wait until its agent has registered.

    Raises:
        Refused: a daemon cannot be started.
        TimedOut: the agent did not register in time.
    """
    folder = f"{found.path}/{release}"
    shell.send(msgspec.json.encode(order), f"{folder}/{host_install.ORDER}")
    fleet.recall_agents(control, [found.hostname])
    activate = [f"{folder}/bin/flowctl", "resident", "settle"]
    began = host_install.answer(shell.run(activate, timeout=LONG), Resident)
    if began.is_restarted:
        shell.report(f"agent {began.agent} started; waiting until it registers")
    agent = _await_agent(control, shell, folder, began)
    shell.report(f"agent {agent.name} is {agent.status} with {plural(agent.slots, 'slot')}")
    return began, agent


def check_scheduler(shell: Shell, folder: str) -> None:
    """Check that the scheduler of a host runs; one that waits for its turn is not in the database.

    Raises:
        Refused: it has ended.
    """
    if scheduler_error := _look(shell, folder).scheduler_error:
        raise Refused(
            f"the scheduler ended: {scheduler_error}", remedy="flowctl doctor on that host"
        )


def status(control: Control, host: HostAddress, report: Report) -> HostOutcome:
    """Return the state of flowctl on a host.

    Raises:
        NotFound: it is not installed there.
    """
    with reach(host.address, key=host.key, report=report) as shell:
        found = require_installed(shell, host)
        there = _look(shell, f"{found.path}/{host_install.CURRENT}")
    agent = _agent(control, there.agent)
    ended = there.scheduler_error and f"the scheduler ended: {there.scheduler_error}"
    return HostOutcome(
        host.name, "runs" if there.pid else "ended",
        agent=there.agent, status=agent.status if agent else "unknown",
        release=there.release, keeper=there.keeper, message=ended or there.sentence,
    )  # fmt: skip


def remove(control: Control, host: HostAddress, report: Report, *, purge: bool) -> HostOutcome:
    """Remove flowctl from a host, after its work moved to other hosts; other files are kept.

    Raises:
        NotFound: it is not installed there.
    """
    control.may_write()
    with reach(host.address, key=host.key, report=report) as shell:
        found = require_installed(shell, host)
        current = f"{found.path}/{host_install.CURRENT}/bin/flowctl"
        there = _look(shell, f"{found.path}/{host_install.CURRENT}")
        if there.pid:
            _empty(control, there.agent, report)
        words = [current, "resident", "leave", *(["--purge"] if purge else [])]
        remains = host_install.answer(shell.run(words, timeout=LONG), RemovableFiles)
        shell.run(["rm", "-rf", "--", *remains.ours], timeout=LONG)
        if remains.others:
            report(f"not removed: {', '.join(remains.others)}")
        else:
            shell.run(["rmdir", "--", found.path])
    reason = ""
    try:
        if _agent(control, there.agent):
            fleet.remove_agent(control, there.agent)
    except Refused as error:
        reason = f"{error.message}; flowctl agent rm {there.agent} removes it"
    return HostOutcome(host.name, "removed", agent=there.agent, message=reason)


def _probe(shell: Shell, host: HostAddress) -> HostFacts:
    return host_install.answer(
        shell.run([host.python, "-c", host_install.PROBE, host.path]), HostFacts
    )


def require_installed(shell: Shell, host: HostAddress) -> HostFacts:
    """Return the facts about a host that has flowctl.

    Raises:
        NotFound: it is not installed there.
    """
    found = _probe(shell, host)
    if not found.release:
        raise NotFound(
            "flowctl",
            f"{host.name}:{found.path}",
            remedy="if it is installed elsewhere, add --path",
        )
    return found


def check_same(settings: Settings, host: HostAddress, found: HostFacts) -> None:
    """Check that a host has an installation for this cluster.

    Raises:
        NotFound: it has none.
        Refused: it belongs to another cluster.
    """
    if not found.release or found.order is None:
        raise NotFound(
            "flowctl",
            f"{host.name}:{found.path}",
            remedy=f"flowctl host install {host.address}",
        )
    if found.order.cluster != host_install.cluster(settings.state, settings.broker):
        raise Refused(
            "it belongs to another cluster, or uses other URLs for this one",
            remedy=f"select its --context, or move it to this one: flowctl host install {host.address}",
        )


def _build(shell: Shell, found: HostFacts, folder: str, python: str, sent: WheelSet) -> None:
    files = {wheel.file: wheel.content for wheel in (sent.own, sent.pip) if wheel}
    pip = sent.pip.file if sent.pip else ""
    try:
        for step in host_install.build(found, folder, python=python, wheel=sent.own.file, pip=pip):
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
    program = [f"{folder}/bin/python", "-P", "-m", "flowctl.services.hosts.installed_extensions"]
    if names := host_install.answer(shell.run([*program, earlier], timeout=LONG), list[str]):
        shell.report(f"kept the extensions and what they need: {', '.join(names)}")


def _look(shell: Shell, folder: str) -> Resident:
    return host_install.answer(shell.run([f"{folder}/bin/flowctl", "resident", "look"]), Resident)


def _agent(control: Control, name: str) -> Agent | None:
    return next((agent for agent in fleet.agents(control) if agent.name == name), None)


def _await_agent(control: Control, shell: Shell, folder: str, began: Resident) -> Agent:
    """Wait until the started process has registered in the state database."""
    there, deadline = began, control.clock.monotonic() + START_TIMEOUT

    def look() -> waiting.ConditionState:
        agent = _agent(control, there.agent)
        has_reported = bool(agent and agent.pid == there.pid and agent.status not in GONE)
        return waiting.ConditionState(has_reported, there.sentence)

    while True:
        try:
            waiting.until(look, control.clock, timeout=_LOOK, longest=0.5)
            return fleet.agent(control, there.agent)
        except TimedOut:
            there = _look(shell, folder)
        if not there.pid or control.clock.monotonic() > deadline:
            how = "ended" if not there.pid else f"has not registered after {START_TIMEOUT:g} s"
            raise TimedOut(
                f"agent {there.agent} {how}: {there.sentence}",
                remedy="flowctl doctor on that host",
            )


def _empty(control: Control, name: str, report: Report) -> None:
    """Stop an agent after its running calls; without any, wait only for a while."""
    if _agent(control, name) is None:
        return
    fleet.request_agent(control, name, Desired.STOPPED)
    deadline = control.clock.monotonic() + START_TIMEOUT

    def look() -> waiting.ConditionState:
        nonlocal deadline
        agent, now = _agent(control, name), control.clock.monotonic()
        if agent is None or agent.status in GONE:
            return waiting.ConditionState(True, "")
        sentence = f"agent {name} finishes its running calls"
        calls = running_calls.describe(control, "agent", name)
        if calls and (control.clock.now() - agent.heartbeat_at).total_seconds() < START_TIMEOUT:
            deadline = now + START_TIMEOUT
            sentence = (
                f"agent {name} finishes {calls}; to interrupt: flowctl agent stop {name} --force"
            )
        if now >= deadline:
            report(f"agent {name} did not stop within {START_TIMEOUT:g} s and is terminated")
        return waiting.ConditionState(now >= deadline, sentence)

    waiting.until(look, control.clock, on_change=report, longest=0.5)
