"""Moves messages from the broker into rows (`state/calls/parked.py`).

Workers park their dead letters themselves. The broker has only the messages that it has expired,
those whose consumer was removed, and the dead letters and the trash of 0.9.0.

The broker deletes a message after its row is committed. After a crash between the two, the message
is parked a second time, which changes nothing.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

from flowctl.base.failpoints import reach
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName, is_dead, is_parked
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.services.control import Control
from flowctl.services.queues.unrun_calls import Endings
lazy from flowctl.services.queues import backlog

_AT_ONCE = 10_000
"""Messages that leave the broker before what follows from their ends is published."""


def park_from_broker(control: Control, names: Iterable[QueueName]) -> int:
    """Turn the messages that the broker has in these queues into rows; return their number.

    No worker may consume these queues. The calls of expired and of left messages end.
    """
    depths = control.broker.depth(names)
    return sum(_empty(control, name) for name, depth in depths.items() if depth.ready)


def _empty(control: Control, queue: QueueName) -> int:
    count = 0
    with suppress(NotFound):  # the queue has just been deleted
        while drained := _drain(control, queue):
            count += drained
    return count


def _drain(control: Control, queue: QueueName) -> int:
    target = control.store.renaming.history().present(queue) if is_dead(queue) else queue

    def keep(messages: list[Message]) -> None:
        endings.record(partial(_add, control, target, messages))
        reach("parked.stored")

    with Endings(control, target) as endings:
        return control.broker.drain(queue, keep, limit=_AT_ONCE)


def _add(control: Control, queue: QueueName, messages: Sequence[Message]) -> list[Message]:
    """Park messages, except the letters that are outdated; return those that were parked."""
    parked = control.store.traffic.parked
    kept = parked.without_outdated(messages) if is_dead(queue) else list(messages)
    parked.add([Outgoing(queue=queue, message=message) for message in kept])
    return kept


def park_unsent(control: Control, unsent: Sequence[Outgoing]) -> None:
    """Park messages that a backup, or a worker of 0.9.0, has left in the outbox."""
    by_queue: dict[QueueName, list[Outgoing]] = {}
    for sent in unsent:
        by_queue.setdefault(sent.queue, []).append(sent)

    def move(queue: QueueName) -> list[Message]:
        control.store.traffic.outbox.mark_sent(by_queue[queue])
        return _add(control, queue, [sent.message for sent in by_queue[queue]])

    for queue in by_queue:
        with Endings(control, queue) as endings:
            endings.record(partial(move, queue))


def park_outbox(control: Control) -> None:
    """Call `park_unsent` for all such messages."""
    outbox = control.store.traffic.outbox
    for queue in filter(is_parked, outbox.queues()):
        while page := outbox.first_unsent(queue):
            park_unsent(control, page)


def complete_upgrade(control: Control) -> None:
    """Tell the retention that 0.9.0 has no daemon left, and that its dead queues were emptied."""
    park_outbox(control)
    control.store.retention.end_unparked_letters()


def park_leftover(control: Control, trash: QueueName) -> None:
    """Park what 0.9.0 has put into a queue of the trash, and delete that queue at the broker."""
    if not backlog.is_requested(control) and control.broker.depth([trash]):
        _empty(control, trash)
        control.broker.delete(trash)


def drop_parked_copies(control: Control, source: QueueName, trash: QueueName) -> None:
    """Remove from a queue the messages that an interrupted purge has already put into its trash."""
    if ids := control.store.traffic.parked.ids(trash)[-_AT_ONCE:]:
        with suppress(NotFound):
            backlog.move(control, source, trash, ids=ids)
