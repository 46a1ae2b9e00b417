"""The daemon's main loop: take events from the queue, pass them to the machine, run its commands.

The threads in `event_sources.py` and `state_sync.py` fill the queue. The main thread never waits
for the database, a build or a worker.
"""

import logging
import signal
from collections import Counter
from queue import Empty, SimpleQueue

from msgspec import Struct

from agentd.machine.daemon_actions import (
    BuildCanary,
    BuildEnvironment,
    Command,
    CutWorkerShort,
    DrainWorker,
    Exit,
    KillWorker,
    OfferCanary,
    RecordIdle,
    StartWorker,
    UpdateProject,
    WatchQueues,
)
from agentd.machine.idle_deployments import is_waking, spare_kind
from agentd.machine.inputs import (
    Adopted,
    AssignmentsRead,
    BuildFailure,
    Exited,
    Input,
    Started,
    StopRequested,
    Tick,
)
from agentd.machine.machine import Machine
from agentd.state_sync import StateSync
from agentd.supervisor.event_sources import (
    Builders,
    ProcessEnded,
    QueueItem,
    SignalReceived,
    StatusFileChanged,
    Watcher,
)
from agentd.supervisor.worker_processes import WorkerProcesses
from flowctl.base.clock import Clock
from flowctl.base.daemons import systemd
from flowctl.model.states import HALTED

_log = logging.getLogger(__name__)
TICK = 0.25
IDLE_TICK = 2.0
"""Most seconds between ticks while no deployment changes."""
HEARTBEAT_PAUSE = 1.0
"""Least seconds between updates of the heartbeat file that workers check; ticks make them."""
SPARE_INTERVAL = 2.0
"""Seconds between checks whether a spare worker is needed, and runs."""
START_POLL = 0.01
"""Seconds between checks whether the preloaded process can fork the workers that wait for it."""
_FLUSH_TIMEOUT = 5.0


class DaemonStatus(Struct, frozen=True):
    """The state of the daemon as of one tick, for health checks and metrics."""

    at: float
    sentence: str
    database_error: str
    failing: int
    workers: dict[str, int]
    """Number of workers by status."""
    restarts: int


class Daemon:
    """The main loop of agentd."""

    def __init__(
        self,
        machine: Machine,
        worker_processes: WorkerProcesses,
        *,
        state_sync: StateSync,
        builders: Builders,
        watcher: Watcher,
        inbox: SimpleQueue[QueueItem],
        clock: Clock,
        stop_workers: bool = False,
    ) -> None:
        self._machine = machine
        self._worker_processes = worker_processes
        self._state_sync = state_sync
        self._builders = builders
        self._watcher = watcher
        self._inbox = inbox
        self._clock = clock
        self._stop_workers = stop_workers

        self._code: int | None = None
        """The exit code of this process; None while it is to continue."""
        self._next_tick = 0.0
        self._next_touch = self._next_spare = 0.0
        self._blind = False
        """Whether the disk refused the last heartbeat file; see `Tick.blind`."""
        self._is_alarmed = True
        """`Lookout.is_alarmed` at the last heartbeat; all workers are woken when it turns true."""

        self._starts: list[StartWorker] = []
        """Workers that wait for the preloaded process."""
        self.view = DaemonStatus(clock.monotonic(), "starts", "", 0, {}, 0)

    def run(self) -> int:
        """Serve until stopped; return the exit code."""
        self._watcher.watch_signals(signal.SIGTERM, signal.SIGINT)
        self._watcher.watch_pipe(self._worker_processes.wakeup_pipe)
        self._watcher.start()
        for recovered in self._worker_processes.recover():
            self._recover(recovered)
        self._state_sync.start()
        systemd.notify(systemd.READY)
        while self._code is None:
            self._run_once()
        self._worker_processes.close()
        systemd.notify(systemd.STOPPING)
        self._state_sync.stop(_FLUSH_TIMEOUT)
        return self._code

    def _recover(self, recovered: Input) -> None:
        if isinstance(recovered, Adopted):
            self._watcher.watch(self._worker_processes.pidfd(recovered.key), recovered.key)
            _log.info("recovered worker %s, pid %d", recovered.name, recovered.pid)
        self._handle(recovered)

    def _run_once(self) -> None:
        self._start_waiting()
        wait = self._next_tick - self._clock.monotonic()
        if wait <= 0:
            self._tick()
            return

        try:
            event = self._inbox.get(timeout=min(wait, START_POLL) if self._starts else wait)
        except Empty:
            return

        if isinstance(event, StatusFileChanged):
            self._next_tick = 0.0
            return

        self._handle(self._to_input(event))
        if isinstance(event, AssignmentsRead):
            self._worker_processes.announce(event)
        if self._machine.is_changing or not isinstance(event, AssignmentsRead):
            self._next_tick = min(self._next_tick, self._clock.monotonic() + TICK)

    def _to_input(self, event: Input | ProcessEnded | SignalReceived) -> Input:
        match event:
            case ProcessEnded(key):
                return _log_exit(self._worker_processes.reap(key))
            case SignalReceived(number):
                _log.info("received %s", signal.Signals(number).name)
                return self._stop_request()
            case BuildFailure(key, _, reason):
                _log.warning("%s: %s", key, reason)
                return event
            case _:
                return event

    def _stop_request(self) -> StopRequested:
        if systemd.is_host_stopping():
            _log.info("the host shuts down: the workers finish their running calls")
            self._stop_workers = True
        if self._stop_workers:
            self._worker_processes.mark_stopping()
        return StopRequested(self._stop_workers)

    def _handle(self, event: Input) -> None:
        for command in self._machine.handle(event, self._clock.monotonic()):
            self._execute(command)

    def _execute(self, command: Command) -> None:
        match command:
            case StartWorker():
                self._starts.append(command)
                self._start_waiting()
            case DrainWorker() | CutWorkerShort() | KillWorker():
                self._end(command)
            case UpdateProject() | OfferCanary() | RecordIdle():
                self._write(command)
            case BuildEnvironment() | BuildCanary():
                self._builders.build(command)
                self._worker_processes.prepare_starts()
            case WatchQueues(key, queues):
                self._watcher.watch_queues(key, queues)
            case Exit():
                self._exit(command)
            case _:
                self._state_sync.send(command)

    def _write(self, command: UpdateProject | OfferCanary | RecordIdle) -> None:
        match command:
            case UpdateProject():
                self._worker_processes.update_project(command)
            case OfferCanary(build):
                self._worker_processes.offer_canary(build)
            case RecordIdle():
                self._worker_processes.record_idle(command)

    def _end(self, command: DrainWorker | CutWorkerShort | KillWorker) -> None:
        match command:
            case DrainWorker(key):
                self._worker_processes.drain(key)
            case CutWorkerShort(key):
                _log.warning("interrupting the calls of %s", key)
                self._worker_processes.cut_short(key)
            case KillWorker(key):
                _log.warning("killing the worker of %s", key)
                self._worker_processes.kill(key)

    def _start_waiting(self) -> None:
        while self._starts and self._worker_processes.prepare_starts():
            self._start(self._starts.pop(0))

    def _start(self, command: StartWorker) -> None:
        answer = self._worker_processes.start(command)
        # Before the watcher: the worker may have ended already, and `Started` must precede
        # `Exited`.
        self._inbox.put(answer)
        if isinstance(answer, Started):
            self._watcher.watch(self._worker_processes.pidfd(command.key), command.key)
            _log.info("worker %s started, pid %d", command.name, answer.pid)
        self._next_spare = 0.0

    def _keep_spare(self, now: float) -> None:
        states = self._machine.deployments.values()
        # Preparing the next one would take CPU time from a call that waits.
        if not any(is_waking(state, now) for state in states):
            self._next_spare = now + SPARE_INTERVAL
            self._worker_processes.keep_spare(spare_kind(states))

    def _exit(self, command: Exit) -> None:
        start = f"`{systemd.START_AGENT}`" if systemd.is_service() else "agentd"
        resume = f"`flowctl agent resume {self._machine.agent}`"
        hint = f" on request; to serve again, run {resume}, and then {start} on this host"
        stopped = hint if self._machine.requested in HALTED else ""
        _log.info(
            "%s",
            f"stopped{stopped}" if command.all_stopped else "exiting; the workers keep running",
        )
        if command.all_stopped:
            self._worker_processes.remove_heartbeat()
        self._code = 0

    def _tick(self) -> None:
        now = self._clock.monotonic()
        self._handle(Tick(self._worker_processes.read_reports(), self._blind))
        for changed_inputs in self._builders.changed_inputs(self._machine.deployments):
            self._handle(changed_inputs)

        is_soon = self._machine.is_changing or self._builders.has_failed
        self._next_tick = min(now + (TICK if is_soon else IDLE_TICK), self._machine.beat_due)
        self._publish_status()

        if now >= self._next_touch:
            self._next_touch = now + HEARTBEAT_PAUSE
            self._renew_heartbeat()
        elif self._state_sync.lookout.is_alarmed != self._is_alarmed:
            self._show_watching()
        if now >= self._next_spare:
            self._keep_spare(now)

        if not self._state_sync.is_alive() and self._code is None:
            # Without it the agent could do nothing and look healthy. A restarted agent recovers the
            # workers.
            _log.error(
                "the thread that talks to the state database failed; agentd exits, "
                "the workers keep running"
            )
            self._code = 1

    def _renew_heartbeat(self) -> None:
        self._blind = not self._worker_processes.renew_heartbeat()
        self._show_watching()
        systemd.notify(systemd.WATCHDOG)
        if self._machine.ending:  # its workers finish their calls
            systemd.notify(systemd.EXTEND_TIMEOUT)

    def _show_watching(self) -> None:
        lookout = self._state_sync.lookout
        was_alarmed = self._is_alarmed
        self._is_alarmed = lookout.is_alarmed
        self._worker_processes.show_watching(is_watching=lookout.is_calm)
        # Not if the last check is only old: under overload, the reads of all workers would add to
        # it.
        if self._is_alarmed and not was_alarmed:
            self._worker_processes.notify_workers()

    def _publish_status(self) -> None:
        machine = self._machine
        before = self.view.sentence
        self.view = DaemonStatus(
            self._clock.monotonic(),
            machine.sentence,
            machine.database_error or ("" if machine.has_assignments else "not connected yet"),
            machine.failing,
            dict(Counter(machine.worker_statuses())),
            machine.restarts,
        )
        if self.view.sentence != before:
            _log.info("%s", self.view.sentence)
            systemd.notify(systemd.status(self.view.sentence))


def _log_exit(exited: Exited) -> Exited:
    level = logging.WARNING if exited.code else logging.INFO
    how = {None: "ended", 0: "exited with 0"}.get(exited.code, f"exited with {exited.code}")
    _log.log(level, "worker of %s %s", exited.key, how)
    return exited
