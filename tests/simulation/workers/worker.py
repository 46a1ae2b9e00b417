"""The real `Worker`, whose main thread, committer and transfers of values run as steps.

Each loop is the real one. Where it would wait, its step ends.
"""

import selectors
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial, partialmethod
from math import inf
from threading import Event
from types import SimpleNamespace
from typing import Any, Protocol
from unittest.mock import patch

from agentd.execution.identity import Identity
from agentd.local.shared_process import SharedPython
from agentd.machine.inputs import WorkerReport
from agentd.worker import agent_signs, cancellation_watch, status_report, value_transfers, worker
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit import commits, committer, held_calls, outputs
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.streams import Credit
from agentd.worker.commit.work_queue import Round
from agentd.worker.executors import executor_manager, executor_setup
from agentd.worker.intake import handover
from agentd.worker.intake.triage import Key
from flowctl.model.addresses import QueueName
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.cluster.fleet import CallReport, QueueWait
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import process_name
from flowctl.services.control import Control
from tests.simulation.workers.broker import StrictFuture
from tests.simulation.workers.crashes import Crashes
from tests.simulation.workers.executors import Durations, Head, Host, SteppedProcess
from tests.simulation.workers.long_calls import LongCalls
from tests.simulation.workers.servers import Servers
from tests.simulation.workers.stepping import Process, Threads

_SOONEST_TURN = 1e-3
"""Seconds by which the clock advances while a turn has come and its worker still sleeps."""
_CONNECT_PAUSE = 1.0


class Supervisor(Protocol):
    """What a worker needs of the simulation; see `Agent`."""

    threads: Threads
    durations: Durations
    crashes: Crashes
    servers: Servers
    long_calls: LongCalls

    def connect(self, worker: Process) -> Control: ...

    def load(self, worker: str, setup: Head) -> SharedPython: ...

    def replace_worker(self, dead: WorkerProcess) -> None: ...

    def record_report(self, own: WorkerProcess, report: CallReport) -> None: ...


@contextmanager
def without_system(threads: Threads) -> Iterator[None]:
    """Replace what workers get from their host: processes, threads, the files of the agent, and chance."""
    own_pid = SimpleNamespace(getpid=lambda: threads.process.pid)
    # That thread looks for a leader, and there is none while the database is down for all.
    without_thread = SimpleNamespace(
        Event=Event, Thread=lambda **_: SimpleNamespace(start=lambda: None)
    )
    replacements = (
        (committer, "poll", threads.poll),
        (value_transfers, "poll", threads.poll),
        (handover, "threading", without_thread),
        (worker, "selectors", SimpleNamespace(DefaultSelector=_Selector)),
        (worker, "Wakeup", lambda *_: _Wakeup(threads.process.wake)),
        (executor_setup, "start_process", lambda *given: threads.process.start_executor(*given)),
        (executor_manager, "reap_orphans", lambda _pids: None),
        (value_transfers, "ThreadPoolExecutor", lambda _count: threads.process.transfers),
        (outputs, "_later", threads.later),
        (agent_signs.AgentSigns, "_age", lambda _signs, _file: 0.0),
        (status_report.StatusReporter, "_write_report", partialmethod(_report, threads)),
        (cancellation_watch, "os", own_pid),
        (committer, "os", own_pid),
        (cancellation_watch, "random", threads.random),
        (commits, "random", threads.random),
        (held_calls, "sys", SimpleNamespace(setswitchinterval=lambda _seconds: None)),
    )
    with ExitStack() as stack:
        for owner, name, replacement in replacements:
            stack.enter_context(patch.object(owner, name, replacement))
        yield


def _report(_reporter: object, threads: Threads, status: WorkerReport) -> None:
    threads.process.report(status.call_report or CallReport())


class WorkerProcess(Process):
    can_crash = True

    def __init__(self, agent: Supervisor, identity: Identity, pid: int) -> None:
        self.identity = identity
        self.pid = pid
        self._agent = agent
        self._threads = agent.threads
        self._host = Host(
            agent.threads, agent.durations, agent.long_calls, self._note_start, self._find_calls
        )
        self._control = agent.connect(self)
        self._worker: worker.Worker | None = None
        self._reported_waits: tuple[QueueWait, ...] = ()
        self.transfers = _Transfers(self._threads, self)
        self._main = self._threads.start(self, self._run_main)

    @property
    def is_serving(self) -> bool:
        """Whether it has read its assignment and loaded its code."""
        return bool(self._worker and self._worker._assignment and self._worker._stable.has_loaded())

    def held_calls(self) -> list[Key]:
        """Return the ID and attempt of the calls that it has received and not released."""
        return list(self._worker._in_flight) if self._worker else []

    def seconds_to_turn(self) -> float:
        """Return the seconds until a rate lets it start or fetch a call."""
        if not self._worker:
            return inf
        admission, now = self._worker._admission, self._threads.clock.seconds
        start = admission.has_work and admission.next_start(now)
        return max(min(start or inf, admission.slow_rates.pause_end(now) - now), _SOONEST_TURN)

    def enter(self) -> None:
        # The processes share one connection to the database.
        publisher = process_name(self.identity.worker, self.pid)
        self._control.store.traffic.outbox.set_publisher(publisher)

    def crash(self) -> None:
        self._control.broker.close()
        self._agent.replace_worker(self)

    def wake(self) -> None:
        self._main.wake()

    def announce_change(self) -> None:
        """Do what the agent does when the assignment may have changed."""
        if self._worker:
            self._worker._inbox.post(self._worker._on_agent_change)

    def report(self, report: CallReport) -> None:
        """Replace the status file; other workers read only its waits for queues."""
        if report.queue_waits != self._reported_waits:
            self._reported_waits = report.queue_waits
            with self._threads.outside_daemons():
                self._agent.record_report(self, report)

    def renew_leases(self) -> None:
        """Make up for the ticks in a time that was skipped."""
        can_write = not (self._agent.servers.database.is_down or self._threads.is_pausing(self))
        if self._worker and can_write:
            self._worker._watcher._renew_leases()
            self._worker._watcher._cancellations.record()

    def start_executor(
        self, assignment: Assignment, identity: Identity, number: int, _now: float
    ) -> SteppedProcess:
        setup = executor_setup.setup_of(assignment, identity)
        executor_setup.value_folder(self._control, assignment, identity)
        return SteppedProcess(number, self._host, self._agent.load(identity.worker, setup), setup)

    def _note_start(self, key: Key) -> None:
        # A call of a batch may have been cancelled and released since the batch was sent.
        if call := self._worker._in_flight.get(key):
            self._agent.crashes.note_start(self.pid, call)

    def _find_calls(self, keys: Sequence[Key]) -> list[ActiveCall]:
        return [call for key in keys if (call := self._worker._in_flight.get(key))]

    def _start(self) -> worker.Worker:
        started = worker.Worker(self._control, self.identity)
        started._idle_timer._has_agent = lambda: False  # it does not end while it is idle
        started._committer.queue_watch.add = partial(self._grant, started._committer)
        _Rounds(self._threads, started._committer)
        _fix_orders(started)
        return started

    def _grant(self, own: Committer, credit: Credit) -> None:
        """Replace the thread that watches the queues of streams: none is long."""

        def grant() -> None:
            if not credit.stream.has_ended:
                own.queue_watch._grant(credit.stream, credit.portions)

        self._threads.later(0.0, grant)

    def _run_main(self) -> float:
        """Run the main loop once, and lend its lock to the other threads as `LoopLock.lend` does."""
        if self._worker is None:
            if self._agent.servers.is_any_down:
                return self._threads.clock.seconds + _CONNECT_PAUSE
            self._worker = self._start()
        else:
            self._take_lock()
        self._worker._run_once()
        if self._worker._inbox or self._worker._selector.select(0.0):
            self.wake()
        lock = self._worker._inbox._loop_lock
        lock._until = self._worker._next_work()
        lock.give()
        return lock._until

    def _take_lock(self) -> None:
        lock = self._worker._inbox._loop_lock
        lock._until = 0.0
        lock.take()


def _fix_orders(own: worker.Worker) -> None:
    """Sort what a worker takes from sets of names, whose order differs between runs of Python."""
    lanes = own._partitions.lanes
    feed = own._committer._held
    hold = feed.hold

    def sorted_lanes(*given: Any) -> dict[QueueName, str]:
        found = lanes(*given)
        shared = {queue: lane for queue, lane in found.items() if lane != queue}
        return shared | dict(sorted(found.items()))

    def hold_in_order(holds: Sequence[tuple[ActiveCall, HeldCall]]) -> list[ActiveCall]:
        ended = hold(holds)
        first = sorted({held.socket for _, held in holds} & feed._sockets.keys())
        feed._sockets = {name: feed._sockets[name] for name in first} | feed._sockets
        return ended

    own._partitions.lanes = sorted_lanes
    feed.hold = hold_in_order


class _Waits(Exception):
    """Ends the step of the committer."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds


class _Rounds:
    """Runs the loop of a committer one round at a time; it replaces the condition of its `WorkQueue`."""

    def __init__(self, threads: Threads, own: Committer) -> None:
        self._clock = threads.clock
        self._committer = own
        self._queue = own._queue
        self._take = own._queue.take
        self._is_waiting = self._was_woken = self._has_taken = False
        self._thread = threads.start(threads.process, self._step)
        self._thread.can_pause = True
        own._queue._changed = self
        own._queue.take = self._take_once

    def __enter__(self) -> None:
        """Lock nothing."""

    def __exit__(self, *_error: object) -> None:
        """Unlock nothing."""

    def notify(self) -> None:
        if self._is_waiting:
            self._thread.wake()

    def wait(self, seconds: float) -> None:
        """Return from the wait in which the last step has ended, or end this step."""
        if not self._was_woken:
            raise _Waits(seconds)
        self._was_woken = False

    def _take_once(self, until: float) -> Round | None:
        if self._has_taken:
            self._queue._wait(until)
            raise _Waits(0.0)
        work = self._take(until)
        self._has_taken = True
        self._was_woken = False
        return work

    def _step(self) -> float:
        self._was_woken = True
        self._is_waiting = self._has_taken = False
        try:
            self._committer._run()
        except _Waits as waits:
            self._is_waiting = True
            return self._clock.seconds + waits.seconds
        raise AssertionError("the committer has ended")


class _Transfers:
    """Replaces the pools of `ValueTransfers`: each step does one piece of work."""

    def __init__(self, threads: Threads, process: Process) -> None:
        self._work: deque[tuple[StrictFuture, Callable[[], Any]]] = deque()
        self._thread = threads.start(process, self._step)
        self._thread.can_pause = True

    def submit(self, work: Callable[..., Any], *arguments: Any) -> StrictFuture:
        future = StrictFuture()
        self._work.append((future, partial(work, *arguments)))
        self._thread.wake()
        return future

    def _step(self) -> float:
        if self._work:
            future, work = self._work.popleft()
            try:
                result = work()
            except Exception as error:  # noqa: BLE001 - as a pool does
                future.set_exception(error)
            else:
                future.set_result(result)
        return 0.0 if self._work else inf


class _Wakeup:
    is_connected = True

    def __init__(self, ring: Callable[[], None]) -> None:
        self.ring = ring


class _Selector:
    """Never waits, and reports the executors that have sent frames."""

    def __init__(self) -> None:
        self._keys: dict[object, selectors.SelectorKey] = {}

    def register(self, stream: object, events: int, data: object) -> None:
        if isinstance(stream, SteppedProcess):
            self._keys[stream] = selectors.SelectorKey(stream, -1, events, data)

    def unregister(self, stream: object) -> None:
        del self._keys[stream]

    def get_map(self) -> dict[object, selectors.SelectorKey]:
        return self._keys

    def select(self, _timeout: float) -> list[tuple[selectors.SelectorKey, int]]:
        return [(key, key.events) for key in self._keys.values() if key.fileobj.is_readable]
