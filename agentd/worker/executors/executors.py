"""One executor process with its socket and the calls it was given."""

from __future__ import annotations

import contextlib
import os
import select
from codecs import getincrementaldecoder
from collections import deque
from collections.abc import Callable
from enum import StrEnum
from math import inf
from typing import Any

from agentd.containers.launch import ContainedExecutor
from agentd.execution.frames import Frame, Kind, Reader, pack
from agentd.execution.launch import Launched, find_group
from agentd.host.gpu_assignments import AssignedGpus
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.interruption import Interruption
from agentd.worker.call.masking import NO_SECRETS, Mask, MaskedStream
from agentd.worker.call.routing import Route
from agentd.worker.executors.memory import MemoryMonitor
from agentd.worker.executors.permits import Permits

_CHUNK = 256 * 1024
_SHORT_CALL = Kind.SHORT_CALL

Launch = Callable[[int], Launched | ContainedExecutor]
"""Starts the process of an executor, given the descriptor of its permits."""


class Phase(StrEnum):
    """The phase of an executor."""

    STARTING = "starting"  # imports the user's module
    READY = "ready"
    RETIRING = "retiring"  # finishes its calls, then stops
    INTERRUPTED = "interrupted"  # its call cleans up, then it stops
    BROKEN = "broken"  # could not import; exits


class Executor:
    """Owns the process and its pipes; makes no decisions."""

    gpus = AssignedGpus()
    """Its GPUs; none if its processor reserves none."""
    is_full = False
    """Whether frames wait until its socket has room."""
    reads_short_calls = False
    """Whether it knows ROUTE and SHORT_CALL; after a downgrade, a worker starts older executors."""
    interruption: Interruption | None = None
    """Set when its running call was interrupted."""
    _route: Route | None = None
    _input = ("", False)
    """With `_route`, what the last ROUTE frame described: content type, and whether it is named."""

    def __init__(
        self,
        number: int,
        launch: Launch,
        now: float,
        memory: int = 0,
    ) -> None:
        self.number = number
        self._permits = Permits()
        try:
            self._process = launch(self._permits.theirs)
        except OSError:
            self._permits.close()
            raise
        finally:
            self._permits.hand_over()
        self.socket = self._process.link
        self.stdout, self.stderr = self._process.stdout, self._process.stderr
        self._streams = _poller(self.stdout, self.stderr)
        self._decoders = {
            stream: getincrementaldecoder("utf-8")("replace")
            for stream in (self.stdout, self.stderr)
        }
        self._idle_output: dict[str, MaskedStream] = {}
        self.socket.setblocking(False)
        self.memory = MemoryMonitor(self._process, memory)
        self.phase, self.since = Phase.STARTING, now
        self.calls: deque[ActiveCall] = deque()
        """Oldest first; the first one runs."""
        self.mask: Mask = NO_SECRETS
        """Hides the values of the secrets that it was started with."""
        self.recalled = 0.0
        """When waiting calls were last recalled."""
        self.free_since = inf
        """When it was first seen idle after it was told to stop."""
        self._due = 0
        self._reader = Reader()
        self._unsent = bytearray()

    @property
    def pid(self) -> int:
        """The process id; 0 while a container starts."""
        return self._process.pid

    @property
    def serves(self) -> bool:
        """Whether it accepts calls."""
        return self.phase is Phase.READY

    def send(self, kind: Kind, head: dict[str, Any], body: bytes = b"") -> None:
        """Queue a frame; `flush` writes it."""
        self._unsent += pack(kind, head, body)
        self._due += kind is Kind.CALL

    def send_call(self, item: ActiveCall) -> None:
        """Queue the frames of a call; what it shares with the previous call is not sent again."""
        if item.parts or item.message.due or not self.reads_short_calls:
            self.send(Kind.CALL, call_head(item), item.input.body)
            return
        if item.route is not self._route or (item.input.content_type, item.named) != self._input:
            self._route, self._input = item.route, (item.input.content_type, item.named)
            self.send(Kind.ROUTE, call_head(item))
        message = item.message
        head = message.id, message.run_id, message.attempt, message.parent
        self._unsent += pack(_SHORT_CALL, head, item.input.body)
        self._due += 1

    def recall(self) -> list[ActiveCall]:
        """Take back and return the calls that it has not started."""
        count = self._permits.take_back(len(self.calls) - 1)
        taken = [self.calls.pop() for _ in range(count)]
        return taken[::-1]

    def flush(self) -> bool:
        """Write what the socket accepts; return whether something is left."""
        if self._due:
            self._permits.give(self._due)
            self._due = 0
        while self._unsent:
            try:
                count = self.socket.send(self._unsent[:_CHUNK])
            except BlockingIOError:
                return True
            except OSError:
                self._unsent.clear()  # it has died, which the end of its output shows
                return False
            del self._unsent[:count]
        return False

    def receive(self) -> list[Frame] | None:
        """Return the received frames, or None if the executor has ended."""
        try:
            data = self.socket.recv(_CHUNK)
        except BlockingIOError:
            return []
        except OSError:
            return None
        return self._reader.feed(data) if data else None

    def readable_streams(self) -> list[str]:
        """Return the names of the output pipes that contain text, or have ended."""
        return ["stdout" if n == self.stdout else "stderr" for n, _ in self._streams.poll(0)]

    def drain(self, stream: int) -> str | None:
        """Return the content of an output pipe, or None at its end."""
        try:
            data = os.read(stream, 65536)
        except BlockingIOError:
            return ""
        except OSError:
            return None
        return self._decoders[stream].decode(data) if data else None

    def idle_output(self, stream: str) -> MaskedStream:
        """Return the filter for text that is printed while no call runs."""
        return self._idle_output.setdefault(stream, self.mask.stream())

    def send_signal(self, number: int) -> None:
        """Send a signal to it, but not to the processes that it started."""
        self._process.send_signal(number)

    def kill(self) -> None:
        """Kill it with all processes it started."""
        self._process.end()

    def release_gpus(self) -> bool:
        """Release its GPUs if none of its processes is left to use them; return whether it has none."""
        process = self._process
        if self.gpus.gpus and (
            bool(find_group(process.pid, process.token))
            if isinstance(process, Launched)
            else not process.has_ended()
        ):
            return False
        self.gpus.release()
        return True

    def close(self) -> int:
        """Reap the process and close its pipes; return its exit status."""
        status = self._process.reap()
        self.memory.close()
        self.socket.close()
        self._permits.close()
        for stream in (self.stdout, self.stderr):
            with contextlib.suppress(OSError):
                os.close(stream)
        return status


def call_head(item: ActiveCall) -> dict[str, Any]:
    """Return the head of the CALL frame of a call."""
    message, route = item.message, item.route
    head = {
        "id": message.id,
        "task": route.socket.spec.task,
        "content_type": item.input.content_type,
        "named": item.named,
        "plugs": route.plug_names,
        "context": {
            "call_id": message.id,
            "run_id": message.run_id,
            "socket": route.socket.name,
            "attempt": message.attempt,
            "network": route.network,
            "parent": message.parent,
            "due": message.due,
        },
        **route.extras,
    }
    return {**head, "parts": item.parts} if item.parts else head


def _poller(*pipes: int) -> select.poll:
    """Make pipes non-blocking, and return the object that tells which of them can be read."""
    poller = select.poll()
    for pipe in pipes:
        os.set_blocking(pipe, False)
        poller.register(pipe, select.POLLIN)
    return poller
