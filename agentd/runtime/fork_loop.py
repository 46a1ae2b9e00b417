"""The loop of a fork server; `agentd/worker/executors/fork_servers.py` is the other end.

    server                  worker                        new executor
    LOADED, not READY  ->
                       <-   a token and four descriptors
    FORKED, with a pid ->
                            SETUP, once it is adopted  ->
                                                       <-  READY

Between requests the server runs COMMAND frames. It exits after any other frame.
"""

from __future__ import annotations

import array
import os
import socket
from collections.abc import Callable
from typing import Any, NamedTuple

from .forking import DESCRIPTORS, Forker
from .import_watch import ImportWatch, close_django_connections
from .orderly_exit import THREAD_SECONDS, exit_without_teardown, limit_wait_for_threads
from .process import die_with
from .values import encode
from .wire import COMMAND, FORK_REQUEST_BYTES, FORKED, LOADED, SETUP


class ServerHooks(NamedTuple):
    """What the loaded code does in a fork server."""

    on_start: Callable[[], None] = lambda: None
    before_fork: Callable[[], None] = lambda: None
    on_command: Callable[[dict[str, Any]], dict[str, Any] | None] = lambda _command: None
    """Gets the head of a COMMAND frame, and returns the reply."""
    on_stop: Callable[[], None] = lambda: None


class ForkLoop:
    """Forks an executor for each request of the worker."""

    def __init__(self, forker: Forker, watch: ImportWatch, hooks: ServerHooks) -> None:
        self._forker = forker
        self._wire = forker.wire
        self._import = watch
        self._hooks = hooks

    def run(self, tolerated: list[str]) -> None:
        """Return in each new executor; the server itself exits here.

        `tolerated` are the obstacles in spite of which it forks.
        """
        close_django_connections()  # `on_start` may have opened one
        self._wire.reads_ahead = False
        head = {"fork_obstacles": tolerated, "has_set_seeds": self._forker.inherited.has_set_seeds}
        self._forker.console.capture.finish()
        self._wire.send(LOADED, encode(head))
        while request := self._next_request():
            answer = self._fork(*request)
            if answer is None:
                self._begin_executor()
                return
            self._wire.send(FORKED, encode(answer))
        self._hooks.on_stop()
        limit_wait_for_threads(THREAD_SECONDS)
        exit_without_teardown(0)

    def _fork(self, token: str, descriptors: list[int]) -> dict[str, Any] | None:
        """Return the head of FORKED, or None in the new executor."""
        self._hooks.before_fork()
        close_django_connections()  # a hook may have opened one
        if obstacles := self._import.fatal_obstacles():
            # The worker replaces this server. Closed descriptors would look like an exit to it.
            return {"error": f"a signal handler or control command has left {obstacles[0]}"}
        return self._forker.fork(token, descriptors)

    def _next_request(self) -> tuple[str, list[int]] | None:
        """Return a token and descriptors; None after a STOP frame, or if the worker is gone."""
        descriptors = array.array("i")
        room = socket.CMSG_SPACE(DESCRIPTORS * descriptors.itemsize)
        if self._wire.has_data:
            return None
        try:
            self._run_commands()
            token, attached, _, _ = self._wire.connection.recvmsg(FORK_REQUEST_BYTES, room)
        except ConnectionError:
            return None
        if not attached:
            return None
        descriptors.frombytes(attached[0][2])
        return token.decode().strip(), list(descriptors)

    def _run_commands(self) -> None:
        """Handle COMMAND frames until something else arrives; no token begins with their kind."""
        while self._wire.connection.recv(1, socket.MSG_PEEK) == bytes([COMMAND]):
            if frame := self._wire.receive():
                self._wire.reply_to_command(self._hooks.on_command(frame[1]))
                self._forker.console.capture.flush()

    def _begin_executor(self) -> None:
        """Wait until the worker has adopted this process and has limited its memory."""
        self._wire.reads_ahead = True
        frame = self._wire.receive()
        if frame is None or frame[0] != SETUP:
            os._exit(0)
        die_with(self._forker.worker_pid)
        self._forker.begin_executor()
