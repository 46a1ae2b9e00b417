"""Synchronises the agent with the state database, in one thread so that no other waits for it.

Updates are queued by kind and object, the newest replaces older ones; a failed write is repeated
until it succeeds. Consecutive heartbeats of workers are written together. Assignments are read when
the revision changes, which the database announces, and periodically.
"""

import logging
import os
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing
from itertools import islice, takewhile
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING

import msgspec

from agentd.containers.engine import engine_name, find_engine
from agentd.host import processes, resources
from agentd.host.host_extensions import with_facts
from agentd.host.host_load import HostLoad
from agentd.host.process_memory import whole_mebibytes
from agentd.lookout import Lookout
from agentd.machine.daemon_actions import (
    DeleteWorker,
    FinishDeployment,
    ReportAgent,
    ReportDeployment,
    ReportWorker,
)
from agentd.machine.inputs import AssignmentsRead, DatabaseUnavailable
from agentd.supervisor.event_sources import QueueItem, StatusFileChanged
from flowctl.base.clock import Clock, host_offset
from flowctl.errors import (
    FlowError,
    Misconfigured,
    NotFound,
    SchemaMismatch,
    StateUnavailable,
)
from flowctl.model.cluster.extensions import HostExtension
from flowctl.model.cluster.fleet import AGENT_LEVEL, Agent, CallReport, Resources
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import AgentBeat, WorkerBeat
from flowctl.model.cluster.requests import FOR_AGENTS, Request, RequestKind
from flowctl.model.cluster.revisions import are_only_cancellations
from flowctl.model.states import AgentStatus, Desired

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
POLL = 0.15
"""Seconds between reads of the revision without change notifications."""
REST = 4.0
"""The same with them; a heartbeat takes the read along if half of that has passed."""
REREAD_INTERVAL = 10.0
"""Seconds between reads of unchanged assignments, if they are small: see `reread_interval`."""
READ_PAUSE_FACTOR = 4.0
"""Pause after reading the assignments, as a multiple of the time it took: all agents read at once.

A second read may follow at once: the scheduler reacts to a user's change with another one.
"""
LOOKOUT_INTERVAL = 1.5
"""Least seconds between two checks of the `Lookout`; each follows a read of the revision."""
RETRY_INTERVAL = 1.0
"""Seconds between attempts while the database is unavailable."""
WATCHED_INTERVAL = 3.5
"""Seconds for which it is assumed that somebody still watches the usage, or still does not."""
MAX_BEATS = 200
"""Most heartbeats of workers in one transaction, which blocks other writers of SQLite."""

Update = ReportAgent | ReportWorker | ReportDeployment | FinishDeployment | DeleteWorker


class _UsageWatch:
    """Finds out whether somebody watches the usage of workers."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._is_watched = False
        self._due = 0.0

    def check(self, control: Control) -> bool:
        """Return the answer, which is at most `WATCHED_INTERVAL` old."""
        now = self._clock.monotonic()
        if now >= self._due:
            self._due = now + WATCHED_INTERVAL
            watches = control.store.requests.open([RequestKind.USAGE], control.clock.now())
            self._is_watched = bool(watches)
        return self._is_watched


class StateSync(threading.Thread):
    """Writes updates to the state database and reads the assignments."""

    on_assignments: Callable[[Control, Sequence[Assignment]], None] | None = None
    """Called in this thread after each read, before the main thread gets the assignments."""
    _last_read = AssignmentsRead(())

    def __init__(
        self,
        opener: Callable[[], AbstractContextManager[Control]],
        description: AgentBeat,
        inbox: SimpleQueue[QueueItem],
        *,
        clock: Clock,
        folder: Path,
        measure_host: Callable[[Path], Resources] = resources.measure_host,
        extensions: Callable[[], tuple[HostExtension, ...]] = tuple,
        set_requests: Callable[[Sequence[Request]], None] = lambda _requests: None,
    ) -> None:
        super().__init__(name="link", daemon=True)
        self._opener = opener
        self._description = description
        self._inbox = inbox
        self._clock = clock
        self._folder = folder
        self._measure_host = measure_host
        self._extensions = extensions
        self._set_requests = set_requests

        self._meters: dict[str, resources.UsageMeter] = {}
        """By the name of the worker."""
        self._load = HostLoad()
        self._usage_watch = _UsageWatch(clock)

        self._updates: dict[tuple[object, ...], Update] = {}
        self._lock = threading.Lock()
        self._wake = threading.Event()
        self._changed = threading.Event()
        """Set if the database has announced a change since the last read of the revision."""
        self._read_interval = POLL
        self._stopping = threading.Event()

        self._outage = "not asked yet"
        """Why the database is unavailable; empty once the assignments were read."""
        self._revision = -1
        self._revision_read_at = self._lookout_due = 0.0
        self._read_after = (0.0, 0.0)
        """Earliest times of the next read and of the one after it."""
        self._assignments_read_at = 0.0  # 0 forces the next read
        self._reread_after = REREAD_INTERVAL
        self._requested = Desired.RUNNING

        self.lookout = Lookout(clock)

    def send(self, update: Update) -> None:
        """Queue an update; it replaces an older one of the same kind and object."""
        with self._lock:
            self._updates.pop(_update_key(update), None)
            self._updates[_update_key(update)] = update
        self._wake.set()

    def stop(self, grace: float) -> None:
        """Write the queued updates, within `grace` seconds, and end the thread."""
        self._stopping.set()
        self._wake.set()
        self.join(grace)

    def run(self) -> None:
        """Synchronise until `stop` is called."""
        with self._opener() as control, closing(control.store.listen(self._on_change)) as listener:
            while not self._stopping.is_set():
                self._read_interval = REST if listener.is_listening else POLL
                self._run_once(control)
                self._wake.wait(RETRY_INTERVAL if self._outage else self._seconds_until_read())
                self._wake.clear()
            self._run_once(control)

    def _on_change(self) -> None:
        self._changed.set()
        self._wake.set()

    def _seconds_until_read(self) -> float:
        """Return the seconds until the next read; queued updates do not delay it."""
        due = min(self._revision_read_at + self._read_interval, self.lookout.due)
        if self._changed.is_set():
            due = min(due, self._read_after[0])
        return max(0.0, due - self._clock.monotonic())

    def _run_once(self, control: Control) -> None:
        try:
            if self._outage:
                control.store.check_compatible()
            self._write_updates(control)
            self._read_assignments(control)
        except (StateUnavailable, SchemaMismatch, Misconfigured) as error:
            # Misconfigured: newer programs stored what this one cannot read.
            self._report_outage(f"{error}; {error.remedy}" if error.remedy else str(error))

    def _report_outage(self, reason: str) -> None:
        self.lookout.lose_sight()
        if reason != self._outage:
            self._inbox.put(DatabaseUnavailable(reason))
        self._outage = reason
        self._assignments_read_at = 0.0

    def _write_updates(self, control: Control) -> None:
        while updates := self._take_updates():
            try:
                self._write_unless_refused(control, updates)
            except StateUnavailable, SchemaMismatch:
                self._requeue(updates)
                raise

    def _write_unless_refused(self, control: Control, updates: Sequence[Update]) -> None:
        try:
            self._write(control, updates)
        except StateUnavailable, SchemaMismatch:
            raise
        except FlowError as error:
            if len(updates) == 1:
                # The object was deleted or belongs to another agent: the next read shows it.
                _log.info("%s was refused: %s", type(updates[0]).__name__, error)
                return
            for update in updates:  # one of them must not keep the others from being written
                self._write_unless_refused(control, [update])

    def _take_updates(self) -> list[Update]:
        """Remove and return the oldest update, or the oldest heartbeats of workers."""
        with self._lock:
            queued = self._updates.values()
            beats = takewhile(lambda update: isinstance(update, ReportWorker), queued)
            updates = list(islice(beats, MAX_BEATS)) or list(islice(queued, 1))
            for update in updates:
                del self._updates[_update_key(update)]
            return updates

    def _requeue(self, updates: Sequence[Update]) -> None:
        with self._lock:
            self._updates = {_update_key(update): update for update in updates} | self._updates

    def _write(self, control: Control, updates: Sequence[Update]) -> None:
        fleet = control.store.fleet
        match updates[0]:
            case ReportAgent() as update:
                self._write_heartbeat(control, update)
                if self._clock.monotonic() >= self._revision_read_at + REST / 2:
                    self._changed.set()  # saves a wake-up
            case ReportWorker():
                reports = (report for report in updates if isinstance(report, ReportWorker))
                fleet.beat_workers([self._with_usage(control, report) for report in reports])
            case ReportDeployment(key, status, reason, failed_version):
                fleet.report(key.deployment, key.network, status, reason, failed_version)
            case FinishDeployment(key):
                fleet.finish(key.deployment, key.network)
            case DeleteWorker(name):
                self._delete_worker(control, name)

    def _write_heartbeat(self, control: Control, update: ReportAgent) -> None:
        usages = [meter.last for meter in self._meters.values()]
        host = self._measure_host(self._folder)
        measured = self._load.add_to(host, usages, self._clock.monotonic())

        offset = round(host_offset(control.clock))
        extensions = self._extensions()
        copies = measured.written_copies
        if copies and control.has_accounts():  # the accounts of all networks can read a heartbeat
            copies = tuple(msgspec.structs.replace(copy, files=()) for copy in copies)
        agent = control.store.fleet.beat(
            msgspec.structs.replace(
                self._description,
                sentence=update.sentence,
                status=update.status,
                labels=with_facts(self._description.labels, extensions),
                resources=msgspec.structs.replace(
                    measured,
                    clock_offset=offset,
                    extensions=extensions,
                    written_copies=copies,
                ),
            )
        )
        if agent.requested_status is not self._requested:
            self._assignments_read_at = 0.0

    def _with_usage(self, control: Control, update: ReportWorker) -> WorkerBeat:
        beat = update.beat
        is_new = beat.name not in self._meters
        if is_new:
            self._meters[beat.name] = resources.UsageMeter()

        # A worker without a process may not be reported again for minutes.
        meter = self._meters[beat.name]
        has_others = meter.last.memory_by_pid.keys() != set(update.pids)
        # Over a moment, one tick of the kernel would look like a busy core to a scaling policy.
        is_due = meter.is_aged and (
            update.measure or has_others or self._usage_watch.check(control)
        )
        if is_due or is_new or not update.pids:
            meter.measure(update.pids, update.starting)

        usage = meter.last
        report = beat.call_report and _with_executor_memory(beat.call_report, usage)
        return msgspec.structs.replace(
            beat, cpu_percent=usage.cpu_percent, memory=usage.memory, call_report=report
        )

    def _delete_worker(self, control: Control, name: str) -> None:
        self._meters.pop(name, None)
        control.store.fleet.forget_worker(name)

    def _read_assignments(self, control: Control) -> None:
        """Read the revision if that is due, and the assignments if they may have changed."""
        now = self._clock.monotonic()
        if not self._outage and self._assignments_read_at and self._seconds_until_read():
            return
        self._changed.clear()  # before the read: a later change needs another one
        revision = control.store.revision()
        self._revision_read_at = now
        is_recent = (
            self._assignments_read_at and now < self._assignments_read_at + self._reread_after
        )
        if self._outage or not is_recent:
            self._list_assignments(control, revision, now)
        elif are_only_cancellations(self._revision, revision):
            self._pass_cancellations(control, revision)
        elif revision != self._revision:
            self._list_assignments(control, revision, now)
        if now >= self._lookout_due:
            self._lookout_due = now + LOOKOUT_INTERVAL
            was_alarmed = self.lookout.is_alarmed
            self.lookout.check(control)
            if self.lookout.is_alarmed and not was_alarmed:
                self._inbox.put(StatusFileChanged())  # the next tick wakes the workers

    def _pass_cancellations(self, control: Control, revision: int) -> None:
        """Let the main thread wake the workers; their assignments are the same."""
        cancelled = control.store.traffic.cancels.last_cancellation()
        self._revision = revision
        self._inbox.put(msgspec.structs.replace(self._last_read, last_cancellation=cancelled))

    def _list_assignments(self, control: Control, revision: int, now: float) -> None:
        """Read the assignments and the requests to this agent, and pass them to its main thread."""
        assignments = tuple(control.store.fleet.assignments(self._description.name))
        cancelled = control.store.traffic.cancels.last_cancellation()
        backups = control.store.requests.open([RequestKind.RECEIVED_MESSAGES], control.clock.now())
        self._requested = _requested_status(control, self._description.name)
        self._set_requests(control.store.requests.open(FOR_AGENTS, control.clock.now()))
        if self.on_assignments:
            self.on_assignments(control, assignments)
        self._revision = revision
        self._assignments_read_at = now
        self._outage = ""
        sockets = sum(len(assignment.sockets) for assignment in assignments)
        self._reread_after = reread_interval(len(assignments), sockets)
        backup = backups[0].id if backups else ""
        self._last_read = AssignmentsRead(assignments, self._requested, cancelled, backup)
        self._inbox.put(self._last_read)
        ended = self._clock.monotonic()
        rested_at = self._read_after[1]
        self._read_after = (rested_at, max(ended, rested_at) + READ_PAUSE_FACTOR * (ended - now))


def _with_executor_memory(report: CallReport, usage: resources.WorkerUsage) -> CallReport:
    if not report.executors:
        return report

    sizes = {pid: whole_mebibytes(size) for pid, size in usage.memory_by_pid.items() if pid}
    measured = tuple(
        msgspec.structs.replace(executor, memory=sizes.get(executor.pid))
        for executor in report.executors
    )
    return msgspec.structs.replace(report, executors=measured)


def reread_interval(assignments: int, sockets: int) -> float:
    """Return the seconds between reads without a change; a read costs time for each socket.

    >>> reread_interval(1, 5), reread_interval(1, 60), reread_interval(1000, 1000)
    (10.0, 60.0, 100.0)
    """
    return REREAD_INTERVAL * max(1.0, min(sockets / 5, 6.0), assignments / 100)


def _requested_status(control: Control, name: str) -> Desired:
    try:
        agent: Agent = control.store.fleet.agent(name)
    except NotFound:
        return Desired.RUNNING
    return agent.requested_status


def _update_key(update: Update) -> tuple[object, ...]:
    """Return what an update is about; only the newest update with the same key is kept."""
    match update:
        case ReportDeployment(key, _, _) | FinishDeployment(key):
            return type(update), key
        case DeleteWorker(name):
            return type(update), name
        case ReportWorker(beat, _, _):
            return type(update), beat.name
        case _:
            return (type(update),)


def describe_agent(
    name: str, *, slots: int, labels: dict[str, str], port: int, version: str
) -> AgentBeat:
    """Return the heartbeat of the agent `name` on this host, without what changes while it runs."""
    return AgentBeat(
        name=name,
        hostname=socket.gethostname(),
        boot_id=processes.boot_id(),
        pid=os.getpid(),
        version=version,
        slots=slots,
        labels=labels,
        port=port,
        sentence="",
        # Known from the start: without it the scheduler would move containers to other agents.
        resources=Resources(
            container_engine=engine_name(find_engine()), runs_projects=True, level=AGENT_LEVEL
        ),
        status=AgentStatus.STARTING,
    )
