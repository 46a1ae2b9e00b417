"""Ends the wait of debounced calls: the last of a partition continues, and supersedes the rest.

With a wait of 5 s, calls that arrive at 0, 2 and 4 s are due at 5, 7 and 9 s. At 5 s the first is
postponed to 9 s. Then the third call wins, and goes on to its limit or to an executor. The other
two get its ID as their `successor`, and are replaced by records with the status `superseded`.

Each call is a row with its own due time, so storing one reads nothing, and cancelling the last lets
the one before it run. `debounce_winners.py` keeps the calls of a partition in order after the wait.
Times are microseconds, and `seq` is the number of a row.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache, partial
from operator import attrgetter
from typing import NamedTuple

from flowctl.model.addresses import QueueName, named_queue, split_queue
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import superseded_by
from flowctl.model.calls.hidden_inputs import shown_input
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.joining import tickets_of_values
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tickets import Tickets
from flowctl.model.networks.collectors import Collectors
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.states import CallStatus
from flowctl.planning.partitions import SECOND, debounce_end, has_place_turns
from flowctl.state.calls.commit import write_commit
from flowctl.state.calls.debounce_winners import Partition, Winner, add_winners, find_unfinished
from flowctl.state.calls.held_calls import seq_in
from flowctl.state.calls.join_values import find_answered
from flowctl.state.calls.places import make_ready, next_place_turns, next_turns, set_numbers
from flowctl.state.db.bulk_sql import look_up
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import select
from flowctl.state.db.tables import SocketRow
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow
from flowctl.state.networks.collectors import read_collectors

_SHORTEST_PAUSE = SECOND // 10
_LONGEST_PAUSE = 60 * SECOND
"""Limits of the time between two checks whether the previous winner of a partition has ended."""

_WAITS = "reason = 'debounce' AND successor = '' AND socket = {0} AND partition = {1}"
_SINCE = f"(SELECT since FROM held_call WHERE {_WAITS} ORDER BY seq"
_FIRST_AND_LAST_ARRIVAL = f"SELECT {{0}}, {{1}}, {_SINCE} LIMIT 1), {_SINCE} DESC LIMIT 1)"
_SENT_AGAIN_AT = (
    "(SELECT MAX(at) FROM event WHERE object = held_call.call_id AND action = 'sent again')"
)
_CANDIDATES = (
    "SELECT socket, partition, seq, call_id, limit_name, limit_partition, priority, fair_partition"
    f" FROM held_call WHERE seq IN (SELECT MAX(seq) FROM held_call WHERE {_WAITS}"
    f" GROUP BY queue, priority, {_SENT_AGAIN_AT})"
)


class _Candidate(NamedTuple):
    """A call that may be the last of its partition: a row of `_CANDIDATES`."""

    socket: QueueName
    partition: str
    seq: int
    call_id: str
    limit_name: str
    limit_partition: str
    priority: int
    fair_partition: str


def continue_due(
    database: Database, sockets: Mapping[QueueName, SocketSpec], due: Sequence[int], now: int
) -> tuple[list[Message], set[tuple[QueueName, str, str]]]:
    """Postpone, continue or supersede the debounced calls whose `seq` is in `due`.

    Return the superseded messages, and the socket, limit and partition of each winner that now
    waits for a place.
    """
    if not due:
        return [], set()
    ended = _postpone_or_end(database, sockets, due, now)
    winners = _winners(database, ended)
    _record_winners(database, winners)

    limited = [call for call in winners if call.limit_name]
    _await_executors(database, [call for call in winners if not call.limit_name])
    _await_places(database, sockets, limited)
    _supersede_others(database, winners)
    superseded = _record_superseded(database, due, now)
    return superseded, {(call.socket, call.limit_name, call.limit_partition) for call in limited}


def _postpone_or_end(
    database: Database, sockets: Mapping[QueueName, SocketSpec], due: Sequence[int], now: int
) -> list[Partition]:
    """Return the partitions of due rows whose wait has ended; postpone the rows of the others."""
    read = f"SELECT seq, socket, partition, successor FROM held_call WHERE {seq_in(database, due)}"
    partition_of = {
        seq: (socket, partition)
        for seq, socket, partition, successor in database.execute(read).fetchall()
        if not successor
    }
    arrivals = look_up(database, _FIRST_AND_LAST_ARRIVAL, list(set(partition_of.values())))
    ends = {
        (socket, partition): debounce_end(sockets[socket].debounce, first, last)
        for socket, partition, first, last in arrivals
    }

    # The pauses grow, because many partitions may wait for a long backlog.
    for key in find_unfinished(database, [key for key, end in ends.items() if end <= now]):
        ends[key] = now + min(max((now - ends[key]) // 4, _SHORTEST_PAUSE), _LONGEST_PAUSE)

    postponed = [(seq, ends[key]) for seq, key in partition_of.items() if ends[key] > now]
    set_numbers(database, "due_at = new.column2", postponed)
    return [key for key, end in ends.items() if end <= now]


def supersede_outdated(database: Database, successors: Mapping[str, str]) -> None:
    """Give successors to calls that have just been stored; the next `take` records them."""
    mark = database.driver.parameter
    supersede = (
        f"UPDATE held_call SET successor = {mark}, due_at = 0"
        f" WHERE call_id = {mark} AND reason <> 'ended' AND reason = 'debounce'"
    )
    for call_id, successor in successors.items():
        database.execute(supersede, [successor, call_id])


def _record_winners(database: Database, winners: Sequence[_Candidate]) -> None:
    sent_at = _send_times(database, [call.seq for call in winners])
    rows = [
        Winner.of(call.call_id, (call.socket, call.partition), sent_at[call.seq])
        for call in winners
    ]
    add_winners(database, rows)


def _await_executors(database: Database, calls: Sequence[_Candidate]) -> None:
    lines = [(call.socket, call.priority, call.fair_partition) for call in calls]
    turns = next_turns(database, lines)
    make_ready(database, [(call.seq, turn, 0) for call, turn in zip(calls, turns, strict=True)])


def _await_places(
    database: Database, sockets: Mapping[QueueName, SocketSpec], calls: Sequence[_Candidate]
) -> None:
    lines = {
        call.seq: (
            call.limit_name,
            call.limit_partition,
            call.socket,
            call.priority,
            call.fair_partition,
        )
        for call in sorted(calls, key=attrgetter("seq"))
        if has_place_turns(sockets[call.socket])
    }
    turns = dict(zip(lines, next_place_turns(database, list(lines.values())), strict=True))

    waits = "reason = 'limit', partition = limit_partition, due_at = NULL, turn = new.column2"
    set_numbers(database, waits, [(call.seq, turns.get(call.seq, 0)) for call in calls])


def _supersede_others(database: Database, winners: Sequence[_Candidate]) -> None:
    """Make each winner the successor of the calls left in its partition, which are due at once."""
    mark = database.driver.parameter
    supersede = (
        f"UPDATE held_call SET successor = {mark}, due_at = 0 WHERE {_WAITS.format(mark, mark)}"
    )
    for winner in winners:
        database.execute(supersede, [winner.call_id, winner.socket, winner.partition])


def _winners(database: Database, partitions: Sequence[Partition]) -> list[_Candidate]:
    """Return the call of each partition that was sent last, in the order of arrival.

    Each plug and each priority has a queue, and backlogs of several are stored in any order. Calls
    that return from the trash or the dead letters arrive behind later ones. So the last call of
    each queue and of each return is a candidate, and among these the time of the send decides.
    """
    candidates = list(map(_Candidate._make, look_up(database, _CANDIDATES, partitions)))
    counts = Counter((call.socket, call.partition) for call in candidates)
    rivals = [call.seq for call in candidates if counts[call.socket, call.partition] > 1]
    sent_at = _send_times(database, rivals)
    candidates.sort(key=lambda call: (sent_at.get(call.seq, 0), call.seq))
    last_sent = {(call.socket, call.partition): call for call in candidates}
    return sorted(last_sent.values(), key=attrgetter("seq"))


def _send_times(database: Database, rows: Sequence[int]) -> dict[int, int]:
    """Return when the calls in these rows were sent."""
    if not rows:
        return {}
    read = f"SELECT seq, since, message FROM held_call WHERE {seq_in(database, rows)}"
    return {
        seq: _sent_at(database, HeldCallRow.message.python_value(text)) or since
        for seq, since, text in database.execute(read).fetchall()
    }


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
    hides_input = cache(partial(_hides_input, database))
    for queue, since, successor, text in superseded:
        message = HeldCallRow.message.python_value(text)
        messages.append(message)
        network, socket = split_queue(queue)

        absences: list[Outgoing] = []
        if message.gathers:  # a join may wait for it; the scheduler publishes these
            tickets = _tickets(database, collectors_of(network), queue, message)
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
        given = keep(shown_input(message, hide_input=hides_input(queue)))
        outcomes.append(Finished(call=call, given=given, outgoing=tuple(absences)))

    write_commit(database, outcomes)
    database.execute(f"DELETE {source}")
    return messages


def _hides_input(database: Database, socket: QueueName) -> bool:
    specs = select(database, [SocketRow.spec], SocketRow.queue == socket)
    return any(spec.hide_input for (spec,) in specs)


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
