"""Gives the waits of a replay or restart the events that the former run has received.

For example, an order has received its payment, and has failed later. The wait of its replay gets
the same payment at once. Each event is inherited once, by a wait with the same socket and name, and
in the order in which the former run received the events.

Nothing is copied: the settlement leads to the former run, whose records are kept for as long as the
new run has one. The output of each wait names its event.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from flowctl.base import decoding
from flowctl.model.addresses import QueueName, SocketName, queue_of
from flowctl.model.calls import field_paths
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.awaited_events import RECEIVED_FROM, WAIT_PREFIX, WaitInput, event_of
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.inputs import restore
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import IS_UNFINISHED, CallRow
lazy from flowctl.state.calls import call_ancestry
lazy from flowctl.state.networks import name_changes

_REPLACED = """SELECT successor, call_id, run_id FROM settlement
WHERE successor = {0} AND kind IN ('replayed', 'restarted')"""
_POSITION = 'SELECT id, canvas FROM "call" WHERE id = {0}'
_ON_THEIR_WAY = f"""SELECT comment FROM "call" JOIN decision ON decision.call_id = "call".id
WHERE run_id = {{0}} AND {IS_UNFINISHED} AND status = 'waiting'
AND verdict = '{Verdict.RECEIVED}'"""

_Name = tuple[QueueName, str]
"""The socket of a wait, and the name under which it waits."""


class Received(NamedTuple):
    """An event that a wait has as its result."""

    event: str
    wait: CallId
    name: _Name


def find(database: Database, waits: Sequence[HeldCall]) -> dict[CallId, str]:
    """Return the event that each of these waits inherits; the caller has locked the held calls."""
    origins = _origins(database, waits)
    replaced = replaced_by(database, {id_ for ids in origins.values() for id_ in ids})
    if not replaced:
        return {}

    by_successor = defaultdict[tuple[str, str], list[HeldCall]](list)
    for wait in waits:
        if successors := [id_ for id_ in origins[wait.message.id] if id_ in replaced]:
            by_successor[wait.message.run_id, successors[0]].append(wait)

    inherited = {}
    for (run_id, successor), own in by_successor.items():
        left = _left_events(database, run_id, successor)
        for wait in own:
            if events := left[wait.socket, wait.partition]:
                inherited[wait.message.id] = events.pop()
    return inherited


def _left_events(database: Database, run_id: str, successor: str) -> defaultdict[_Name, list[str]]:
    """Return the events that no wait of a run has inherited yet, the next one last."""
    taken = {received.event for received in _received_in(database, run_id)}
    taken.update(event for (event,) in look_up(database, _ON_THEIR_WAY, [(run_id,)]))

    left = defaultdict[_Name, list[str]](list)
    for received in reversed(_of_predecessors(database, successor)):
        if received.event not in taken:
            left[received.name].append(received.event)
    return left


def earlier_waits(database: Database, waits: Sequence[HeldCall]) -> dict[str, CallId]:
    """Return for the events that these waits can inherit the waits that have received them."""
    origins = _origins(database, waits)
    return {
        received.event: received.wait
        for successor in replaced_by(database, {id_ for ids in origins.values() for id_ in ids})
        for received in _of_predecessors(database, successor)
    }


def _origins(database: Database, waits: Iterable[HeldCall]) -> dict[CallId, list[str]]:
    """Return the compositions around each wait, the innermost first, and its run."""
    messages = [wait.message for wait in waits]
    outer = {str(message.id): _canvas_of(message.canvas) for message in messages}
    run_ids = {message.run_id for message in messages}
    while unread := set(outer.values()) - outer.keys() - run_ids - {""}:
        outer |= dict.fromkeys(unread, "")
        rows = look_up(database, _POSITION, [(id_,) for id_ in unread])
        outer |= {id_: _canvas_of(position) for id_, position in rows}

    origins: dict[CallId, list[str]] = {}
    for message in messages:
        around = [outer[message.id]]
        while canvas := outer.get(around[-1]):
            around.append(canvas)
        origins[message.id] = [*filter(None, around), message.run_id]
    return origins


def _canvas_of(position: str) -> str:
    pointer = read_pointer(position)
    return pointer.canvas if pointer else ""


def replaced_by(database: Database, ids: Collection[str]) -> dict[str, Mapping[str, set[str]]]:
    """Return the calls that each of these repeats, by their runs, if there are any."""
    replaced: dict[str, defaultdict[str, set[str]]] = {}
    for successor, call_id, run_id in look_up(database, _REPLACED, [(id_,) for id_ in ids]):
        replaced.setdefault(successor, defaultdict(set))[run_id].add(call_id)
    return dict(replaced)


def predecessors(database: Database, successor: str) -> Iterator[tuple[str, set[str]]]:
    """Yield the runs that a call repeats, each with the repeated calls; then those they repeat."""
    repeats = {successor}
    read: set[str] = set()

    while level := replaced_by(database, repeats - read):
        read |= repeats
        for run_id, sources in (pair for by_run in level.values() for pair in by_run.items()):
            yield run_id, sources
            repeats |= {run_id, *sources}


def _of_predecessors(database: Database, successor: str) -> list[Received]:
    """Return the events of the work that a call repeats, in the order of their waits.

    If that work was a repeat too, they end with the events that it has not reached.
    """
    events: list[Received] = []
    seen: set[str] = set()

    for run_id, sources in predecessors(database, successor):
        received = [one for one in _received_in(database, run_id) if one.event not in seen]
        events += _made_again(database, received, sources)
        seen.update(one.event for one in received)
    return events


def _made_again(
    database: Database, received: Sequence[Received], sources: set[str]
) -> list[Received]:
    """Return the waits that a repeat of some calls makes again, unless it sends their events."""
    ids = {id_ for one in received for id_ in (one.event, one.wait)}
    ancestry = call_ancestry.read_ids(database, ids)
    return [
        one
        for one in received
        if not sources.isdisjoint(ancestry.path(one.wait))
        and sources.isdisjoint(ancestry.repeating(one.event))
    ]


def _received_in(database: Database, run_id: str) -> list[Received]:
    row = CallRow
    is_wait = row.run_id == run_id, row.socket.contains(f".{WAIT_PREFIX}")
    has_event = row.status == CallStatus.FINISHED, row.output.startswith(RECEIVED_FROM)
    fields = [row.id, row.network, row.socket, row.output, row.input, row.input_type]
    rows = select(database, fields, *is_wait, *has_event, order=[row.finished_at, row.seq])
    if not rows:
        return []

    present = name_changes.history(database).present
    return [
        Received(event_of(output), id_, (present(queue_of(network, SocketName(socket))), name))
        for id_, network, socket, output, *given in rows
        if (name := _name_in(*given)) is not None
    ]


def _name_in(text: str, content_type: str) -> str | None:
    """Return the name in the recorded input of a wait."""
    if (given := restore(text, content_type)) is None:
        return None
    try:
        return field_paths.canonical(decoding.decode(given.body, WaitInput).name)
    except msgspec.DecodeError:  # a task whose name only looks like that of a wait
        return None
