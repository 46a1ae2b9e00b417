"""Starts, finds and stops the daemons of `flowctl up` on this machine.

Their pids and start times are recorded in the run directory, so that `down` never stops another
process that reused a pid.
"""

import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.config import app_settings, passwords
from flowctl.base.config.paths import Paths
from flowctl.base.config.settings import LINE, Settings
from flowctl.base.daemons.workers import agent_folder, agent_heartbeat, stop_marker
from flowctl.base.system import platforms, procfs
from flowctl.base.system.files import write_atomically
from flowctl.base.system.users import own_id
from flowctl.errors import Conflict, Refused, TimedOut
from flowctl.model.states import ALIVE, Desired
from flowctl.services.control import Control
from flowctl.services.daemons.host_limits import usable_cores
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import fleet

MIN_SLOTS = 32
GRACE = 45.0
"""Seconds for a daemon to stop.

For an agent or worker they count from its last heartbeat, because it waits for calls.
"""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """A daemon that runs, or ran, on this machine, or a worker without an agent."""

    name: str
    """`scheduler`, or the name of the agent or worker."""
    program: str
    """`agentd`, `schedulerd` or `worker`."""
    pid: int
    started: str
    """Its start time, which distinguishes it from another process with the same pid."""
    log: str
    options: tuple[str, ...] = ()
    """Its command-line options."""
    logins: tuple[str, ...] = ()
    """The users and servers in its URLs, without passwords."""


def default_slots() -> int:
    """Return the default number of slots of a local agent.

    It is higher than the number of cores, since idle processors hold slots, too.
    """
    return max(MIN_SLOTS, usable_cores())


class StartRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The daemons to start."""

    agents: tuple[str, ...]
    """Names."""
    slots: int = 0
    """The slots of each agent; 0 means the default."""
    options: tuple[str, ...] = ("--stop-workers",)
    """Additional options of each agent."""
    scheduler: bool = True
    environment: dict[str, str] = {}
    """Additional environment variables of the daemons."""
    scheduler_environment: dict[str, str] = {}
    """Those of the scheduler only."""


def record_file(paths: Paths) -> Path:
    """Return the file that records the daemons."""
    return paths.run / "up.json"


def recorded_daemons(paths: Paths) -> list[Member]:
    """Return all recorded daemons, running or not."""
    try:
        return decoding.decode(record_file(paths).read_bytes(), list[Member])
    except OSError, msgspec.MsgspecError:
        return []


def alive(paths: Paths) -> list[Member]:
    """Return the running daemons."""
    return [member for member in recorded_daemons(paths) if is_alive(member)]


def is_alive(member: Member) -> bool:
    """Return whether a daemon runs: a process with its pid and its start time exists."""
    return bool(member.started) and start_of(member.pid) == member.started


def start_of(pid: int) -> str:
    """Return the start time of a process; empty if it does not exist."""
    stat = procfs.stat(pid)
    return str(stat.started) if stat else ""


def start(settings: Settings, order: StartRequest, *, detached: bool) -> list[Member]:
    """Start the scheduler and the agents; without `detached` they end with this process.

    If some daemons of an earlier start still run, the missing ones are started again with their
    options. Returns the daemons that were started now.

    Raises:
        Conflict: they run already, and so cannot end with this process.
    """
    settings.paths.make()
    running, gone = _running_and_missing(settings.paths, detached=detached)
    to_start = gone if running else _plan_daemons(order)
    variables = {
        "agentd": _own_code(settings) | order.environment,
        "schedulerd": order.environment | order.scheduler_environment,
    }
    members = [
        _spawn(settings, member, variables[member.program], detached=detached)
        for member in to_start
    ]
    _record(settings.paths, [*running, *members])
    return members


def _own_code(settings: Settings) -> dict[str, str]:
    """Return the variable with which an agent on SQLite runs all apps as this person."""
    is_personal = settings.state.startswith("sqlite:") and not settings.app_users
    return {"FLOWCTL_APP_USERS": f"{app_settings.ALL}={own_id()}"} if is_personal else {}


def check_same_cluster(settings: Settings) -> None:
    """Check that the running daemons use the database server of a context on the command line.

    Contexts without a home share the record of the daemons.

    Raises:
        Conflict: they belong to another cluster.
    """
    if settings.origin.get("context") != LINE:
        return
    server = passwords.login_of(settings.state).rpartition("@")[2]
    for member in alive(settings.paths):
        if member.logins and member.logins[0].rpartition("@")[2] != server:
            raise Conflict(
                f"the daemons on this machine do not belong to context {settings.context}",
                remedy="select the context in which they were started",
            )


def check_same_options(paths: Paths, agents: Sequence[str], slots: int) -> None:
    """Check that the running daemons match the requested names and slots, if given.

    Raises:
        Conflict: other agents run, or they have other slots.
    """
    if not (running := alive(paths)):
        return
    before = [member for member in recorded_daemons(paths) if member.program == "agentd"]
    is_other = agents and {member.name for member in before} != set(agents)
    if is_other or (slots and any(member.options[-1:] != (str(slots),) for member in before)):
        names = ", ".join(member.name for member in running)
        raise Conflict(f"already up with other options: {names}", remedy="flowctl down, then up")


def _offer(slots: int) -> tuple[str, ...]:
    """Return the options for the slots of an agent; they are the last ones."""
    return ("--slots", str(slots)) if slots else ()


def _running_and_missing(paths: Paths, *, detached: bool) -> tuple[list[Member], list[Member]]:
    """Return the running and the missing daemons; a second `up` in the foreground is refused."""
    running = alive(paths)
    gone = [member for member in recorded_daemons(paths) if member not in running]
    if running and not detached:
        raise _already_running(running, gone)
    return running, gone


def recall(control: Control, order: StartRequest, *, detached: bool) -> None:
    """Cancel earlier stop requests of the agents that `start` will start.

    Raises:
        Conflict: as `start` does.
        TimedOut: a stopping agent still finishes its calls.
    """
    paths = control.settings.paths
    running, gone = _running_and_missing(paths, detached=detached)
    _await_leaving(control, paths)
    names = [member.name for member in (*running, *gone)] if running else order.agents
    fleet.recall_agents(control, names)


def _await_leaving(control: Control, paths: Paths) -> None:
    """Wait until stopping agents have ended, since only then they can be started again."""
    requested = {
        agent.name
        for agent in control.store.fleet.agents()
        if agent.requested_status is Desired.STOPPED
    }

    def look() -> waiting.ConditionState:
        agents = [member for member in alive(paths) if member.program == "agentd"]
        names = [
            member.name
            for member in agents
            if member.name in requested or stop_marker(paths, member.pid, member.started).exists()
        ]
        sentence = f"agent {names[0]} is stopping" if names else ""
        remedy = "flowctl ls calls --status running shows why; flowctl down --force ends the calls"
        return waiting.ConditionState(not names, sentence, remedy=remedy)

    waiting.until(look, control.clock, timeout=GRACE)


def _already_running(running: Sequence[Member], gone: Sequence[Member]) -> Conflict:
    names = ", ".join(member.name for member in running)
    if not gone:
        return Conflict(f"already up: {names}", remedy="flowctl down")
    ended = ", ".join(member.name for member in gone)
    return Conflict(
        f"already up: {names}; no longer running: {ended}",
        remedy="flowctl up -d starts what is missing",
    )


def _plan_daemons(order: StartRequest) -> list[Member]:
    """Return the daemons of an order, not started yet."""
    agents = [
        _planned_daemon("agentd", name, "--name", name, *order.options, *_offer(order.slots))
        for name in order.agents
    ]
    return [_planned_daemon("schedulerd", "scheduler"), *agents] if order.scheduler else agents


def _planned_daemon(program: str, name: str, *options: str) -> Member:
    return Member(name=name, program=program, pid=0, started="", log="", options=options)


def _spawn(
    settings: Settings, member: Member, variables: dict[str, str], *, detached: bool
) -> Member:
    platforms.require_daemons()

    program = member.program
    name = member.name
    log = settings.paths.logs / (
        f"{program}-{name}.log" if program == "agentd" else f"{program}.log"
    )
    environment = {**os.environ, **settings.environment(), **variables}
    if detached:  # the limit is for supervisors that kill; `down` waits unless it is forced
        environment.pop("FLOWCTL_DRAIN_TIMEOUT", None)
    with log.open("ab") as stream:
        child = subprocess.Popen(
            [sys.executable, "-P", "-m", program, *member.options],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stream,
            stderr=stream,
            start_new_session=True,
            preexec_fn=None if detached else _end_with_parent,
        )
    # The child is followed by pid and start time; Popen's own bookkeeping would warn at exit.
    child.returncode = 0
    logins = tuple(map(passwords.login_of, (settings.state, settings.broker)))
    return msgspec.structs.replace(
        member, pid=child.pid, started=start_of(child.pid), log=str(log), logins=logins
    )


def _end_with_parent() -> None:
    """Let the kernel stop this child when its parent ends for any reason."""
    ctypes.CDLL(None).prctl(1, signal.SIGTERM)  # PR_SET_PDEATHSIG


def _record(paths: Paths, members: Sequence[Member]) -> None:
    write_atomically(record_file(paths), msgspec.json.encode(members), is_durable=False)


def await_ready(control: Control, members: Sequence[Member], *, timeout: float = 90.0) -> str:
    """Wait until all agents run and a scheduler is the leader.

    Raises:
        Refused: one of them ended; the message holds the end of its log.
        TimedOut: they were not ready in time.
    """
    try:
        return waiting.until(lambda: _readiness(control, members), control.clock, timeout=timeout)
    except TimedOut as error:
        raise TimedOut(error.message, remedy="flowctl doctor") from error


def _readiness(control: Control, members: Sequence[Member]) -> waiting.ConditionState:
    for member in members:
        reap(member)
        if not is_alive(member):
            raise Refused(
                f"{member.program} ended: {last_words(member)}", remedy=f"read {member.log}"
            )

    serving = {
        agent.name: agent.pid for agent in control.store.fleet.agents() if agent.status in ALIVE
    }
    for member in members:
        if member.program == "agentd" and serving.get(member.name) != member.pid:
            return waiting.ConditionState(False, f"agent {member.name} is not running yet")

    lease = control.store.scheduling.lease()
    if lease is None or lease.expires_at <= control.clock.now():
        return waiting.ConditionState(False, "no scheduler is the leader yet")

    return waiting.ConditionState(True, "ready")


def last_words(member: Member) -> str:
    """Return the last line that a daemon logged."""
    try:
        lines = Path(member.log).read_text(errors="replace").splitlines()
    except OSError:
        return "it wrote no log"
    last = next((line.strip() for line in reversed(lines) if line.strip()), "its log is empty")
    return message_of(last)


def message_of(line: str) -> str:
    """Return the message of a log line in JSON, and any other line as it is."""
    try:
        return str(decoding.decode(line, dict[str, Any])["message"])
    except msgspec.MsgspecError, KeyError:
        return line


def stop(
    paths: Paths,
    members: Sequence[Member],
    clock: Clock,
    *,
    force: bool = False,
    on_wait: Callable[[], None] = lambda: None,
) -> list[Member]:
    """Stop these daemons, agents first, and wait for their end; return those that had to be killed.

    Running calls finish first, unless `force` interrupts them. `on_wait` is called every second
    while agents have not ended. The record is kept while other daemons are running.
    """
    others = [member for member in alive(paths) if member not in members]
    killed: list[Member] = []

    for program in ("agentd", "schedulerd"):
        group = [member for member in members if member.program == program and is_alive(member)]
        for member in group:
            _request_stop(paths, member)
            if force and program == "agentd":
                signal_member(member, signal.SIGINT)  # a second SIGTERM might merge with the first

        files = {member: agent_heartbeat(agent_folder(paths, member.name)) for member in group}
        killed += await_end(files, clock, on_wait if program == "agentd" else lambda: None)

    if not others:
        for marker in paths.run.glob("up-*.stopping"):
            marker.unlink(missing_ok=True)
        record_file(paths).unlink(missing_ok=True)
    return killed


def _request_stop(paths: Paths, member: Member) -> None:
    """Send SIGTERM only once, however often it is requested: a second one interrupts calls."""
    try:
        stop_marker(paths, member.pid, member.started).touch(exist_ok=False)
    except FileExistsError:
        return
    except OSError:
        pass  # daemons must stop on a full disk, too
    signal_member(member, signal.SIGTERM)


def _changed_at(file: Path) -> int:
    try:
        return file.stat().st_mtime_ns
    except OSError:
        return 0


def await_end(
    group: Mapping[Member, Path], clock: Clock, on_wait: Callable[[], None]
) -> list[Member]:
    """Wait for processes to end while they renew these heartbeat files.

    Kills and returns those that stop renewing them.
    """
    beats: list[int] = []
    deadline = 0.0
    reported_at = clock.monotonic()

    def look() -> waiting.ConditionState:
        nonlocal beats, deadline, reported_at
        for member in group:
            reap(member)
        left = [member for member in group if is_alive(member)]
        now = clock.monotonic()
        if beats != (latest := [_changed_at(group[member]) for member in left]):
            beats = latest
            deadline = now + GRACE
        if left and now >= reported_at + 1:
            reported_at = now
            on_wait()
        return waiting.ConditionState(not left or now > deadline, f"{len(left)} left")

    waiting.until(look, clock)
    left = [member for member in group if is_alive(member)]
    for member in left:
        signal_member(member, signal.SIGKILL)
        reap(member)
    return left


def signal_member(member: Member, number: signal.Signals) -> None:
    """Send a signal to a daemon if it is still running."""
    if is_alive(member):
        with suppress(ProcessLookupError):
            os.kill(member.pid, number)


def reap(member: Member) -> None:
    """Reap a daemon that was a child process, so that it does not stay as a zombie."""
    with suppress(ChildProcessError):
        os.waitpid(member.pid, os.WNOHANG)
