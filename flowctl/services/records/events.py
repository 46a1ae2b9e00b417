"""Recorded events."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial
from operator import attrgetter
from typing import Any

from msgspec import Struct

from flowctl.model.calls.call_events import DATA, reported_progress
from flowctl.model.calls.calls import Event
from flowctl.model.calls.dropped_sends import DROPPED_SENDS, DroppedSends, read_dropped_sends
from flowctl.model.cuts import Bounded, bounded
from flowctl.services.control import Control
from flowctl.services.object_names import scope

_MOST_DROPS = 1000


class EventQuery(Struct, frozen=True, kw_only=True):
    """A filter of events; empty means any."""

    kind: str = ""
    object: str = ""
    network: str = ""
    since: datetime | None = None


def newest(control: Control, which: EventQuery, limit: int = 100) -> list[Event]:
    """Return the newest events, oldest of them first."""
    return _list_events(control, which, limit=limit, newest=True)


def listed(control: Control, which: EventQuery, limit: int) -> Bounded[Event]:
    """Return the same as `newest`, and whether there are earlier ones."""
    rows, cuts = bounded(lambda count: newest(control, which, count)[::-1], limit)
    return Bounded(rows[::-1], cuts)


def newest_pages(control: Control, which: EventQuery, rows: int = 500) -> Iterator[Sequence[Event]]:
    """Yield all events in pages, newest first."""
    network = scope(control, which.network)
    page: Sequence[Event] = newest(control, which, rows)[::-1]
    while page:
        yield page
        page = control.store.events.before(
            page[-1].id, rows, which.since, kind=which.kind, object=which.object, network=network
        )


def of_call(control: Control, call_id: str, limit: int) -> Bounded[Event]:
    """Return the newest events of a call, oldest first; of its progress only the last report."""
    others, cuts = bounded(partial(control.store.events.without_progress, call_id), limit)
    in_order = sorted([*others, *_last_report(control, call_id)], key=attrgetter("id"))
    return Bounded(in_order, cuts).referring_to(f"flowctl events call {call_id}")


def latest_data(control: Control, call_id: str, *, is_masked: bool = False) -> Any:
    """Return the last value that a call emitted on the channel `data`; None if there is none."""
    return reported_progress(_last_report(control, call_id), is_masked=is_masked)


def _last_report(control: Control, call_id: str) -> list[Event]:
    return control.store.events.list("call", call_id, limit=1, newest=True, action=DATA)


def dropped_sends(control: Control, call_id: str) -> list[DroppedSends]:
    """Return the sends that the attempts of a call have dropped, oldest first."""
    recorded = control.store.events.list(
        "call", call_id, limit=_MOST_DROPS, newest=True, action=DROPPED_SENDS
    )
    return [sends for event in recorded if (sends := read_dropped_sends(event.note))]


def after(control: Control, which: EventQuery, last: int, limit: int = 500) -> Sequence[Event]:
    """Return the events recorded after the one with id `last`."""
    return _list_events(control, which, since_id=last, limit=limit)


def pages(control: Control, which: EventQuery, rows: int = 500) -> Iterator[Sequence[Event]]:
    """Yield all present events in pages, oldest first."""
    end = max((event.id for event in newest(control, which, 1)), default=0)
    last = 0
    while last < end and (page := after(control, which, last, rows)):
        last = page[-1].id
        yield [event for event in page if event.id <= end]


def _list_events(control: Control, which: EventQuery, **page: Any) -> list[Event]:
    return control.store.events.list(
        kind=which.kind,
        object=which.object,
        network=scope(control, which.network),
        since=which.since,
        **page,
    )
