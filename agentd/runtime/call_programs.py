"""Finds and kills the programs of one call in a shared executor, and spares those of other calls.

A program is found by its process ID, by its parent, or by a mark in its environment, which also
finds one that has lost its parent. The mark extends the token of the executor.
"""

from __future__ import annotations

import asyncio.subprocess
import itertools
import os
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import wraps
from multiprocessing.process import BaseProcess
from typing import Any, NamedTuple

from . import origins
from .process import POSITION_OF_ENV, TOKEN_VARIABLE
from .running_call import RunningCall

_ROUNDS = 50
_PAUSE = 0.01
_PRUNE_INTERVAL = 64
"""After so many further entries, a call forgets its processes that have ended."""
_numbers = itertools.count(1)


class _Process(NamedTuple):
    pid: int
    parent: int
    started: int
    """Clock ticks after boot; it distinguishes processes with the same ID."""


def follow_programs() -> None:
    """Note the programs of each call from now on; call it before the user's code is loaded."""
    start = subprocess.Popen.__init__
    system = os.system

    @wraps(start)
    def start_marked(program: Any, *arguments: Any, **options: Any) -> None:
        if len(arguments) <= POSITION_OF_ENV and (mark := _present_mark()):
            variables = os.environ if options.get("env") is None else options["env"]
            options["env"] = {**variables, TOKEN_VARIABLE: mark}
        start(program, *arguments, **options)
        _note(program.pid)

    @wraps(system)
    def run_marked(command: Any) -> int:
        if mark := _present_mark():
            script = shlex.quote(os.fsdecode(command))
            command = f"export {TOKEN_VARIABLE}={mark}; exec /bin/sh -c {script} sh"
        return system(command)

    subprocess.Popen.__init__ = start_marked  # type: ignore[method-assign,assignment]
    run_marked.__module__ = "os"  # where pickle finds it
    os.system = run_marked

    origins.follow_process_pools()
    for name in ("fork", "posix_spawn", "posix_spawnp"):
        if hasattr(os, name):
            _follow(os, name, lambda pid, _arguments: pid)
    _follow(os, "forkpty", lambda result, _arguments: result[0])
    _follow(BaseProcess, "start", lambda _result, arguments: arguments[0].pid)
    # uvloop does not use `Popen`.
    _follow(asyncio.subprocess.Process, "__init__", lambda _result, arguments: arguments[0].pid)


def _follow(owner: Any, name: str, pid_of: Callable[[Any, Any], int]) -> None:
    start = getattr(owner, name)

    @wraps(start)
    def start_and_note(*arguments: Any, **options: Any) -> Any:
        result = start(*arguments, **options)
        _note(pid_of(result, arguments))
        return result

    setattr(owner, name, start_and_note)


def _present_mark() -> str:
    """Return the mark for a program that the present call starts; empty outside of calls."""
    call = origins.present_owner()
    if not isinstance(call, RunningCall):
        return ""

    mark = call.mark or f"{os.environ.get(TOKEN_VARIABLE, os.getpid())}.{next(_numbers)}"
    call.mark = mark
    call.programs.add(mark)
    return mark


def _note(pid: int) -> None:
    call = origins.present_owner() if pid else None
    if not (isinstance(call, RunningCall) and (process := _read_process(pid))):
        return

    call.programs.add((pid, process.started))
    if len(call.programs) % _PRUNE_INTERVAL == 0:
        for entry in call.programs.copy():
            if isinstance(entry, tuple) and not _read_process(entry[0]):
                call.programs.discard(entry)


def kill_programs(programs: Collection[object], announce: Callable[[], None] | None = None) -> None:
    """Kill these entries of `RunningCall.programs` with their descendants, and wait for their end.

    If any is running, `announce` is called before the first kill.
    """
    selected = set(programs)

    for number in range(_ROUNDS if selected else 0):
        running = _find(selected)
        if not running:
            break

        if announce and number == 0:
            announce()
        for process in running:  # parents first: they must not react to the end of a child
            selected.add((process.pid, process.started))
            with suppress(OSError):
                os.kill(process.pid, signal.SIGKILL)
        time.sleep(_PAUSE)  # noqa: TID251 - only its parent can wait for a process


def _find(selected: set[object]) -> list[_Process]:
    """Return the living processes of these programs, the oldest first."""
    table = filter(None, (_read_process(int(n)) for n in os.listdir("/proc") if n.isdigit()))
    executor = _read_process(os.getpid())
    younger = [process for process in table if executor and process.started >= executor.started]

    pids = {
        process.pid
        for process in younger
        if (process.pid, process.started) in selected or _read_mark(process.pid) in selected
    }
    while children := {process.pid for process in younger if process.parent in pids} - pids:
        pids |= children

    members = (process for process in younger if process.pid in pids)
    return sorted(members, key=lambda process: (process.started, process.pid))


def _read_process(pid: int) -> _Process | None:
    """Return None if the process has ended."""
    fields = _read(pid, "stat").rpartition(b")")[2].split()
    if not fields or fields[0] in (b"Z", b"X"):
        return None
    return _Process(pid, int(fields[1]), int(fields[19]))


def _read_mark(pid: int) -> str:
    rest = (b"\0" + _read(pid, "environ")).partition(f"\0{TOKEN_VARIABLE}=".encode())[2]
    return os.fsdecode(rest.partition(b"\0")[0])


def _read(pid: int, name: str) -> bytes:
    with suppress(OSError), open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
        return file.read()
    return b""
