"""What is known of each queue: the priorities that its senders have used, `expires`, and `hidden`.

A priority gets a separate queue only when it is used, and the scheduler searches only queues with
`expires` for expired messages. So other queues cost nothing.

`hidden` marks the queue of a removed socket that had `hide_input`. It outlasts that queue, as dead
letters and the trash do.

`switch :~2 MICROSECONDS` records when senders change to a successor of the queue, and `read :~2`
that workers consume the successor (`model/calls/queue_switches.py`).
"""

from collections.abc import Sequence
from typing import Any

from flowctl.model.addresses import QueueName, network_of, whole_queue
from flowctl.model.calls.queue_switches import Switch
from flowctl.model.networks.flow import Plug, Socket
from flowctl.state.db.bulk_sql import chunks, insert_new
from flowctl.state.db.database import Database, Repository, reading, single_statement, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import bump_revision, delete, exactly, select
from flowctl.state.db.tables import PlugRow, SocketRow
from flowctl.state.db.traffic_tables import QueueTraitRow
from flowctl.state.networks.queue_parts import parts
lazy from flowctl.state.networks import flow_queries

EXPIRES = "expires"
_HIDDEN = "hidden"


def keep_hidden(database: Database, *where: Any) -> None:
    """Let the hidden inputs of these sockets stay hidden after their removal."""
    sockets = select(database, [SocketRow.queue, SocketRow.spec], *where)
    if rows := [(queue, _HIDDEN) for queue, spec in sockets if spec.hide_input]:
        insert_new(database, "queue_trait", ("queue", "trait"), rows)


class QueueTraits(Repository):
    """A row is added by the first sender that uses a trait; most clusters have none."""

    @single_statement
    def priorities(self) -> dict[QueueName, tuple[str, ...]]:
        """Return the priorities with a separate queue, highest first, by queue."""
        return parts(self.database)[0]

    def add_switch(self, switch: Switch) -> None:
        """Record when senders change to a successor."""
        queue = whole_queue(switch.successor)
        self.add(queue, f"switch {switch.successor.removeprefix(queue)} {micros(switch.at)}")

    def note_read(self, successor: QueueName) -> None:
        """Let workers consume a successor."""
        queue = whole_queue(successor)
        self.add(queue, f"read {successor.removeprefix(queue)}")

    @single_statement
    def expiring(self) -> list[QueueName]:
        """Return the queues to which messages with `expires` were sent."""
        rows = select(self.database, [QueueTraitRow.queue], QueueTraitRow.trait == EXPIRES)
        return [queue for (queue,) in rows]

    @single_statement
    def was_hidden(self, queue: QueueName) -> bool:
        """Return whether a removed socket with this queue had `hide_input`."""
        where = exactly(QueueTraitRow, queue=queue, trait=_HIDDEN)
        return bool(select(self.database, [QueueTraitRow.queue], *where))

    def note_expiring(self, queue: QueueName) -> None:
        """Record that a message with `expires` is sent to a queue."""
        if queue not in self.expiring():
            self.add(queue, EXPIRES)

    @reading
    def owner(self, queue: QueueName) -> tuple[Socket, Plug | None] | None:
        """Return the socket that consumes a queue, and its plug if any; None for other queues."""
        database = self.database
        network = network_of(queue)
        in_network = SocketRow.network == network
        if sockets := flow_queries.sockets(database, in_network, SocketRow.queue == queue):
            return sockets[0], None
        for plug in flow_queries.plugs(
            database, PlugRow.network == network, PlugRow.queue == queue
        ):
            for socket in flow_queries.sockets(
                database, in_network, SocketRow.name == plug.spec.target
            ):
                return socket, plug
        return None

    @writing
    def add(self, queue: QueueName, trait: str) -> None:
        """Record a trait, and notify the daemons."""
        bump_revision(self.database)
        insert_new(self.database, "queue_trait", ("queue", "trait"), [(queue, trait)])

    @writing
    def forget(self, queues: Sequence[QueueName]) -> None:
        """Delete the rows of deleted queues."""
        for chunk in chunks(queues):
            is_of_queue = QueueTraitRow.queue.in_(chunk)
            delete(self.database, QueueTraitRow, is_of_queue, QueueTraitRow.trait != _HIDDEN)
