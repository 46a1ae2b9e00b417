"""Moves held and running calls into the partitions of a new limit, or of another `by` or `name`.

Otherwise later calls would not wait for them. Each row has the name and the field of the limit
under which it was stored, so any worker can do this at any time, and a repetition changes nothing.
"""

from collections.abc import Sequence
from typing import NamedTuple

from peewee import SQL

from flowctl.model.addresses import QueueName
from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.field_paths import text_at
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Argument, SocketSpec
from flowctl.planning.partitions import limit_field, outer_partition
from flowctl.state.calls.held_calls import seq_in
from flowctl.state.calls.places import Partition, fill_places, wake_partitions
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, select
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import HeldCallRow

MOST_MOVED = 5000
"""Calls of a socket in one transaction."""
_READ_AT_ONCE = 500
"""Messages; each may have a megabyte."""
_IS_LIMITED = SQL("reason IN ('debounce', 'limit', 'fair', 'running', 'retry', 'ended')")
_IS_WAITING = SQL("reason IN ('debounce', 'limit', 'fair')")
_WITHOUT_PLACE = (
    "reason = 'limit', partition = limit_partition, turn = 0, next_start = 0,"
    " due_at = CASE reason WHEN 'limit' THEN due_at END"
)


class _Call(NamedTuple):
    seq: int
    limit_name: str
    limit_partition: str
    limit_by: str
    message: Message | None
    """None after its end, when the row only keeps a rate, or the place of a composition."""


def regroup(
    database: Database, socket: QueueName, spec: SocketSpec, arguments: Sequence[Argument], now: int
) -> bool:
    """Put calls of a socket under its present limit; return whether more may be left.

    The running ones go first, then the oldest. The held calls must be locked.
    """
    if spec.limit is None:
        return False

    row = HeldCallRow
    name = spec.limit_name(socket)
    is_outdated = (row.limit_name != name) | row.limit_by.not_in(["", limit_field(spec.limit)])
    where = row.socket == socket, _IS_LIMITED, is_outdated
    outdated = select(database, [row.seq], *where, order=[_IS_WAITING, row.seq], limit=MOST_MOVED)

    former: set[Partition] = set()
    present: set[Partition] = set()
    for seqs in chunks([seq for (seq,) in outdated], _READ_AT_ONCE):
        rows = select(database, columns(row, _Call._fields), among(database, row.seq, seqs))
        calls = [*map(_Call._make, rows)]
        values = {call.seq: _partition(call, spec, arguments) for call in calls}
        _move(database, socket, spec, values)
        former.update((call.limit_name, call.limit_partition) for call in calls if call.limit_name)
        present.update((name, value) for value in values.values())

    fill_places(database, dict.fromkeys(present, spec.limit), [socket], now)
    wake_partitions(database, sorted(former - present))  # other sockets may share them
    return len(outdated) == MOST_MOVED


def _partition(call: _Call, spec: SocketSpec, arguments: Sequence[Argument]) -> str:
    """Return the partition of a call under the present limit."""
    assert spec.limit is not None
    is_inner = outer_partition(call.limit_partition) != call.limit_partition
    if is_inner or call.limit_by == limit_field(spec.limit):
        return call.limit_partition
    if not spec.limit.by:
        return ""
    if call.message is None:
        return call.limit_partition

    value = Value(call.message.body, call.message.content_type)
    if value.content_type == BOUND:
        value = named_arguments(value, arguments)
    # An input lacks the field if the release has renamed it, and then has the same value as before.
    return text_at(spec.limit.by, value, parameters=arguments) or call.limit_partition


def _move(database: Database, socket: QueueName, spec: SocketSpec, values: dict[int, str]) -> None:
    """Store partitions by `seq`; the calls that have not started wait for a place again."""
    assert spec.limit is not None
    mark = database.driver.parameter
    is_selected = seq_in(database, values)
    fair = "fair_partition" if spec.fair else "new.column2"
    rows = ", ".join(f"({seq:d}, {mark})" for seq in values)

    database.execute(
        f"UPDATE held_call SET limit_name = {mark}, limit_by = {mark},"
        f" limit_partition = new.column2, fair_partition = {fair},"
        " partition = CASE reason WHEN 'retry' THEN new.column2 ELSE partition END"
        f" FROM (VALUES {rows}) AS new WHERE seq = new.column1 AND {is_selected}",
        [spec.limit_name(socket), limit_field(spec.limit), *values.values()],
    )
    database.execute(
        f"UPDATE held_call SET {_WITHOUT_PLACE} WHERE {is_selected} AND reason IN ('limit', 'fair')"
    )
