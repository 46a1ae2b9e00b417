"""When work was sent, which decides whether a request by tags concerns it.

A call counts from the send of its message, and a step from the send of its composition. The times
of a tag and of a `Match` may be later: when a worker has read the tag, or the end of a delay.
"""

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from flowctl.model.calls.canvas import node_id, positioned_steps
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.tags import Match, Selector, Tag
from flowctl.planning.tagged_calls import matches as is_matched_by
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, select
from flowctl.state.db.traffic_tables import CallRow, RunTagRow, TimerRow
from flowctl.state.records.tags import Tags


class _Place(NamedTuple):
    """A call in a run. A restart or replay inherits tags that name calls of the former run."""

    run_id: str
    call_id: str


def first_sends(
    database: Database, matches: Sequence[Match], selector: Selector
) -> dict[str, datetime]:
    """Return since when each run has, for each term, a call with that tag or key."""
    tag = RunTagRow
    fields = tag.run_id, tag.call_id, tag.name, tag.value, tag.input_value
    rows = select(database, fields, among(database, tag.run_id, [one.run_id for one in matches]))
    tags = [(_Place(run, call), Tag(name, given + read)) for run, call, name, given, read in rows]

    # A run counts from its first call if no more is known, and without that call from its match.
    starts = _send_times(database, [match.run_id for match in matches])
    began = {str(one.run_id): starts.get(_Place(one.run_id, one.run_id), one.at) for one in matches}

    by_term = []
    for term in selector:
        receivers = {place for place, one in tags if is_matched_by(one, term)}
        keyed = _send_times(database, [call.id for call in Tags(database).keyed_calls(term)])
        times = _send_times(database, {place.call_id for place in receivers})
        times |= _unrecorded_steps(database, receivers - times.keys())

        first: dict[str, datetime] = {}
        for place in receivers | {place for place in keyed if place.run_id in began}:
            sent_at = keyed.get(place) or times.get(place) or began[place.run_id]
            first[place.run_id] = min(sent_at, first.get(place.run_id, sent_at))
        by_term.append(began | first)
    return {run_id: max(first[run_id] for first in by_term) for run_id in began}


def _send_times(database: Database, ids: Collection[str]) -> dict[_Place, datetime]:
    """Return the times of those of these calls that are recorded or delayed."""
    calls = list(_recorded_or_delayed(database, ids))
    canvases = {place: step.canvas for place, _, text in calls if (step := read_pointer(text))}
    composed = _composition_times(database, set(canvases.values()))
    times = {place: composed.get(canvases.get(place, ""), sent_at) for place, sent_at, _ in calls}
    return {place: sent_at for place, sent_at in times.items() if sent_at}


def _recorded_or_delayed(
    database: Database, ids: Collection[str]
) -> Iterator[tuple[_Place, datetime | None, str]]:
    """Yield calls with the times of their messages, and their positions in compositions."""
    dated = set()
    fields = CallRow.run_id, CallRow.id, CallRow.sent_at, CallRow.canvas
    for run_id, id_, sent_at, pointer in select(database, fields, among(database, CallRow.id, ids)):
        yield _Place(run_id, id_), sent_at, pointer
        if sent_at:
            dated.add(id_)

    is_delayed = among(database, TimerRow.message_id, {*ids} - dated)
    for (message,) in select(database, [TimerRow.message], is_delayed):
        yield _Place(message.run_id, message.id), message.sent_at, message.canvas


def _unrecorded_steps(database: Database, places: Collection[_Place]) -> dict[_Place, datetime]:
    """Return the times of those of these calls that are queued or future steps."""
    run_ids = {place.run_id for place in places if place.call_id != place.run_id}
    if not run_ids:
        return {}

    in_runs = CallRow.select(CallRow.id).where(among(database, CallRow.run_id, run_ids))
    rows = select(database, [CanvasRow.canvas, CanvasRow.id], CanvasRow.id.in_(in_runs))
    composed = _composition_times(database, [id_ for _, id_ in rows])
    return {
        place: composed[id_]
        for canvas, id_ in rows
        for path, _ in positioned_steps(canvas.program)
        if id_ in composed and (place := _Place(canvas.run_id, node_id(id_, path))) in places
    }


def _composition_times(database: Database, ids: Collection[str]) -> dict[str, datetime]:
    """Return when a program sent these compositions, or the function began that returned them."""
    rows = select(database, [CallRow.id, CallRow.started_at], among(database, CallRow.id, ids))
    return {id_: started_at for id_, started_at in rows if started_at}
