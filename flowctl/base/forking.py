"""Open connections and held locks when this process forks.

Web servers load an application once and fork their workers; `multiprocessing` forks as well. The
child inherits the connections, but not the threads that serve them.

- SQLite's file locks belong to a process, but it remembers in memory which ones it holds. A child
  with an inherited connection relies on locks that it does not have, and its commits can be lost.
  So connections to files are closed before the fork and opened again at their next use.
- A connection to a server remains with the parent. The child drops it without a message to the
  server, which would close it for the parent, too.

A fork in C without Python's hooks (uWSGI by default) is detected at the next use, by the process
ID. Python itself can hang in such a child if another thread waited for the interpreter during the
fork.
"""

import logging  # noqa: F401 - its fork hooks must be registered first, because ours may log
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from itertools import count
from types import TracebackType
from weakref import WeakValueDictionary
lazy import ctypes

FORK_TIMEOUT = 5.0
"""Seconds that a fork waits for operations of other threads."""


class ProcessBound:
    """Something that a forked child must not share with its parent."""

    is_inner = False
    """Whether it is used while others are held; a fork pauses it last."""

    def __init__(self) -> None:
        _bound[next(_numbers)] = self

    def before_fork(self) -> None:
        """Finish the current operation, and begin no other until `after_fork`."""

    def after_fork(self) -> None:
        """Continue, in the parent."""

    def in_child(self) -> None:
        """Drop what belongs to the parent, and replace all locks, whose owners the child lacks."""


_bound: WeakValueDictionary[int, ProcessBound] = WeakValueDictionary()
_numbers = count()


class _Here:
    """State of the current process."""

    pid = os.getpid()
    arrivals: dict[int, threading.Lock] = {}
    """By process ID: makes other threads wait for the first one that detects the fork."""
    fork_lock = threading.Lock()
    """Held during a fork, so that threads fork one after the other."""
    paused: list[ProcessBound] = []


class Lock(ProcessBound):
    """A re-entrant lock that a fork waits for, and that is free in the child.

    Hold it while something is opened for the first time: this imports modules, and a child can
    never import a module that another thread of its parent was importing.

    A lock that is acquired while another one is held must be created after that one, or be
    `is_inner`.
    """

    def __init__(self, *, is_inner: bool = False) -> None:
        super().__init__()
        self.is_inner = is_inner
        self._lock = threading.RLock()
        self._is_paused = False

    def __enter__(self) -> None:
        notice()
        self._lock.acquire()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._lock.release()

    def before_fork(self) -> None:
        """Acquire the lock."""
        self._is_paused = self._lock.acquire(timeout=FORK_TIMEOUT)

    def after_fork(self) -> None:
        """Release the lock."""
        if self._is_paused:
            self._is_paused = False
            self._lock.release()

    def in_child(self) -> None:
        """Replace the lock by a free one."""
        self._lock = threading.RLock()
        self._is_paused = False


def notice() -> None:
    """Detect a fork, and drop what belongs to the parent process."""
    pid = os.getpid()
    if pid != _Here.pid:
        with _Here.arrivals.setdefault(pid, threading.Lock()):
            if pid != _Here.pid:
                _in_child()


@cache
def prepare_for_forks_in_c() -> None:
    """Let a child forget the threads that waited for a lock, also without Python's hooks.

    Python lists such threads in entries that lie on their own stacks. The child gives these stacks
    to its new threads, and crashes at a later release of a lock. `os.fork` empties the list with
    the same function.
    """
    if sys.platform != "linux":
        return

    # A Python may be built without ctypes, or hide the function; that must not fail every send.
    with suppress(ImportError, AttributeError):
        library = ctypes.CDLL(None)
        # glibc exports the function only under the second name, with a fourth argument.
        register = getattr(library, "pthread_atfork", None) or library["__register_atfork"]
        register(None, None, ctypes.pythonapi["_PyParkingLot_AfterFork"], None)


def sever(descriptor: int) -> None:
    """Drop an inherited connection without closing it for the parent.

    The descriptor is redirected to `/dev/null`, because inherited objects still refer to it.
    """
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, descriptor, inheritable=False)
    os.close(null)


def _all_bound() -> list[ProcessBound]:
    return [bound for ref in _bound.valuerefs() if (bound := ref()) is not None]


def _before() -> None:
    _Here.fork_lock.acquire()
    for is_inner in (False, True):
        # Objects that other threads create meanwhile are paused in the next round.
        while unpaused := [
            bound
            for bound in _all_bound()
            if bound.is_inner is is_inner and bound not in _Here.paused
        ]:
            for bound in unpaused:
                _Here.paused.append(bound)
                bound.before_fork()


def _in_parent() -> None:
    for bound in _Here.paused:
        bound.after_fork()
    _Here.paused = []
    _Here.fork_lock.release()


def _in_child() -> None:
    _Here.fork_lock = threading.Lock()
    _Here.paused = []
    for bound in _all_bound():
        bound.in_child()
    _Here.pid = os.getpid()


def at_fork(**hooks: Callable[[], object]) -> None:
    """Pass hooks to `os.register_at_fork`, on systems that can fork."""
    if sys.platform != "win32":
        os.register_at_fork(**hooks)


at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)
