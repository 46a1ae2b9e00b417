"""Writes and reads the events that show that a call was replayed or retried.

The action and the note of these events are stored data, and decide what a later replay skips.
Queries in `state/` read `AS_NEW_CALL` too.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.model.calls.calls import Call, Event
from flowctl.services.control import Control

_REPLAYED = "replayed"
_SENT_AGAIN = "sent again"
_RETRIED_BY_PLAN = "in its run"


class RepeatedIds(NamedTuple):
    """The IDs of repeated calls, by the way in which they were repeated."""

    as_new_call: set[str]
    """Calls that were replayed or retried under a new ID; the new call may still be queued."""
    retried_by_plan: set[str]
    """Failed calls that the replay of a version or a tag has retried under their own ID."""


def read(control: Control, call_ids: Sequence[str]) -> RepeatedIds:
    """Return which of these calls were repeated."""
    notes = control.store.traffic.calls.replay_notes(call_ids)
    return RepeatedIds(
        as_new_call={call_id for call_id, note in notes if note.startswith(AS_NEW_CALL)},
        retried_by_plan={call_id for call_id, note in notes if note == _RETRIED_BY_PLAN},
    )


def record_replays(control: Control, replays: Iterable[tuple[Call, str]]) -> None:
    """Record that calls run again as new runs; each call comes with the ID of its new call."""
    _record(control, _REPLAYED, [(call, AS_NEW_CALL + new_id) for call, new_id in replays])


def record_retry_as_new_call(control: Control, call: Call, new_id: str) -> None:
    """Record that a failed call runs again within its run, under a new ID."""
    _record(control, _SENT_AGAIN, [(call, AS_NEW_CALL + new_id)])


def record_retries_by_plan(control: Control, calls: Iterable[Call]) -> None:
    """Record that the replay of a version or a tag has retried calls under their own IDs."""
    _record(control, _REPLAYED, [(call, _RETRIED_BY_PLAN) for call in calls])


def _record(control: Control, action: str, notes: Iterable[tuple[Call, str]]) -> None:
    now = control.clock.now()
    control.store.events.add(
        [
            Event(
                id=0,
                at=now,
                kind="call",
                object=call.id,
                action=action,
                note=note,
                network=call.network,
                run_id=call.run_id,
            )
            for call, note in notes
        ]
    )
