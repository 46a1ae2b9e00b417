"""Connects the runs that tasks send with `separate` to their senders, and to the runs they repeat.

Only an event names the sender of a separate run. If a replay or restart sends the same task with
the same input again, the new separate run is the replay of the former one. So it inherits the
events of that run, and settles its failures.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.state.calls import call_ancestry, inherited_events
from flowctl.state.calls.settlements import Settlements
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.rows import write_events
lazy from flowctl.state.calls import redone_failures

SENT = "sent"
"""The action of the event that names the sender of a separate call."""
_BY_CALL = "by call "
_SENT_BY_RUN = f"""SELECT object, note, socket, input, input_type
FROM event JOIN "call" ON "call".id = event.object
WHERE event.run_id = {{0}} AND action = '{SENT}'"""

_Send = tuple[str, str, str]
"""A socket, and the text and type of an input as it is recorded."""


class _Separate(NamedTuple):
    id: CallId
    sender: str
    send: _Send


def record(database: Database, senders: Sequence[Finished]) -> None:
    """Record the separate calls of these outcomes, in their commit."""
    now = database.clock.now()
    events = [
        Event(
            id=0,
            at=now,
            kind="call",
            object=first.id,
            action=SENT,
            note=f"{_BY_CALL}{sender.call.id} of {sender.call.socket}",
            network=first.network,
            run_id=sender.call.run_id,
        )
        for sender in senders
        for first in sender.separate_calls
    ]
    write_events(database, events)

    by_run = defaultdict[str, list[tuple[Call, Value]]](list)
    for sender in senders:
        firsts = {first.id: first for first in sender.separate_calls}
        for message in (sent.message for sent in sender.outgoing):
            if message.id in firsts and not message.keyed:  # a key has its own rules
                value = Value(message.body, message.content_type)
                by_run[sender.call.run_id].append((firsts[message.id], value))

    for run_id in inherited_events.replaced_by(database, by_run):
        if successors := dict(_pairs(database, run_id, by_run[run_id])):
            redone_failures.record_replays(database, successors)


def _pairs(
    database: Database, run_id: str, sends: Sequence[tuple[Call, Value]]
) -> Iterator[tuple[CallId, CallId]]:
    """Yield each former separate run that one of these sends repeats, with the new run."""
    new_ids = defaultdict[_Send, list[CallId]](list)
    for call, value in sends:
        kept = keep(value)
        if kept.type:
            new_ids[call.socket, kept.text, kept.type].append(call.id)

    taken = {own.id for own in _sent_by(database, run_id)}
    for former_run, sources in inherited_events.predecessors(database, run_id):
        same = [former for former in _sent_by(database, former_run) if former.send in new_ids]
        ancestry = call_ancestry.read_ids(database, {former.sender for former in same})
        replays = Settlements(database).replay_runs([former.id for former in same])

        for former in same:
            is_sent_again = not sources.isdisjoint([former_run, *ancestry.repeating(former.sender)])
            is_free = taken.isdisjoint(replays.get(former.id, ()))
            if is_sent_again and is_free and new_ids[former.send]:
                yield former.id, new_ids[former.send].pop()
        taken.update(former.id for former in same)


def _sent_by(database: Database, run_id: str) -> list[_Separate]:
    return [
        _Separate(id_, note.removeprefix(_BY_CALL).partition(" ")[0], (socket, text, content_type))
        for id_, note, socket, text, content_type in look_up(database, _SENT_BY_RUN, [(run_id,)])
    ]
