"""The process state shared by calls: each call starts in the state that loading left.

This runs after every call, and to compare everything would take as long as a small function. So
calls of the functions by which Python changes the process are noted. Code in C may change it, too:
what was not noted is restored after the first call that ends `INTERVAL` or more after the last
comparison.
"""

from __future__ import annotations

import _locale  # what `locale` calls: that takes time to load
import os
import signal
import socket
import sys
from _signal import getsignal  # type: ignore[import-not-found]  # `signal` takes ten times as long
from collections.abc import Callable
from contextlib import suppress
from functools import partial, wraps
from os import chdir, umask
from time import perf_counter
from typing import Any, ClassVar

from . import system
from .console import flush

INTERVAL = 0.001
"""Seconds after which all is compared."""
_NOTED = (
    (os, ("chdir", "fchdir", "umask", "putenv", "unsetenv")),
    (signal, ("signal", "setitimer", "alarm")),
    (sys, ("setrecursionlimit",)),
    (socket, ("setdefaulttimeout",)),
    (_locale, ("setlocale",)),
)
_SIGNALS = tuple(
    int(getattr(signal, f"SIG{name}"))
    for name in ("ALRM", "CHLD", "HUP", "INT", "PIPE", "PROF", "QUIT", "TERM", "USR1", "USR2")
    if hasattr(signal, f"SIG{name}")
)

_setlocale = _locale.setlocale
_set_recursion = sys.setrecursionlimit
_set_timeout = socket.setdefaulttimeout


def note_changes() -> None:
    """Note changes from now on; call it before the code of the user is loaded."""
    if os.chdir is chdir:
        for module, names in _NOTED:
            for name in filter(partial(hasattr, module), names):
                setattr(module, name, _track_calls(module.__name__, getattr(module, name)))
        os.supports_fd.add(os.chdir)
        if "locale" in sys.modules:  # it has its own reference
            vars(sys.modules["locale"])["_setlocale"] = _locale.setlocale


def _track_calls(module: str, function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        State.present = None
        return function(*arguments, **named)

    call.__module__ = module  # where pickle finds it
    return call


class State:
    """The present values of what a call may change but must not leave to the next call."""

    present: ClassVar[State | None] = None
    """The state that was restored last, if nothing noted a change since then."""

    def __init__(self) -> None:
        self._due = 0.0
        self._folder = ""
        with suppress(OSError):  # the folder was removed
            self._folder = os.getcwd()
        # `umask` returns the mask only when it sets another one.
        self._mask = umask(0o077)
        umask(self._mask)

        self._environ = os.environ
        self._variables = dict(_bytes(os.environ))
        self._handlers = list(map(getsignal, _SIGNALS))
        self._has_timer = system.has_timer()
        self._locale = _setlocale(_locale.LC_ALL)
        self._recursion = sys.getrecursionlimit()
        self._timeout = socket.getdefaulttimeout()
        decimal: Any = sys.modules.get("decimal")
        self._decimal = decimal.getcontext().copy() if decimal else None
        self._streams = sys.stdin, sys.stdout, sys.stderr
        self._path = list(sys.path)
        self._arguments = list(sys.argv)

    def restore(self) -> None:
        """Restore this state."""
        if (
            State.present is not self
            or os.environ is not self._environ
            or perf_counter() >= self._due
        ):
            self._restore_noted()

        if (sys.stdin, sys.stdout, sys.stderr) != self._streams:
            flush(sys.stdout, sys.stderr)
            sys.stdin, sys.stdout, sys.stderr = self._streams
        if sys.path != self._path:
            self._restore_path()
        if sys.argv != self._arguments:
            sys.argv[:] = self._arguments
        if "decimal" in sys.modules:
            self._restore_precision(sys.modules["decimal"])

    def _restore_noted(self) -> None:
        State.present = self  # first: threads of the user may change something meanwhile
        try:
            if not self._has_timer:
                system.stop_timer()  # first: its handler may raise
            if list(map(getsignal, _SIGNALS)) != self._handlers:
                self._restore_handlers()
            umask(self._mask)
            if self._folder:
                with suppress(OSError):  # the folder was removed
                    chdir(self._folder)
            if os.environ is not self._environ or _bytes(os.environ) != self._variables:
                self._restore_variables()
            if "locale" in sys.modules and _setlocale(_locale.LC_ALL) != self._locale:
                _setlocale(_locale.LC_ALL, self._locale)
            _set_recursion(self._recursion)
            _set_timeout(self._timeout)
        except BaseException:  # of a signal handler
            State.present = None
            raise

        self._due = perf_counter() + INTERVAL

    def _restore_handlers(self) -> None:
        for number, handler in zip(_SIGNALS, self._handlers, strict=False):
            if handler is not None and getsignal(number) != handler:  # None: not set by Python
                signal.signal(number, handler)

    def _restore_variables(self) -> None:
        os.environ = self._environ  # noqa: B003
        zone = os.environ.get("TZ")
        present = dict(_bytes(os.environ))
        for name in set(present) - set(self._variables):
            del os.environ[os.fsdecode(name)]
        for name, value in self._variables.items():
            if present.get(name) != value:
                os.environ[os.fsdecode(name)] = os.fsdecode(value)
        if os.environ.get("TZ") != zone:
            system.read_time_zone()

    def _restore_precision(self, decimal: Any) -> None:
        before = self._decimal or decimal.DefaultContext
        now = decimal.getcontext()
        if (now.prec, now.rounding, now.traps) != (before.prec, before.rounding, before.traps):
            decimal.setcontext(before.copy())

    def _restore_path(self) -> None:
        """Remove added folders, unless a module was loaded from them: it may need more."""
        files = [str(getattr(module, "__file__", "")) for module in list(sys.modules.values())]
        self._path += [
            folder
            for folder in dict.fromkeys(map(str, sys.path))
            if folder not in self._path and any(f.startswith(folder + os.sep) for f in files)
        ]
        sys.path[:] = self._path


def _bytes(environ: Any) -> dict[Any, Any]:
    """Return the variables as the stored bytes: decoding them takes a hundred times as long."""
    return getattr(environ, "_data", None) or system.raw_variables()
