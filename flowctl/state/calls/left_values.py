"""Values that waited in a join when its socket was removed.

They stay in the join, so that they continue in their order if the socket returns. Until then they
count as the first messages of the queue of that socket, and users can move or purge them.
"""

from collections.abc import Iterable, Sequence

from msgspec import structs
from peewee import SQL

from flowctl.model.addresses import QueueName
from flowctl.model.calls.joining import Slot
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tickets import ABSENT, is_gathered_value
from flowctl.state.calls.gathers import forget_progress
from flowctl.state.calls.join_values import load_values, take
from flowctl.state.calls.outbox import put
from flowctl.state.db.advisory_locks import lock_joins
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.rows import among, count, distinct_values, select
from flowctl.state.db.tables import SocketRow
from flowctl.state.db.traffic_tables import WAITS_UNSTARTED, SlotRow
from flowctl.state.networks.removal import IS_LEFT, end_waits, forget_used_values

_IS_REMOVED = "NOT EXISTS (SELECT 1 FROM socket WHERE socket.queue = {0})"
# With MIN, Postgres uses the index although all values may belong to one socket.
_HAS_VALUES = "(SELECT MIN(socket) FROM slot WHERE socket >= {0}) = {0}"
_REMOVED_WITH_VALUES = f"SELECT {{0}} WHERE {_IS_REMOVED} AND {_HAS_VALUES}"
_COUNT = f"SELECT socket, COUNT(*) FROM slot WHERE socket = {{0}} AND {IS_LEFT} GROUP BY socket"
_IS_WAITING = f"(SELECT {WAITS_UNSTARTED} FROM call WHERE id = call_id)"
_WAITING = (
    f"SELECT socket, COUNT(*) FROM slot WHERE socket = {{0}} AND {_IS_WAITING} GROUP BY socket"
)


class LeftValues(Repository):
    """The values of removed sockets; the name of a socket is that of its queue."""

    @reading
    def counts(self, queues: Iterable[QueueName]) -> dict[QueueName, int]:
        """Return the number of values for each of these queues that has any."""
        # In one statement, Postgres would count the values of existing sockets, too.
        removed = look_up(self.database, _REMOVED_WITH_VALUES, [(queue,) for queue in set(queues)])
        return dict(look_up(self.database, _COUNT, removed))

    @reading
    def queues(self) -> list[QueueName]:
        """Return the sorted names of the queues that have values."""
        return sorted(self.counts(distinct_values(self.database, SlotRow.socket)))

    @reading
    def count_if_removed(self, sockets: Iterable[QueueName]) -> dict[QueueName, int]:
        """Return the number of values that the removal of each of these sockets would leave."""
        return dict(look_up(self.database, _WAITING, [(socket,) for socket in set(sockets)]))

    @reading
    def ids(self, queue: QueueName, limit: int = 0, offset: int = 0) -> list[str]:
        """Return the calls of all values, or of some, oldest first."""
        if not self.counts([queue]):
            return []
        query = SlotRow.select(SlotRow.call_id).where(SlotRow.socket == queue, SQL(IS_LEFT))
        query = query.order_by(SlotRow.seq)
        if limit:
            query = query.limit(limit).offset(offset)
        return [call_id for (call_id,) in self.database.rows(query)]

    @reading
    def messages(self, ids: Sequence[str]) -> list[Message]:
        """Return the messages of these values, oldest first."""
        return [slot.message for _, slot in load_values(self.database, SlotRow.call_id.in_(ids))]

    @writing
    def take_out(self, ids: Sequence[str], target: QueueName | None) -> list[Outgoing]:
        """Move values to the outbox for a queue, or delete them for None; return their messages."""
        database = self.database
        chosen = SlotRow.call_id.in_(ids)
        lock_joins(database, set(select(database, [SlotRow.socket, SlotRow.key], chosen)))
        values = load_values(database, chosen, SQL(IS_LEFT))
        delete_values(database, [call_id for call_id, _ in values])
        moved = [
            Outgoing(queue=target or slot.socket, message=_as_sent(slot)) for _, slot in values
        ]
        if target is not None:
            put(database, [(outgoing.message.id, outgoing) for outgoing in moved])
        return moved

    @writing
    def delete_used(self, sockets: Sequence[QueueName]) -> None:
        """Delete what the `latest` joins of these removed sockets have kept for further calls."""
        is_removed = SlotRow.socket.not_in(SocketRow.select(SocketRow.queue))
        for chunk in chunks(sockets):
            forget_used_values(self.database, SlotRow.socket.in_(chunk) & is_removed)

    @writing
    def end_late(self, socket: QueueName) -> None:
        """End the calls of values stored after their socket was removed, unless it is back."""
        if not count(self.database, SocketRow, SocketRow.queue == socket):
            end_waits(self.database, socket)


def _as_sent(slot: Slot) -> Message:
    """Return the message of a value so that it finds its join again without its plug's queue."""
    if is_gathered_value(slot.message) or slot.message.content_type == ABSENT:
        return slot.message
    return structs.replace(slot.message, argument=slot.argument)


def delete_values(database: Database, ids: Sequence[str]) -> None:
    """Delete the values of these calls, and the counts of the gathers that have no other values."""
    of_calls = among(database, SlotRow.call_id, ids)
    joins = set(select(database, [SlotRow.socket, SlotRow.key], of_calls))
    if joins:
        take(database, ids)
    for socket, key in sorted(joins):
        others = SlotRow.socket == socket, SlotRow.key == key
        if not select(database, [SlotRow.seq], *others, limit=1):
            forget_progress(database, socket, key)
