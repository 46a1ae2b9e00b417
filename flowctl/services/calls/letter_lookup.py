"""Finds the dead letters of failed calls."""

from collections import Counter
from collections.abc import Sequence, Set
from typing import NamedTuple

from flowctl.model.addresses import (
    QueueName,
    dead_queue,
    queue_of,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import (
    Message,
)
from flowctl.services.control import Control
lazy from flowctl.services.repairs import repeating


def of_calls(control: Control, calls: Sequence[Call]) -> dict[str, Message]:
    """Return the dead letters of these calls by ID; a call may have none."""
    letters: dict[str, Message] = {}
    for (network, name), group in repeating.by_socket(control, calls).items():
        ids: set[str] = {call.id for call in group}
        of_socket = read(control, dead_queue(queue_of(network, name)), ids).by_id
        letters |= {id_: of_socket[id_] for id_ in ids & of_socket.keys()}
    return letters


class DeadLetters(NamedTuple):
    """The dead letters of one socket."""

    by_id: dict[str, Message]
    """Oldest first."""
    copies: Counter[str]
    """By ID: after the crash of a worker, a dead letter may be published twice."""

    def paired_with(self, calls: Sequence[Call]) -> list[tuple[Call, Message]]:
        """Return the calls that have a letter, in the order in which a broker finds it fastest."""
        calls_by_id: dict[str, Call] = {call.id: call for call in calls}
        return [
            (calls_by_id[id_], letter) for id_, letter in self.by_id.items() if id_ in calls_by_id
        ]


def read(control: Control, dead: QueueName, expected_ids: Set[str]) -> DeadLetters:
    """Return the dead letters of these calls."""
    letters = control.store.traffic.parked.letters(expected_ids)
    return DeadLetters(
        {id_: sent.message for id_, sent in letters.items()}, Counter(letters.keys())
    )
