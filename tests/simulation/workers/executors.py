"""The processes of executors, as steps that exchange frames with the real executors of a worker.

A function runs at once when its call starts, with the code of `agentd/runtime`. Its frames then reach the worker within a
drawn duration, in which other things happen. An interruption does not stop it: it uses its grace period.
"""

import json
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

import msgspec

from agentd.execution.frames import Frame, Kind
from agentd.local.processor_runner import PassthroughConsole
from agentd.local.shared_process import SharedPython
from agentd.runtime import main
from agentd.runtime.interrupts import TIMEOUT
from agentd.runtime.wire import Wire
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.masking import NO_SECRETS
from agentd.worker.executors.memory import MemoryMonitor
from agentd.worker.executors.process import ExecutorProcess, Phase
from agentd.worker.intake.triage import Key
from flowctl.portable.tasks import sending
from tests.simulation.graph import LongCall
from tests.simulation.workers.long_calls import LongCalls
from tests.simulation.workers.stepping import Thread, Threads

Head = dict[str, Any]
_SENDING = 2e-4
"""Seconds that a frame takes."""
_DURATIONS = (0.00005, 0.002, 0.002, 0.05, 0.4, 1.2)
"""Mean seconds of calls, on both sides of each threshold of the prefetch; the last ones are recorded as running."""


class Durations:
    """How long functions take. Their ledger has the time at which they will end."""

    def __init__(self, threads: Threads, long_calls: Sequence[LongCall]) -> None:
        self._threads = threads
        self._long = {(call.node, call.number): call.seconds for call in long_calls}
        self._starts: Counter[str] = Counter()
        self._extra = 0.0
        self._choices = _DURATIONS[: threads.random.randint(2, len(_DURATIONS))]
        self._means: dict[str, float] = {}
        self._mean = 0.0
        self._spent = 0.0

    def begin(self, task: str) -> bool:
        """Return whether this call is one of the long ones."""
        if task not in self._means:
            self._means[task] = self._threads.random.choice(self._choices)
        self._mean = self._means[task]

        self._extra = self._long.get((task, self._starts[task]), 0.0)
        self._starts[task] += 1
        return bool(self._extra)

    def now(self) -> float:
        return self._threads.clock.now().timestamp() + self._spent

    def work(self) -> None:
        self._spent += self._mean * self._threads.random.uniform(0.5, 1.5) + self._extra
        self._extra = 0.0

    def end(self) -> float:
        """Return the seconds that the function has taken."""
        spent = self._spent
        self._spent = 0.0
        return spent


@dataclass(frozen=True)
class Host:
    """What the executors of a worker share."""

    threads: Threads
    durations: Durations
    long_calls: LongCalls
    on_start: Callable[[Key], None]
    """Gets the ID and attempt of each call before its function runs."""
    find_calls: Callable[[Sequence[Key]], list[ActiveCall]]


@dataclass
class _LongRun:
    """A long call, or a batch with one."""

    keys: list[Key]
    stops: list[float]
    """The times before its end at which the clock stops."""
    end: float


class SteppedProcess(ExecutorProcess):
    """Also its own socket, and its pipe of permits."""

    pid = 0

    def __init__(self, number: int, host: Host, source: SharedPython, setup: Head) -> None:
        self.number = number
        self.socket = self.permits = self
        self.stdout = object()
        self.stderr = object()
        self.memory = MemoryMonitor(self, 0)
        self.phase = Phase.STARTING
        self.since = host.threads.clock.seconds
        self.mask = NO_SECRETS
        self.free_since = inf
        self._idle_output = {}
        self._host = host
        self._worker = host.threads.process
        self._source = source
        self._capacity = setup["calls"]
        self._route: Head = {}
        self._waiting: deque[tuple[Head, bytes]] = deque()
        self._running: list[deque[tuple[float, Frame]]] = []
        """The frames that each running call has yet to send, with their times."""
        self._long_runs: list[_LongRun] = []
        self._answers: dict[int, Head] = {}
        self._is_stopping = self._has_exited = False
        ready = {"tasks": source.describe(setup["tasks"])}
        self._sent: list[Frame] = []
        self._running.append(deque([(0.0, Frame(Kind.READY, _as_json(ready), b""))]))
        self._thread: Thread = host.threads.start(self._worker, self._step, is_punctual=True)

    # The side of the worker

    @property
    def is_readable(self) -> bool:
        return bool(self._sent) or self._has_exited

    def send(self, kind: Kind, head: Any, body: bytes = b"") -> None:
        head = _as_json(head)
        match kind:
            case Kind.ROUTE:
                self._route = head
            case Kind.SHORT_CALL:
                self._waiting.append(({**self._route, "id": head[0], "short": head}, body))
            case Kind.CALL:
                self._waiting.append((head, body))
            case Kind.CREDIT:
                self._answers[head["number"]] = head
            case Kind.INTERRUPT:
                self._interrupt(head["id"])
            case Kind.STOP:
                self._is_stopping = True

    def flush(self) -> bool:
        self._thread.wake()
        return False

    def receive(self) -> list[Frame] | None:
        frames = self._sent
        self._sent = []
        return None if self._has_exited and not frames else frames

    def readable_streams(self) -> list[str]:
        return []

    def give(self, count: int) -> None:
        """Do nothing: each call that waits has its permit."""

    def take_back(self, most: int) -> int:
        count = min(most, len(self._waiting))
        for _ in range(count):
            self._waiting.pop()
        return count

    def send_signal(self, number: int) -> None:
        """Keep a call from starting if the signal is faster."""
        self._waiting.clear()
        if number == TIMEOUT:
            keys = [key for run in self._long_runs for key in run.keys]
            for call in self._host.find_calls(keys):
                self._host.long_calls.time_out(call)

    def kill(self) -> None:
        for run in self._long_runs:
            self._host.long_calls.cut_short([call_id for call_id, _ in run.keys])
        self._long_runs.clear()
        self._waiting.clear()
        self._running.clear()
        self._is_stopping = True
        self._thread.wake()

    def release_gpus(self) -> bool:
        return True

    def close(self) -> int:
        return 0

    # The side of the executor

    def _interrupt(self, call_id: str) -> None:
        head = {"id": call_id, "traceback": "in its function", "is_thread": False}
        self._emit(Frame(Kind.INTERRUPTED, head, b""))
        for call in [call for call in self._waiting if call[0]["id"] == call_id]:
            self._waiting.remove(call)
            self._emit(Frame(Kind.FAILED, {"id": call_id, "type": "CallCancelled"}, b""))

    def _emit(self, frame: Frame) -> None:
        self._sent.append(frame)
        self._host.threads.note_move()
        self._worker.wake()

    def _step(self) -> float | None:
        now = self._host.threads.clock.seconds
        self._follow_long_runs(now)
        for frames in self._running:
            while frames and frames[0][0] <= now:
                self._emit(frames.popleft()[1])
        self._running = list(filter(None, self._running))
        while self._waiting and len(self._running) < self._capacity:
            self._running.append(self._run(*self._waiting.popleft()))
        if self._is_stopping and not self._running:
            self._has_exited = True
            self._worker.wake()
            return None
        stops = [run.stops[0] for run in self._long_runs if run.stops]
        return min([*stops, *(frames[0][0] for frames in self._running)], default=inf)

    def _follow_long_runs(self, now: float) -> None:
        host = self._host
        for run in self._long_runs.copy():
            while run.stops and run.stops[0] <= now:
                del run.stops[0]
                host.long_calls.stop_by()
            if run.end <= now:
                self._long_runs.remove(run)
                with host.threads.outside_daemons():
                    host.long_calls.end(host.find_calls(run.keys))

    def _run(self, call: Head, body: bytes) -> deque[tuple[float, Frame]]:
        """Run a function; return its frames, spread over its duration."""
        host = self._host
        host.threads.note_move()
        keys = []
        for head in [member for member, _size in call.get("batch", ())] or [call]:
            attempt = head["short"][2] if "short" in head else head["context"]["attempt"]
            keys.append((head["id"], attempt))
            with host.threads.outside_daemons():
                host.on_start(keys[-1])
        if "credits" in call:
            call["credits"] = 0  # it cannot wait
        wire = _Wire(self._request)
        is_long = host.durations.begin(call["task"])
        with sending.installed(self._source.sends):
            main.answer(wire, PassthroughConsole(), self._source, call, body)
        if error := self._source.test_outcome:
            raise error
        duration = host.durations.end()
        wire.frames[-1].head["duration"] = duration
        start = host.threads.clock.seconds + _SENDING
        pause = duration / len(wire.frames)
        frames = deque((start + pause * at, frame) for at, frame in enumerate(wire.frames, 1))

        if is_long and duration > _DURATIONS[-1] * 2:  # else its function has not run
            stops = [start + age for age in host.long_calls.begin(duration)]
            self._long_runs.append(_LongRun(keys, stops, end=frames[-1][0]))
        return frames

    def _request(self, head: Head) -> Head:
        """Send a request, and return its answer."""
        self._emit(Frame(Kind.REQUEST, _as_json(head | {"number": 1}), b""))
        self._host.threads.run_alone(lambda: bool(self._answers))
        return self._answers.pop(1)


class _Wire(Wire):
    """Collects the frames of one call."""

    def __init__(self, request: Callable[[Head], Head]) -> None:
        self.frames: list[Frame] = []
        self._request = request

    def request(self, call_id: str, kind: str, head: Any, *, waits: bool = True) -> Any:
        response = self._request({"id": call_id, "kind": kind, "head": head})
        if "error" in response:
            raise RuntimeError(response["error"])
        return response["answer"]

    def send(self, kind: int, head: str, body: bytes = b"") -> None:
        self.frames.append(Frame(Kind(kind), json.loads(head), body))


def _as_json(head: Any) -> Any:
    return json.loads(msgspec.json.encode(head))
