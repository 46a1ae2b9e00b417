"""The runs that calls have started with `separate=True`.

Such a run has no parent, so an event of the sending call names it.
"""

import re
from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.base.text.formatting import first_of
from flowctl.model.calls import runs
from flowctl.model.calls.calls import Event
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
lazy from flowctl.model.calls import commits

STARTED_RUNS = "started runs"
"""The action of these events."""
_MOST_NAMED = 10
"""Runs in one event; the others are only counted."""
_NOTE = re.compile(r"(.*?)(?: and (\d+) more)?", re.DOTALL)


class SeparateRun(Struct, frozen=True, kw_only=True):
    """A run that a call of another run has started."""

    id: RunId
    status: runs.RunStatus
    sender: str
    """The ID of that call."""


class SeparateRuns(Struct, frozen=True):
    """The runs that the calls of one run have started."""

    count: int = 0
    runs: tuple[SeparateRun, ...] = ()
    """The first of them; those that have not ended come first."""


NO_SEPARATE_RUNS = SeparateRuns()


def started_events(senders: Sequence[commits.Finished], at: datetime) -> list[Event]:
    """Return an event for each of these outcomes that has started runs."""
    return [
        Event(
            id=0,
            at=at,
            kind="call",
            object=sender.call.id,
            action=STARTED_RUNS,
            note=first_of(run_ids, _MOST_NAMED),
            network=sender.call.network,
            run_id=sender.call.run_id,
        )
        for sender in senders
        if sender.call.status is not CallStatus.QUEUED  # else no call has sent them
        and (run_ids := [first.run_id for first in sender.separate_calls])
    ]


def read_started(note: str) -> tuple[list[RunId], int]:
    """Return the runs that such an event names, and the number of all.

    >>> read_started("a, b and 7 more"), read_started("a")
    ((['a', 'b'], 9), (['a'], 1))
    """
    match = _NOTE.fullmatch(note)
    assert match is not None
    run_ids = [RunId(run_id) for run_id in match[1].split(", ")]
    return run_ids, len(run_ids) + int(match[2] or 0)
