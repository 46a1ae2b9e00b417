"""Finds the queues to which dead letters return; a letter has the name of its time."""

from collections.abc import Iterable

from flowctl.errors import Refused
from flowctl.model.addresses import QueueName, live_queue, network_of
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.services.control import Control
from flowctl.services.queues.unrun_calls import origin_finder
lazy from flowctl.services import object_names
lazy from flowctl.services.queues import queues


def return_queues(control: Control, dead: QueueName, letters: Iterable[Message]) -> list[Outgoing]:
    """Return dead letters with the queues that they came from, and declare these queues.

    Each follows its plug to a new name. If the plug is gone, it goes to the queue of its socket.

    Raises:
        Refused: the socket is gone as well.
    """
    socket_queue = live_queue(dead)
    present_origin = origin_finder(control, socket_queue)
    present = queues.model_queue_names(control)

    def target_of(letter: Message) -> QueueName:
        # The queue of a deleted plug may still exist, but has no consumer.
        origin = present_origin(letter.origin)
        return origin if origin in present else socket_queue

    returning = [Outgoing(queue=target_of(letter), message=letter) for letter in letters]
    refuse_removed(control, dead)
    queues.ensure(control, {sent.queue for sent in returning})
    return returning


def refuse_removed(control: Control, dead: QueueName) -> None:
    """Raise `Refused` if the socket of a queue of dead letters was removed."""
    if live_queue(dead) not in queues.model_queue_names(control):
        noun = object_names.words(control, network_of(dead)).socket
        raise Refused(
            f"the {noun} of {dead} was removed",
            remedy=f"flowctl queue move {dead} QUEUE, or purge it",
        )
