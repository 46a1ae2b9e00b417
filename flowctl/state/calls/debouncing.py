"""Ends the wait of debounced calls: a partition's last one continues, and supersedes the rest.

Each call is a row with a due time of its own, so storing one reads nothing, and cancelling the last
lets the one before it run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache, partial

from flowctl.model.addresses import QueueName, named_queue, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import superseded_by
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.joining import tickets_of_values
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tickets import Tickets
from flowctl.model.networks.collectors import Collectors
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.states import CallStatus
from flowctl.planning.partitions import debounce_end
from flowctl.state.calls.commit import write_commit
from flowctl.state.calls.held_calls import seq_in
from flowctl.state.calls.join_values import find_answered
from flowctl.state.calls.places import make_ready, next_turns, set_numbers
from flowctl.state.db.bulk_sql import Row, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow
from flowctl.state.networks.collectors import read_collectors

_WAITS = "reason = 'debounce' AND successor = '' AND socket = {0} AND partition = {1}"
_SINCE = f"(SELECT since FROM held_call WHERE {_WAITS} ORDER BY seq"
_ARRIVALS = f"SELECT {{0}}, {{1}}, {_SINCE} LIMIT 1), {_SINCE} DESC LIMIT 1)"
_RETURNED = "(SELECT MAX(at) FROM event WHERE object = held_call.call_id AND action = 'sent again')"
_LASTS = (
    "SELECT socket, partition, seq, call_id, limit_name, limit_partition, priority, fair_partition"
    f" FROM held_call WHERE seq IN (SELECT MAX(seq) FROM held_call WHERE {_WAITS}"
    f" GROUP BY queue, priority, {_RETURNED})"
)


def continue_due(
    database: Database, sockets: Mapping[str, SocketSpec], due: Sequence[int], now: int
) -> tuple[list[Message], set[tuple[str, str, str]]]:
    """Handle due rows.

    Return the superseded messages, and the socket, limit and partition of calls that continue.
    """
    if not due:
        return [], set()
    read = f"SELECT seq, socket, partition, successor FROM held_call WHERE {seq_in(database, due)}"
    waiting = [row[:3] for row in database.execute(read).fetchall() if not row[3]]
    arrivals = look_up(database, _ARRIVALS, list({row[1:] for row in waiting}))
    ends = {row[:2]: debounce_end(sockets[row[0]].debounce, *row[2:]) for row in arrivals}
    later = [(row[0], ends[row[1:]]) for row in waiting if ends[row[1:]] > now]
    set_numbers(database, "due_at = new.column2", later)
    winners = _last_calls(database, [key for key, end in ends.items() if end <= now])
    ready = [row for row in winners if not row[4]]
    turns = next_turns(database, [(row[0], *row[6:]) for row in ready])
    make_ready(database, [(row[2], turn, 0) for row, turn in zip(ready, turns, strict=True)])
    if limited := [row[2] for row in winners if row[4]]:
        passed = "reason = 'limit', partition = limit_partition, due_at = NULL"
        database.execute(f"UPDATE held_call SET {passed} WHERE {seq_in(database, limited)}")
    mark = database.driver.parameter
    supersede = (
        f"UPDATE held_call SET successor = {mark}, due_at = 0 WHERE {_WAITS.format(mark, mark)}"
    )
    for row in winners:
        database.execute(supersede, [row[3], *row[:2]])
    superseded = _record_superseded(database, due, now)
    return superseded, {(row[0], *row[4:6]) for row in winners if row[4]}


def _last_calls(database: Database, partitions: Sequence[Row]) -> list[Row]:
    """Return one row of `_LASTS` for each socket and partition, in the order of arrival.

    Each plug and each priority has a queue, and backlogs of several are stored in any order. Calls
    that return from the trash or the dead letters arrive behind later ones. So among the last calls
    of these queues and of each return, the time of the send decides.
    """
    rows = look_up(database, _LASTS, partitions)
    candidates = Counter(row[:2] for row in rows)
    sent: dict[int, int] = {}
    if doubted := [row[2] for row in rows if candidates[row[:2]] > 1]:
        read = f"SELECT seq, since, message FROM held_call WHERE {seq_in(database, doubted)}"
        for seq, since, text in database.execute(read).fetchall():
            sent[seq] = _sent_at(database, HeldCallRow.message.python_value(text)) or since
    rows.sort(key=lambda row: (sent.get(row[2], 0), row[2]))
    return sorted({row[:2]: row for row in rows}.values(), key=lambda row: row[2])


def _sent_at(database: Database, message: Message) -> int | None:
    """Return when a message was sent; for one from a plug, which has no time, its parent's end."""
    if message.sent_at:
        return micros(message.sent_at)
    ends = select(database, [CallRow.finished_at], CallRow.id == message.parent)
    return micros(ends[0][0]) if ends and ends[0][0] else None


def _record_superseded(database: Database, due: Sequence[int], now: int) -> list[Message]:
    """Replace those of the rows that have a successor by records; further ones are due at once."""
    source = f"FROM held_call WHERE {seq_in(database, due)} AND successor <> ''"
    superseded = database.execute(f"SELECT socket, since, successor, message {source}").fetchall()
    if not superseded:
        return []
    messages = []
    outcomes = []
    collectors_of = cache(partial(read_collectors, database))
    for place, since, successor, text in superseded:
        messages.append(message := HeldCallRow.message.python_value(text))
        network, socket = split_queue(place)
        absences: list[Outgoing] = []
        if message.gathers:  # a join may wait for it; the scheduler publishes these
            tickets = _tickets(database, collectors_of(network), place, message)
            absences = tickets.pass_on(message, ())
        call = call_of(
            message,
            network=network,
            socket=socket,
            status=CallStatus.SUPERSEDED,
            worker="",
            agent="",
            received_at=moment(since),
            finished_at=moment(now),
            outputs=len(absences),
            failure=superseded_by(successor),
        )
        outcomes.append(Finished(call=call, given=keep(message), outgoing=tuple(absences)))
    write_commit(database, outcomes)
    database.execute(f"DELETE {source}")
    return messages


def _tickets(
    database: Database, collectors: Collectors, queue: QueueName, message: Message
) -> Tickets:
    """Return the tickets of a held call at the socket with this queue.

    The call may have completed a join or gather.
    """
    if slots := find_answered(database, [message.id]).get(message.id):
        network, socket = split_queue(queue)
        inbound = named_queue(network, message.plug) if message.plug else queue
        return tickets_of_values(collectors, socket, inbound, slots)
    return Tickets.of(collectors, queue, message.gathers)
