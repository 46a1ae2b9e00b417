"""The filter of a listing of runs, and what runs wait for.

A run has one status, but may wait for several things. For example, a run that is `running` may also
wait for an approval.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime

from msgspec import Struct

from flowctl.errors import InvalidInput
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.wait_reasons import WAIT_REASONS, WaitKind
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.words import GATHER

OPEN = (RunStatus.RUNNING, *WAIT_REASONS)
"""The statuses of runs that have not ended."""
STATUS_NAMES: Mapping[str, tuple[RunStatus, ...]] = {
    "open": OPEN,
    **{status.value: (status,) for status in RunStatus if status is not RunStatus.DEAD},
}
"""What users may give as a status."""


class RunFilter(Struct, frozen=True, kw_only=True):
    """Selects runs; of several statuses or waits, one must match."""

    statuses: tuple[RunStatus, ...] = ()
    waits: tuple[WaitKind, ...] = ()
    calls: CallFilter = CallFilter()
    """`network`, `tags` and the version apply to any call of a run; `socket`, `since` and `until`
    to its first one.
    """

    def includes_start(self, began_at: datetime | None) -> bool:
        """Return whether a run began in the selected period; None is an unknown time."""
        since = self.calls.since
        until = self.calls.until
        if began_at is None:
            return not (since or until)
        return not (since and began_at < since) and not (until and began_at >= until)


class RunWait(Struct, frozen=True, kw_only=True, gc=False):
    """The calls of a run that wait for one thing at one task."""

    kind: WaitKind
    task: str
    """Empty if it is not known."""
    calls: int
    reason: str = ""
    due_at: datetime | None = None
    """When a single call continues."""


def parse_statuses(names: Iterable[str]) -> tuple[RunStatus, ...]:
    """Return the statuses for what a user has given.

    Raises:
        InvalidInput: one is unknown.
    """
    meanings = (_look_up(name, STATUS_NAMES, "run status") for name in names)
    return tuple(status for statuses in meanings for status in statuses)


def parse_waits(names: Iterable[str]) -> tuple[WaitKind, ...]:
    """Return the waits for what a user has given.

    Raises:
        InvalidInput: one is unknown.
    """
    return tuple(_look_up(name, {kind.value: kind for kind in WaitKind}, "wait") for name in names)


def _look_up[T](name: str, known: Mapping[str, T], noun: str) -> T:
    if name == GATHER:
        return known[WaitKind.JOIN]
    if name not in known:
        near = nearest(name, known)
        hint = f' (did you mean "{near}"?)' if near else ""
        raise InvalidInput(f'invalid {noun} "{name}"{hint}', remedy="one of " + ", ".join(known))
    return known[name]
