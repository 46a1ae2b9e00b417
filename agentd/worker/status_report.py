"""Writes the status file of the worker, from which its agent learns its state and its troubles.

The file is written when the status changes, and otherwise every `REPEAT` seconds as a heartbeat.
"""

import logging
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import msgspec

from agentd.execution.identity import Identity
from agentd.machine.inputs import WorkerReport
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.status_file import notify_agent
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.pool import Pool
from agentd.worker.executors.process import Phase
from flowctl.base.system.files import write_atomically
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.fleet import (
    BLOCKED_LOOP,
    LONG_CALL,
    CallReport,
    ExecutorReport,
    ForkReport,
    LongCall,
    QueueWait,
    TaskUsage,
)
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import Desired, WorkerStatus

log = logging.getLogger(__name__)

WAITS_FOR_GPUS = "an executor waits for a GPU that another one still uses"
REPEAT = 1.9
"""Seconds after which an unchanged status is written again, as a heartbeat."""
_MOST_LONG_CALLS = 50


@dataclass(frozen=True, slots=True)
class WorkerSnapshot:
    """The state of the worker at one moment."""

    serving: int
    busy: int
    pids: tuple[int, ...]
    is_draining: bool
    is_paused: bool
    generation: int
    restarts: int
    at: float
    waits_for_gpus: bool = False
    """Whether executors cannot start until others have released their GPUs."""
    is_assigned: bool = True
    """Whether it consumes its queues; executors start before that."""
    starting_pids: tuple[int, ...] = ()
    blocked_at: str = ""
    """The line that recently blocked the event loop of an executor with many calls."""
    long_calls: tuple[LongCall, ...] = ()
    queue_waits: tuple[QueueWait, ...] = ()
    memory_repeats: int = 0
    forks: ForkReport | None = None
    first_call_bytes: int = 0
    executors: tuple[ExecutorReport, ...] = ()
    task_usage: tuple[TaskUsage, ...] = ()
    previous_generation: int = -1
    release_error: str = ""
    """See `WorkerReport` for both."""


def snapshot(
    pool: Pool,
    assignment: Assignment | None,
    now: float,
    *,
    is_draining: bool,
    canaries: Sequence[Pool] = (),
) -> WorkerSnapshot:
    """Return the present state of a worker with these executors and this assignment."""
    pools = (pool, *canaries)
    executors = [executor for side in pools for executor in side]
    processes = [executor.process for executor in executors]
    running = (call for executor in executors for call in executor.running_calls())

    return WorkerSnapshot(
        serving=pool.count_serving(),
        busy=sum(map(Pool.count_running, pools)),
        pids=tuple(process.pid for process in processes),
        starting_pids=tuple(
            process.pid for process in processes if process.phase is Phase.STARTING
        ),
        is_draining=is_draining,
        is_paused=is_paused(assignment),
        waits_for_gpus=pool.is_waiting,
        blocked_at=_blocking_line(pool, now),
        long_calls=_long_calls(running, now),
        memory_repeats=sum(side.count_memory_repeats(now) for side in pools),
        forks=pool.forks.report(pool.size),
        first_call_bytes=max(side.first_call_bytes(now) for side in pools),
        executors=tuple(map(_executor_report, executors)),
        previous_generation=pool.previous.generation if pool.previous else -1,
        release_error=pool.start_error if pool.previous and pool.serving_executors() else "",
        is_assigned=assignment is not None,
        generation=assignment.processor.generation if assignment else 0,
        restarts=assignment.processor.restarts if assignment else 0,
        at=now,
    )


def _blocking_line(pool: Pool, now: float) -> str:
    """Return the line that has recently blocked the event loop of an executor; empty if none."""
    for executor in pool:
        if now < executor.process.blocked_until:
            return executor.process.blocked_at
    return ""


def _executor_report(executor: Executor) -> ExecutorReport:
    process = executor.process
    calls = executor.running_calls()
    states = {Phase.READY: "busy" if calls else "idle", Phase.FORKING: "fork server"}
    state = states.get(process.phase, process.phase.value)
    if not calls:
        return ExecutorReport(pid=process.pid, state=state)

    oldest = calls[0]
    return ExecutorReport(
        pid=process.pid,
        state=state,
        calls=sum(len(call.members) or 1 for call in calls),
        call_id=oldest.message.id,
        socket=oldest.route.socket.name,
        started_at=oldest.started_at,
        line=oldest.line,
    )


def _long_calls(running: Iterable[ActiveCall], now: float) -> tuple[LongCall, ...]:
    """Return the long call of each socket that has not moved for the longest time."""
    long = [call for call in running if now - call.started >= LONG_CALL]
    by_socket: dict[str, LongCall] = {}
    for call in sorted(long, key=lambda call: _moved_at(call, now)):
        socket = call.route.socket.name
        if socket not in by_socket and call.started_at:
            by_socket[socket] = LongCall(
                id=call.message.id,
                socket=socket,
                since=call.started_at + timedelta(seconds=int(_moved_at(call, now) - call.started)),
                line=call.line,
                is_stream=call.stream is not None,
                batch_size=len(call.members),
                timeout=max(call.time_limit(call.route.processor.spec.timeout), call.own_timeout),
            )
    return tuple(by_socket.values())[:_MOST_LONG_CALLS]


def _moved_at(call: ActiveCall, now: float) -> float:
    """Return when a call last made progress: its start, or for a stream its last value."""
    if call.stream is None:
        return call.started
    # The consumers that a stream waits for are judged themselves.
    return now if call.stream.is_waiting else max(call.started, call.stream.moved_at)


def is_paused(assignment: Assignment | None) -> bool:
    """Return whether the worker is to start no calls."""
    return assignment is not None and assignment.deployment.requested_status is not Desired.RUNNING


class StatusReporter:
    """Counts calls, collects errors and writes the file."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._last_report: WorkerReport | None = None
        self._written_at = 0.0
        self._calls = 0
        self._failed = 0

        self.reason = ""
        """Why the executors cannot start; empty if they can."""
        self.executor_generation = 0
        self.project_generation = -1
        self.built_generation = -1

        self.outage = ""
        """Why state or broker are unavailable; empty if they are available."""
        self._outages: dict[str, str] = {}
        self._full_queue = ""
        """The full queue that outputs wait for; empty if there is none."""
        self._long_queue = ""
        """The long queue that streams wait for; empty if there is none."""
        self._store_trouble = ""
        """Why large values cannot be stored or fetched."""
        self._warning = ""
        """Why further executors cannot start while others serve."""

        self.is_idle = False
        """Whether the worker ends because it had no calls for a while."""

    def set_environment(self, identity: Identity) -> None:
        """Confirm the environment with which executors start from now on."""
        self.project_generation = identity.generation
        self.built_generation = identity.built_generation

    def count(self, calls: int, *, failed: int) -> None:
        """Count calls that ended, and how many of them failed."""
        self._calls += calls
        self._failed += failed

    def set_start_error(self, reason: str, *, serves: bool = False) -> None:
        """Set why executors cannot start, empty if they can; `serves`: whether others still run."""
        self.reason = "" if serves else reason
        self._warning = f"cannot start a new executor: {reason}" if serves and reason else ""

    def set_outage(self, source: str, why: str) -> bool:
        """Set why `source` is unavailable, empty if it is not; return whether `outage` changed."""
        self._outages[source] = why
        before = self.outage
        self.outage = next(filter(None, self._outages.values()), "")
        if self.outage != before:
            log.warning("%s", self.outage or "state and broker are available again")
        return self.outage != before

    def wait_for(self, queue: QueueName) -> None:
        """Set the full queue that outputs wait for; empty if there is none."""
        if queue != self._full_queue:
            self._full_queue = queue
            log.info("%s", self._wait_reason() or "all queues accept messages again")

    def hold_streams(self, queue: QueueName) -> None:
        """Set the long queue that streams wait for; empty if there is none."""
        self._long_queue = queue

    def wait_for_store(self, why: str) -> None:
        """Set why calls wait for the store of large values; empty if they do not."""
        if why != self._store_trouble:
            self._store_trouble = why
            log.warning("%s", why or "the value store is available again")

    def write(self, current: WorkerSnapshot, canary: tuple[str, str] = ("", "")) -> None:
        """Write the file; `canary` is the rollout that it reports on, and its error."""
        self._write_report(
            WorkerReport(
                pid=os.getpid(),
                status=self._status_of(current),
                executors=current.serving,
                busy=current.busy,
                reason=self.reason or self.outage or self._warning or self._wait_reason(current),
                generation=current.generation,
                restarts=current.restarts,
                executor_generation=self.executor_generation,
                project_generation=self.project_generation,
                built_generation=self.built_generation,
                previous_generation=current.previous_generation,
                release_error=current.release_error,
                calls=self._calls,
                failed=self._failed,
                at=current.at,
                executor_pids=current.pids,
                starting_pids=current.starting_pids,
                canary=canary[0],
                canary_error=canary[1],
                is_idle=self.is_idle,
                call_report=CallReport(
                    ended=self._calls,
                    long_calls=current.long_calls,
                    waits_for_queue=bool(self._full_queue or self._long_queue),
                    queue_waits=current.queue_waits,
                    memory_repeats=current.memory_repeats,
                    forks=current.forks,
                    first_call_bytes=current.first_call_bytes,
                    task_usage=current.task_usage,
                    executors=current.executors,
                ),
            ),
        )

    def wait_for_server(self, why: str, at: float) -> None:
        """Report that the worker cannot begin without the database or the broker."""
        self.set_outage("start", why)
        status = WorkerStatus.UNREACHABLE
        self._write_report(WorkerReport(pid=os.getpid(), status=status, reason=why, at=at))

    def end(self, at: float) -> None:
        """Report that the worker stopped normally."""
        self._write_report(
            WorkerReport(
                pid=os.getpid(),
                status=WorkerStatus.STOPPED,
                reason=self.reason,
                at=at,
                is_idle=self.is_idle,
            )
        )

    def _write_report(self, status: WorkerReport) -> None:
        comparable = msgspec.structs.replace(status, at=0.0)
        if comparable == self._last_report and status.at - self._written_at < REPEAT:
            return
        is_news = self._last_report is None or comparable.is_news_after(self._last_report)
        self._last_report = comparable
        self._written_at = status.at
        try:
            write_atomically(Path(self._path), msgspec.json.encode(status), is_durable=False)
            if is_news:
                notify_agent(self._path)
        except OSError as error:
            # A full disk must not abort running calls.
            log.warning("%s cannot be written: %s", self._path, error.strerror)

    def _wait_reason(self, current: WorkerSnapshot | None = None) -> str:
        if self._store_trouble:
            return self._store_trouble
        if self._full_queue:
            return f"queue {self._full_queue} is full: calls wait for it"
        if current and current.blocked_at:
            return BLOCKED_LOOP + current.blocked_at
        if self._long_queue:
            return f"a stream waits until queue {self._long_queue} is shorter"
        return WAITS_FOR_GPUS if current and current.waits_for_gpus else ""

    def _status_of(self, current: WorkerSnapshot) -> WorkerStatus:
        if current.is_draining:
            return WorkerStatus.DRAINING
        if self.reason:
            return WorkerStatus.FAILED
        if self.outage:
            return WorkerStatus.UNREACHABLE
        if current.is_paused:
            return WorkerStatus.PAUSED
        return (
            WorkerStatus.RUNNING
            if current.serving and current.is_assigned
            else WorkerStatus.STARTING
        )
