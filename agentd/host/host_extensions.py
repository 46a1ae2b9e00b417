"""This host's facts and health checks from installed packages, each with a thread and a process.

An extension for facts returns a dict, whose entries become labels of the agent. A check returns
why the host is unhealthy, or an empty text; that becomes its `reason`. A `fault` is an error of the
extension itself, and changes neither. `is_pending` is true until a check's first result or fault.
"""

import logging
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.base.system import entry_points
from flowctl.base.system.files import write_atomically
from flowctl.extensions.kinds import CHECK, FACTS, KINDS
from flowctl.model.cluster.extensions import HostExtension
lazy from flowctl.extensions.process import ExtensionFailed, ExtensionProcess

_log = logging.getLogger(__name__)
INTERVALS = {CHECK.name: 5.0, FACTS.name: 30.0}
"""Seconds between calls."""
TO_FAIL = 3
"""Results in a row that make a host unhealthy."""
TO_RECOVER = 6
"""Results in a row that make it healthy again."""


class HostExtensions:
    """The results of all extensions, kept in `file`: a restart must not move or attract work."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._states = {
            (kind.name, name): HostExtension(kind=kind.name, name=name, is_pending=kind is CHECK)
            for kind in (CHECK, FACTS)
            for name in entry_points.installed(kind.group)
        }
        with suppress(OSError, ValueError, msgspec.MsgspecError):
            for state in decoding.decode(file.read_bytes(), list[HostExtension]):
                if (state.kind, state.name) in self._states:
                    self._states[state.kind, state.name] = replace(state, fault="")

    def start(self) -> None:
        """Call each extension periodically, until `stop` or the end of this process."""
        for state in self.current():
            threading.Thread(target=self._run, args=(state,), name=state.name, daemon=True).start()

    def stop(self) -> None:
        """End the threads and their processes soon."""
        self._stopping.set()

    def current(self) -> tuple[HostExtension, ...]:
        """Return the present results."""
        return tuple(self._states.values())

    def _run(self, state: HostExtension) -> None:
        keep_capabilities()
        process = ExtensionProcess(KINDS[state.kind], state.name)
        streak = 0
        while not self._stopping.is_set():
            try:
                if not process.is_ready(wait=1.0):
                    continue
                result = process.call()
            except ExtensionFailed as error:
                state = replace(state, fault=str(error), is_pending=False)
                streak = 0
            else:
                state, streak = with_result(replace(state, fault=""), result, streak)
            self._set(state)
            self._stopping.wait(INTERVALS[CHECK.name if state.fault else state.kind])
        process.close()

    def _set(self, state: HostExtension) -> None:
        with self._lock:
            before = self._states[state.kind, state.name]
            if state == before:
                return
            self._states[state.kind, state.name] = state
            if (bool(state.fault), bool(state.reason)) != (bool(before.fault), bool(before.reason)):
                news = state.fault or (f"fails: {state.reason}" if state.reason else "is in order")
                _log.warning('%s "%s" %s', KINDS[state.kind].noun, state.name, news)
            with suppress(OSError):  # a full disk is what checks are for
                write_atomically(self._file, msgspec.json.encode(self.current()), is_durable=False)


def with_result(
    state: HostExtension, result: dict[str, str] | str, streak: int
) -> tuple[HostExtension, int]:
    """Return the state after a result, and how many results in a row contradict its verdict."""
    if isinstance(result, dict):
        return replace(state, facts=result), 0
    is_contrary = not state.is_pending and bool(result) != bool(state.reason)
    if is_contrary and streak + 1 < (TO_FAIL if result else TO_RECOVER):
        return state, streak + 1
    return replace(state, reason=result, is_pending=False), 0


def with_facts(labels: dict[str, str], extensions: Iterable[HostExtension]) -> dict[str, str]:
    """Return the labels of an agent, and the facts whose names are not among them."""
    return {
        key: value for extension in extensions for key, value in extension.facts.items()
    } | labels
