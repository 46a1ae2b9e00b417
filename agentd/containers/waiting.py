"""Containers that wait for the request to start an executor.

The first process of a container (`agentd/runtime/container.py`) connects to the worker over a Unix
socket in a mounted folder. The engine needs most of the time that a new executor takes, so a worker
keeps one container ready for the next one.
"""

import logging
import os
import re
import select
import shutil
import socket
import subprocess
import threading
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import IO

from agentd.containers.engine import MOUNT, engine_environment
from agentd.provisioning.build_errors import reason_in
from agentd.system import linux

log = logging.getLogger(__name__)

FIRST_PROCESS = ("-I", "-S", f"{MOUNT}/runtime/container.py", f"{MOUNT}/start/socket")
"""The arguments of Python in the first process."""
_CHECK_SECONDS = 2.0
"""Interval in which a container is checked that has started but does not connect."""
_CLIENT_SECONDS = 60.0


class StartFailed(Exception):
    """The engine did not start a container, or it ended at once."""


class WaitingContainer:
    """A container without an executor; a thread starts it."""

    def __init__(self, command: Sequence[str], folder: Path) -> None:
        """Start a container; `command` must mount the new `folder`, which gets the socket.

        Raises:
            OSError: the folder cannot be created, or there are no descriptors.
        """
        self._command = command
        self._folder = folder
        self._listener = _listen(folder)
        self._connection: Future[socket.socket] = Future()
        self._is_closed = False
        self._starter = threading.Thread(target=self._start, name="container", daemon=True)
        self._starter.start()

    def connection(self) -> socket.socket:
        """Return the connection to the first process, after waiting for it.

        Raises:
            StartFailed: it does not connect.
            OSError: `end` was called meanwhile.
        """
        return self._connection.result()

    def end(self) -> None:
        """End the container, or its start."""
        with suppress(OSError):  # closed: the connection is there
            self._listener.shutdown(socket.SHUT_RDWR)
        if self._connection.done() and not self._connection.exception():
            with suppress(OSError):  # it has ended
                self._connection.result().shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End a container that no executor uses."""
        self._is_closed = True
        self.end()
        if self._connection.done() and not self._connection.exception():
            self._connection.result().close()

    def is_starting(self) -> bool:
        """Return whether the engine's program has not ended yet."""
        return self._starter.is_alive()

    def is_usable(self) -> bool:
        """Return whether it has not failed or ended; it may be starting."""
        if not self._connection.done():
            return True
        # The first process sends nothing before it has received the request.
        return not self._connection.exception() and not ready(0.0, self.connection().fileno())

    def _start(self) -> None:
        client: subprocess.Popen[bytes] | None = None
        try:
            with (
                self._listener,
                os.fdopen(linux.memfd_create("output"), "w+b") as output,
                os.fdopen(linux.memfd_create("errors"), "w+b") as errors,
            ):
                client = subprocess.Popen(
                    self._command,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=errors,
                    cwd="/",
                    env=engine_environment(),
                    start_new_session=True,
                )
                connection = self._accept(client, output, errors)
            self._connection.set_result(connection)
            if self._is_closed:
                self.close()
        except (StartFailed, OSError) as error:
            self._connection.set_exception(error)

        if client:
            _finish(client)
        shutil.rmtree(self._folder, ignore_errors=True)

    def _accept(
        self, client: subprocess.Popen[bytes], output: IO[bytes], errors: IO[bytes]
    ) -> socket.socket:
        """Return the connection of the first process.

        Raises:
            StartFailed: it does not connect.
            OSError: the executor was ended meanwhile.
        """
        listener = self._listener.fileno()
        ended = linux.pidfd_open(client.pid)
        try:
            is_connected = listener in ready(None, listener, ended)
        finally:
            os.close(ended)
        if not is_connected:
            client.wait()
            name = _container_id(output, errors)
            while not ready(_CHECK_SECONDS, listener):
                if not _exists(self._command[0], name):
                    raise StartFailed("it ended before it had started Python")
        return self._listener.accept()[0]


class PreparedContainer:
    """The container for the next executor of a worker."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._container: WaitingContainer | None = None
        self._kind: Hashable = None

    def take(self, kind: Hashable) -> WaitingContainer | None:
        """Return the container if it is of this kind; one of another kind is ended."""
        with self._lock:
            container = self._container
            self._container = None
        if container and (self._kind != kind or not container.is_usable()):
            container.close()
            return None
        return container

    def prepare(self, kind: Hashable, start: Callable[[], WaitingContainer]) -> None:
        """Start a container of this kind, unless there is one."""
        with self._lock:
            if self._container is None:
                with suppress(OSError):  # the next executor will start one, or report the reason
                    self._container = start()
                    self._kind = kind


def _finish(client: subprocess.Popen[bytes]) -> None:
    """Wait for the engine's program, which ends soon after it has started the container."""
    try:
        client.wait(_CLIENT_SECONDS)
    except subprocess.TimeoutExpired:
        log.warning("the container engine does not respond")
        client.kill()
        client.wait()


def _listen(folder: Path) -> socket.socket:
    """Return a socket in a new folder, which every user in the container can reach."""
    folder.mkdir(parents=True)
    folder.chmod(0o755)
    listener = socket.socket(socket.AF_UNIX)
    number = os.open(folder, os.O_PATH | os.O_DIRECTORY)
    try:  # the whole path may be longer than the address of a socket
        listener.bind(f"/proc/self/fd/{number}/socket")
    finally:
        os.close(number)
    (folder / "socket").chmod(0o666)
    listener.listen(1)
    return listener


def ready(seconds: float | None, *numbers: int) -> set[int]:
    """Return the descriptors that are readable, after waiting for one."""
    poll = select.poll()
    for number in numbers:
        poll.register(number, select.POLLIN)
    return {number for number, _ in poll.poll(None if seconds is None else seconds * 1000)}


def _container_id(output: IO[bytes], errors: IO[bytes]) -> str:
    """Return the container that the engine started.

    Raises:
        StartFailed: it started none.
    """
    output.seek(0)
    lines = output.read().decode(errors="replace").split()
    if lines and re.fullmatch("[0-9a-f]{12,64}", lines[-1]):
        return lines[-1]
    errors.seek(0)
    reason = reason_in(errors.read().decode(errors="replace").splitlines())
    if re.search("no such image|image not known", reason, re.IGNORECASE):
        reason += "; `flowctl restart` with the name of the processor pulls it again"
    raise StartFailed(reason or "the container engine ended without a message")


def _exists(engine: str, container: str) -> bool:
    done = subprocess.run(
        [engine, "container", "inspect", container],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        env=engine_environment(),
        check=False,
    )
    return done.returncode == 0
