"""Makes one executor as a copy of this process.

The process forks twice, so that the worker adopts the executor, and reaps and kills it like any
other. The executor continues where the import has ended.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from .console import Console, flush
from .interrupts import interrupts
from .orderly_exit import frozen_files
from .process import TOKEN_VARIABLE
from .wire import Wire

if TYPE_CHECKING:
    from .inherited_state import InheritedState

DESCRIPTORS = 4
"""How many an executor gets: its socket, its permits, stdout and stderr."""


class Forker:
    """Made before the import, to see which random generators the import seeds."""

    def __init__(self, wire: Wire, console: Console) -> None:
        from .random_generators import SeedWatch

        self.wire = wire
        self.console = console
        self.worker_pid = os.getppid()
        self.is_forked = False
        """Whether this process is a forked executor."""
        self._seeds = SeedWatch()

    def end_import(self) -> None:
        """Stop watching for seeds."""
        self._seeds.stop()

    @cached_property
    def inherited(self) -> InheritedState:
        """What each executor renews; collected once, before the first fork."""
        from .inherited_state import InheritedState

        return InheritedState(self._seeds)

    def begin_executor(self) -> None:
        """In a new executor that its worker has accepted: prepare for calls."""
        self.is_forked = True
        interrupts.start_watch(self.wire)
        self.inherited.renew()

    def fork(self, token: str, descriptors: list[int]) -> dict[str, Any] | None:
        """Return the head of FORKED, or None in the new executor."""
        # Collected here, so that all executors get it with the fork.
        _ = self.inherited
        flush(*frozen_files)  # else each executor would write their buffers
        opened = list(descriptors)
        self.console.keeps_wire = True

        try:
            reading, writing = os.pipe()
            opened.append(reading)
            try:
                middle = os.fork()
                if middle == 0:
                    self._detach(token, descriptors, writing)
                    return None
            finally:
                os.close(writing)
            pid = os.read(reading, 32)
            with suppress(ChildProcessError):  # the code may reap all children
                os.waitpid(middle, 0)
            return {"pid": int(pid)} if pid else {"error": "the new process has ended"}
        except OSError as error:
            return {"error": str(error)}
        finally:
            self.console.keeps_wire = False
            for descriptor in opened:
                os.close(descriptor)

    def _detach(self, token: str, descriptors: list[int], writing: int) -> None:
        """Fork again; return in a process that shares no session, token or pipe with the server."""
        try:
            if os.fork():
                os._exit(0)
            os.setsid()
            _replace_token(token)
            link, permits, stdout, stderr = descriptors
            self.wire.replace(link, permits)
            os.dup2(stdout, 1)
            os.dup2(stderr, 2)
            os.write(writing, str(os.getpid()).encode())
        except BaseException:  # it must not continue as a second server
            os._exit(70)


def _replace_token(token: str) -> None:
    """Change the token also in /proc/PID/environ, where the worker reads it (`launch.is_marked`).

    `os.environ` changes only a copy. With the token of the server, this executor would be killed
    when the server ends, and a daemon that a call has forked would outlive the executor.
    """
    import ctypes

    entry = f"{TOKEN_VARIABLE}={os.environ.get(TOKEN_VARIABLE)}".encode()
    os.environ[TOKEN_VARIABLE] = token
    with open("/proc/self/stat", "rb") as stat:
        start, end = map(int, stat.read().rpartition(b")")[2].split()[47:49])
    offset = ctypes.string_at(start, end - start).find(entry)
    replacement = f"{TOKEN_VARIABLE}={token}".encode()
    if offset >= 0 and len(replacement) == len(entry):  # setproctitle overwrites all variables
        ctypes.memmove(start + offset, replacement, len(replacement))
