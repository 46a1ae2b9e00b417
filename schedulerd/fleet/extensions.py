"""Calls the placement strategies and scaling policies of installed packages.

Each extension runs in a separate process. If an extension fails, the first built-in one decides
instead, and the fault is recorded in the database. If one pass of the planner or of autoscaling
exceeds `BUDGET`, the next pass skips the processors that were handled already.
"""

import logging
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any, NamedTuple

from flowctl.base.clock import Clock
from flowctl.base.system import entry_points
from flowctl.extensions.kinds import POLICY, STRATEGY, Kind
from flowctl.extensions.process import ExtensionFailed, ExtensionProcess
from flowctl.model.addresses import address_of
from flowctl.model.cluster.extensions import ExtensionFault, SchedulerExtensions
from flowctl.services.control import Control

log = logging.getLogger(__name__)

Key = tuple[str, str]
"""Network and name of a processor."""
BUDGET = 2.0
"""Seconds of one run after which no more calls begin.

The remaining processors come first in the next run.
"""
RETRY_AFTER = 10.0
"""Seconds after which a failed call is repeated, only to test whether the extension works again."""
SEARCH_INTERVAL = 10.0
"""Seconds between searches for installed extensions."""
REREAD_AFTER = 600.0
"""Seconds after which a search reads the metadata of all packages, even if none seems changed."""


class _Failure(NamedTuple):
    name: str
    cause: str
    request: Any
    """None if the extension failed before any call."""
    at: float


class Extensions:
    """The extensions of one kind that processors use.

    One thread calls them; any may read `faults`.
    """

    def __init__(self, kind: Kind, clock: Clock) -> None:
        self._kind = kind
        self._clock = clock
        self._processes: dict[str, ExtensionProcess] = {}
        self._failures: dict[Key, _Failure] = {}
        self._used: Mapping[Key, str] = {}
        self._spent = 0.0
        self._called: set[Key] = set()
        self._skipped: set[Key] = set()
        """Processors that were handled in the preceding runs, which exceeded the budget."""

    def begin(self, names: Mapping[Key, str]) -> None:
        """Begin a run in which processors use these extensions: start new ones, end unused ones."""
        self._used = {key: name for key, name in names.items() if name not in self._kind.built_in}
        self._skipped = self._skipped | self._called if self._spent >= BUDGET else set()
        self._spent = 0.0
        self._called = set()

        used = set(self._used.values())
        for name in self._processes.keys() - used:
            self._processes.pop(name).close()
        for name in used - self._processes.keys():
            self._processes[name] = ExtensionProcess(self._kind, name)

        self._failures = {
            key: failure
            for key, failure in self._failures.items()
            if self._used.get(key) == failure.name
        }
        self._check(self._clock.monotonic())

    def call(self, name: str, request: Any) -> Any:
        """Return the result of an extension, or of the default if it fails.

        Returns None if it must be called later.
        """
        if function := self._kind.built_in.get(name):
            return function(request)
        key = request.network, request.processor
        if self._spent >= BUDGET or key in self._skipped:
            return None
        self._called.add(key)
        began = self._clock.monotonic()
        try:
            return self._try(key, request)
        except ExtensionFailed:
            return next(iter(self._kind.built_in.values()))(request)
        finally:
            self._spent += self._clock.monotonic() - began

    def faults(self) -> Iterator[ExtensionFault]:
        """Yield each extension that does not work, with the cause for its first processor."""
        by_name: dict[str, list[tuple[str, str]]] = {}
        for key, failure in sorted(self._failures.copy().items()):
            by_name.setdefault(failure.name, []).append((address_of(*key), failure.cause))
        for name, failures in sorted(by_name.items()):
            processors, causes = zip(*failures, strict=True)
            yield ExtensionFault(
                kind=self._kind.name, name=name, cause=causes[0], processors=processors
            )

    def _check(self, now: float) -> None:
        """Find extensions that cannot be imported, and those that work again.

        This does not wait until they are used.
        """
        for key in self._used:
            failure = self._failures.get(key)
            is_due = failure is None or now - failure.at >= RETRY_AFTER
            if is_due and self._clock.monotonic() - now < BUDGET:
                try:
                    self._try(key, failure.request if failure else None)
                except ExtensionFailed:
                    continue

    def _try(self, key: Key, request: Any) -> Any:
        """Call a processor's extension and record its failure; without a request, only load it."""
        name = self._used[key]
        process = self._processes[name]
        try:
            if not process.is_ready():
                return None
            result = None if request is None else process.call(request)
        except ExtensionFailed as error:
            if key not in self._failures:
                log.warning('%s: %s "%s" %s', address_of(*key), self._kind.noun, name, error)
            self._failures[key] = _Failure(name, str(error), request, self._clock.monotonic())
            raise
        self._failures.pop(key, None)
        return result


class ExtensionReporter:
    """The extensions of one term, and their record in the database."""

    def __init__(self, control: Control, term: int) -> None:
        self.strategies = Extensions(STRATEGY, control.clock)
        self.policies = Extensions(POLICY, control.clock)
        self._control = control
        self._term = term
        self._installed: dict[str, tuple[str, ...]] = {}
        self._searched_at = self._read_at = -inf
        self._folders: dict[str, int] = {}
        self._recorded: SchedulerExtensions | None = None

    def record(self) -> None:
        """Record which extensions are installed and which fail, if that has changed.

        Raises:
            Conflict: another term has begun.
        """
        now = self._control.clock.monotonic()
        if now - self._searched_at >= SEARCH_INTERVAL:
            self._searched_at = now
            self._recorded = self._control.store.scheduling.extensions()  # a restore replaces it
            self._search(now)
        faults = (*self.strategies.faults(), *self.policies.faults())
        report = SchedulerExtensions(term=self._term, installed=self._installed, faults=faults)
        if report != self._recorded:
            self._control.store.scheduling.report_extensions(report)
            self._recorded = report

    def _search(self, now: float) -> None:
        folders = _folders_of_packages()
        if folders == self._folders and now < self._read_at + REREAD_AFTER:
            return
        self._folders = folders
        self._read_at = now
        self._installed = {
            kind.name: tuple(entry_points.installed(kind.group)) for kind in (STRATEGY, POLICY)
        }


def _folders_of_packages() -> dict[str, int]:
    """Return when each folder on the import path changed.

    A folder changes when a package is installed or removed.
    """
    changed_at = {}
    for folder in sys.path:
        with suppress(OSError):
            changed_at[folder] = Path(folder).stat().st_mtime_ns
    return changed_at
