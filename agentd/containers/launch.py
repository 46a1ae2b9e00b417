"""Executors in containers. They have the same connections to their worker as others.

The first process of a container (`agentd/runtime/container.py`) receives the executor's ends of the
connections. So a call takes the same way as without a container. When the worker ends, the kernel
closes the connection to the first process, which then ends the container.

With these ends, the first process receives a start request: JSON with the command and the variables
of the executor.
"""

import logging
import os
import secrets
import signal
import socket
import struct
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec

from agentd.containers.engine import MOUNT
from agentd.containers.waiting import StartFailed, WaitingContainer, ready
from agentd.execution.frames import Kind, pack
from agentd.execution.launch import PROGRAM, START, open_connections
from agentd.runtime.process import TOKEN_VARIABLE
from agentd.system import linux
from flowctl.base.system import procfs
from flowctl.base.system.process_groups import KILL_SIGNAL

log = logging.getLogger(__name__)

_KILLED = -KILL_SIGNAL
_STATUS_SECONDS = 1.0
"""Maximum time to wait for the exit status of an executor that has closed its connection."""
_END_SECONDS = 5.0
"""Maximum time to wait for the end of a container."""


class ContainedExecutor:
    """An executor in a container; a thread completes its start."""

    def __init__(
        self,
        container: WaitingContainer,
        *,
        env: Mapping[str, str],
        family: str = "",
        permits: int = -1,
        python: Sequence[str] = (),
        on_start: Callable[[], None] | None = None,
    ) -> None:
        """Start the executor as soon as its container runs; a thread then calls `on_start`.

        `python` is the command of a mounted interpreter. The other arguments are those of
        `agentd.execution.launch.spawn`.

        Raises:
            OSError: there are no descriptors.
        """
        self.pid = 0
        """The executor's process; 0 until it has started, or if it runs on another machine."""
        self._container = container
        self._on_start = on_start
        self._start_request = {
            "python": python,
            "arguments": ["-s", "-c", START, f"{MOUNT}/runtime/{PROGRAM.name}"],
            "environment": {**env, TOKEN_VARIABLE: family + secrets.token_hex(16)},
        }

        self._lock = threading.Lock()
        self._is_ended = False
        self._control: socket.socket | None = None
        """The connection to the first process, once the executor has started."""
        self._first_process = -1
        """A pidfd of the first process; -1 before its start, after its end, or if it is remote."""

        (self.link, self._theirs), (self.stdout, out), (self.stderr, err) = open_connections()
        self._files = [out, err]
        try:
            for number in (out, err):
                os.fchmod(number, 0o622)  # else its other users could not open /dev/stdout
            if permits >= 0:
                self._files.append(os.dup(permits))
        except OSError:
            self._close_files()
            self.link.close()
            os.close(self.stdout)
            os.close(self.stderr)
            raise

        self._starter = threading.Thread(target=self._start, name="container", daemon=True)
        self._starter.start()

    def end(self) -> None:
        """Kill all processes in the container."""
        with self._lock:
            self._is_ended = True
            if self._first_process >= 0:
                with suppress(OSError):  # not allowed, or it has ended
                    linux.pidfd_send_signal(self._first_process, signal.SIGKILL)
            self._container.end()

    def send_signal(self, number: int) -> None:
        """Have the first process send a signal to the executor."""
        if self._control:
            with suppress(OSError):  # the container has ended
                self._control.send(bytes([number]))

    def reap(self) -> int:
        """Return the executor's exit status once all processes in the container have ended."""
        status = _KILLED if self._is_ended else self._read_status()
        self.end()
        if not self._is_gone(_END_SECONDS):
            log.warning("a container did not end within %.0f s", _END_SECONDS)
        if self._control:
            self._control.close()
        return status

    def has_ended(self) -> bool:
        """Return whether no process of the container is left, and none will start."""
        is_starting = self._starter.is_alive() or self._container.is_starting()
        return not is_starting and self._is_gone(0.0)

    def _is_gone(self, seconds: float) -> bool:
        """Wait for the first process, which is the last to end; return whether it has ended."""
        if self._first_process >= 0:
            if not ready(seconds, self._first_process):
                return False
            os.close(self._first_process)
            self._first_process = -1
        return True

    def _read_status(self) -> int:
        """Return the exit status that the first process reports, or else that of a kill."""
        if self._control:
            with suppress(OSError):
                self._control.settimeout(_STATUS_SECONDS)
                if data := self._control.recv(4):
                    return os.waitstatus_to_exitcode(struct.unpack("i", data)[0])
        return _KILLED

    def _start(self) -> None:
        """Hand over the connections to the container, or report why that is not possible."""
        try:
            self._hand_over(self._container.connection())
        except (StartFailed, OSError) as error:
            self._report(str(error))
            self._container.close()
            return
        finally:
            self._close_files()  # the worker may wait for their end
        if self._on_start:
            self._on_start()

    def _report(self, reason: str) -> None:
        """Report to the worker why the executor cannot start, unless it was ended."""
        with suppress(OSError):
            if not self._is_ended:
                head = {"type": "container", "message": reason}
                self._theirs.sendall(pack(Kind.BROKEN, head))

    def _hand_over(self, connection: socket.socket) -> None:
        """Send the first process what it needs to start the executor, and wait until it has."""
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        first = int(struct.unpack("3i", credentials)[0])
        request = msgspec.json.encode(self._start_request)
        files = [self._theirs.fileno(), *self._files]
        socket.send_fds(connection, [struct.pack("I", len(request))], files)
        connection.sendall(request)
        if not connection.recv(1):
            raise StartFailed("it ended before it had started the executor")
        with self._lock:
            self._control = connection
            self._first_process = linux.pidfd_open(first) if first else -1
            self.pid = next(iter(procfs.children(first)), 0)
        if self._is_ended:
            self.end()

    def _close_files(self) -> None:
        """Close the executor's ends of the connections."""
        self._theirs.close()
        while self._files:
            os.close(self._files.pop())
