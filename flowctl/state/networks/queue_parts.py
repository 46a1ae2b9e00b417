"""Reads the parts of queues from their traits (`queue_traits.py`), in plain SQL.

Each sender on RabbitMQ needs them, and must start without peewee.
"""

import re

from flowctl.model.addresses import QueueName, first_queue
from flowctl.model.calls.messages import PRIORITIES, rank_of
from flowctl.model.calls.queue_switches import Switch
from flowctl.state.db.database import Database, Repository, single_statement
from flowctl.state.db.stored_forms import moment

_TRAITS = 'SELECT t.queue, t.trait FROM "queue_trait" AS "t"'
_SWITCH = re.compile(r"switch (?P<suffix>:[a-z]*~\d{1,6}) (?P<at>\d{1,17})")

type Parts = tuple[dict[QueueName, tuple[str, ...]], dict[QueueName, list[Switch]]]


def parts(database: Database) -> Parts:
    """Return the priorities with a separate queue, highest first, by socket's or plug's queue.

    Also returns the switches of each part that has some, oldest first.
    """
    rows = {(queue, trait) for queue, trait in database.execute(_TRAITS).fetchall()}
    priorities: dict[QueueName, tuple[str, ...]] = {}
    switches: dict[QueueName, list[Switch]] = {}

    for queue, trait in sorted(rows, key=lambda row: rank_of(row[1])):
        if trait in PRIORITIES:
            priorities[queue] = (*priorities.get(queue, ()), trait)
        elif match := _SWITCH.fullmatch(trait):
            is_read = (queue, f"read {match['suffix']}") in rows
            switch = Switch(queue + match["suffix"], moment(int(match["at"])), is_read)
            switches.setdefault(first_queue(switch.successor), []).append(switch)

    for of_part in switches.values():
        of_part.sort(key=lambda switch: switch.at)
    return priorities, switches


class QueueParts(Repository):
    """The parts of all queues."""

    @single_statement
    def read(self) -> Parts:
        """Return the priorities and the switches of all queues."""
        return parts(self.database)
