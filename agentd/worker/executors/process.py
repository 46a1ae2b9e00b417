"""The process of an executor, with its socket, its output pipes and its pipe of permits."""

import contextlib
import os
import select
from codecs import getincrementaldecoder
from collections.abc import Callable, Mapping
from enum import StrEnum
from math import inf
from typing import NamedTuple

from agentd.containers.launch import ContainedExecutor
from agentd.execution.frames import Frame, Kind, Reader, pack
from agentd.execution.launch import Launched, find_group
from agentd.execution.sandbox import Sandbox
from agentd.execution.temporary_folders import TemporaryPlace
from agentd.host.gpu_assignments import AssignedGpus
from agentd.runtime.temporary_cleanup import folder_name
from agentd.worker.call.masking import NO_SECRETS, Mask, MaskedStream
from agentd.worker.executors.memory import MemoryMonitor
from agentd.worker.executors.outcomes import log_idle_output

_CHUNK = 256 * 1024
_RECEIVED = memoryview(bytearray(_CHUNK))
"""Shared by all executors; `recv` may map and unmap so much memory at each call."""

Launch = Callable[[int], Launched | ContainedExecutor]
"""Starts the process of an executor, given the descriptor of its permits."""
RUN = b"R"
DROP = b"D"
_MOST_PERMITS = 65536


class ProcessOptions(NamedTuple):
    """All that the process of an executor depends on before it gets its setup."""

    python: str
    env: Mapping[str, str] = {}
    sandbox: Sandbox | None = None
    image: str = ""
    memory: int = 0


class Phase(StrEnum):
    """The phase of an executor."""

    STARTING = "starting"  # imports the user's module
    READY = "ready"
    RETIRING = "retiring"  # finishes its calls, then stops
    INTERRUPTED = "interrupted"  # its call cleans up, then it stops
    FORKING = "forking"  # is a fork server, and runs no calls
    BROKEN = "broken"  # could not import; exits


class ExecutorProcess:
    """What all kinds of executors share; knows no calls and makes no decisions."""

    gpus = AssignedGpus()
    """Its GPUs; none if its processor reserves none."""
    version = 0
    """The `network_version` of the processor whose code and settings it has."""
    is_outdated = False
    """Whether it has the previous version, and serves only until the present one has loaded."""
    is_full = False
    """Whether frames wait until its socket has room."""
    blocked_at = ""
    blocked_until = 0.0
    """The line that last blocked its event loop, and until when that is reported."""
    may_become_server = False
    """Whether its setup lets it become a fork server."""
    family = ""
    """The argument of `spawn` that the executors forked from it share."""
    temporary: TemporaryPlace | None = None
    """Where it records the temporary files of its running call; None if it does not."""
    forked_from = 0
    """The number of its fork server; 0 if it has imported the code itself."""
    start_error = ""
    """Why it was not forked."""
    before_kill: Callable[[], None] | None = None
    """Takes the last measurement of its processes."""

    def __init__(self, number: int, launch: Launch, now: float, memory: int = 0) -> None:
        self.number = number
        self.permits = Permits()
        try:
            self._process = launch(self.permits.theirs)
        except OSError:
            self.permits.close()
            raise
        finally:
            self.permits.hand_over()

        self.socket = self._process.link
        self.stdout = self._process.stdout
        self.stderr = self._process.stderr
        self._streams = _poller(self.stdout, self.stderr)
        self._decoders = {
            stream: getincrementaldecoder("utf-8")("replace")
            for stream in (self.stdout, self.stderr)
        }
        self._idle_output: dict[str, MaskedStream] = {}
        self.socket.setblocking(False)

        self.memory = MemoryMonitor(self._process, memory)
        self.phase = Phase.STARTING
        self.since = now
        self.mask: Mask = NO_SECRETS
        """Hides the values of the secrets that it was started with."""
        self.free_since = inf
        """When it was first seen idle after STOP was sent."""
        self._reader = Reader()
        self._unsent = bytearray()

    @property
    def pid(self) -> int:
        """The process id; 0 while a container starts, or while it is forked."""
        return self._process.pid

    def adopt(self, pid: int) -> None:
        """Record the pid that its fork server has reported, and limit its memory."""
        assert isinstance(self._process, Launched)
        self._process.process.pid = pid
        self.memory = MemoryMonitor(self._process, self.memory.limit)

    def send(self, kind: Kind, head: object, body: bytes = b"") -> None:
        """Queue a frame; `flush` writes it."""
        self._unsent += pack(kind, head, body)

    def flush(self) -> bool:
        """Write what the socket accepts; return whether something is left."""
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
            size = self.socket.recv_into(_RECEIVED)
        except BlockingIOError:
            return []
        except OSError:
            return None
        return self._reader.feed(_RECEIVED[:size]) if size else None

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

    def log_output(self, stream: str, text: str) -> None:
        """Log text that belongs to no call."""
        if stream not in self._idle_output:
            self._idle_output[stream] = self.mask.stream()
        log_idle_output(stream, self._idle_output[stream].feed(text))

    def finish_output(self) -> None:
        """Log the text that was held back because it might have been the beginning of a secret."""
        for stream, masked in self._idle_output.items():
            log_idle_output(stream, masked.finish())

    def send_signal(self, number: int) -> None:
        """Send a signal to it, but not to the processes that it started."""
        self._process.send_signal(number)

    def kill(self) -> None:
        """Kill it with all processes it started."""
        if self.before_kill:
            self.before_kill()
        self._process.end()

    def release_gpus(self) -> bool:
        """Release its GPUs if none of its processes is left; return whether it has no GPUs now."""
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
        """Reap the process, close its pipes, delete what a killed call left; return its status."""
        status = self._process.reap()
        self.memory.close()
        self.socket.close()
        self.permits.close()
        for stream in (self.stdout, self.stderr):
            with contextlib.suppress(OSError):
                os.close(stream)
        if self.temporary and isinstance(self._process, Launched):
            self.temporary.clean_up(folder_name(self._process.token))
        return status


def _poller(*pipes: int) -> select.poll:
    """Make pipes non-blocking, and return the object that reports which of them can be read."""
    poller = select.poll()
    for pipe in pipes:
        os.set_blocking(pipe, False)
        poller.register(pipe, select.POLLIN)
    return poller


class Permits:
    """Lets the worker recall queued calls, which start or are dropped in the order of frames.

    A pipe holds one byte for each call that was sent. The kernel gives each byte to one reader: to
    the executor, which then starts the call, or to the worker, which then knows that the call has
    not started and never will. The frames of recalled calls are still in the socket, so a byte of
    another kind is written for each, which makes the executor drop it.
    """

    def __init__(self) -> None:
        self.theirs, self._write = os.pipe()
        # A separate file description: the executor must not inherit O_NONBLOCK.
        place = f"/proc/self/fd/{self.theirs}"
        how = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
        try:
            self._read = os.open(place, how)
        except OSError:  # no descriptors
            os.close(self.theirs)
            os.close(self._write)
            raise
        os.set_blocking(self._write, False)

    def hand_over(self) -> None:
        """Close the executor's end after it was inherited."""
        os.close(self.theirs)

    def give(self, count: int) -> None:
        """Allow the executor to start `count` more calls."""
        os.write(self._write, RUN * count)

    def take_back(self, most: int) -> int:
        """Take back the permits of up to `most` last calls and return how many."""
        try:
            left = os.read(self._read, _MOST_PERMITS)
        except BlockingIOError:
            return 0
        taken = min(left.count(RUN), most)
        # Permits match frames by order, so those of the last calls must be replaced.
        os.write(self._write, DROP.join(left.rsplit(RUN, taken)))
        return taken

    def close(self) -> None:
        """Close the pipe."""
        os.close(self._read)
        os.close(self._write)
