"""The trash: purged messages are parked under a separate name for a day.

They can be restored in their order.

The record of a purge is written before the first message moves, and deleted after the last one is
restored, so an interrupted operation can be completed.
"""

from collections.abc import Sequence
from datetime import datetime

from flowctl.base.failpoints import reach
from flowctl.base.text.formatting import plural
from flowctl.broker.base import Depth
from flowctl.errors import BrokerUnavailable, Conflict, NotFound
from flowctl.model.addresses import QueueName, is_trash, network_of, queue_prefix, trash_queue
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Entry, Shift, Trash
from flowctl.model.ids import new_id
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.queues.bulk_move import LogLine, ignore_progress, move_all
lazy from flowctl.services import change_log
lazy from flowctl.services.queues import backlog, parking, unrun_calls


def throw(
    control: Control,
    queue: QueueName,
    command: str,
    ids: Sequence[str] | None = None,
    progress: LogLine = ignore_progress,
) -> int:
    """Move all messages of a queue, or those with these IDs, to its trash; return their number."""
    target = trash_queue(queue, new_id()[-8:])
    who = control.who
    trash = Trash(queue=target, origin=queue, at=control.clock.now(), who=who, entry=0)
    shift = Shift(source=queue, target=target)
    action = "purge" if ids is None else "remove"

    number = change_log.begin(control, action, command, shift, trash)
    reach("trash.recorded")

    if ids is None:
        count = move_all(control, queue, target, progress)
    else:
        count = backlog.move(control, queue, target, ids=ids)
    reach("trash.moved")

    if not count:
        _forget(control, target)

    summary = f"{plural(count, 'message')} moved to the trash"
    control.store.journal.record_result(number, summary, final=not count)
    return count


def bring_back(control: Control, entry: Entry, shift: Shift) -> int:
    """Restore the messages of a purge in their order; return their number.

    Raises:
        Conflict: its trash was emptied, or its queue no longer exists.
    """
    if shift.target not in {trash.queue for trash in control.store.journal.trash()}:
        raise Conflict(f"the messages of change {entry.id} no longer exist: its trash was emptied")

    parking.park_leftover(control, shift.target)
    if not entry.result:  # it was interrupted
        parking.drop_parked_copies(control, shift.source, shift.target)

    try:
        count = move_all(control, shift.target, shift.source)
    except NotFound as error:
        raise Conflict(
            f"queue {shift.source} no longer exists",
            remedy=f"flowctl queue move {shift.target} OTHER",
        ) from error
    reach("trash.returned")

    _forget(control, shift.target)
    return count


def _forget(control: Control, queue: QueueName) -> None:
    if not backlog.depths(control, [queue]):
        control.store.journal.forget_trash([queue])


def list_trash(control: Control, network: str = "") -> list[QueueRow]:
    """Return the queues of purged messages, oldest first, with what they hold."""
    records = _trash_of(control, scope(control, network))
    depths = backlog.depths(control, [trash.queue for trash in records])
    return [
        QueueRow(
            trash.queue,
            network_of(trash.origin),
            "trash",
            trash.origin,
            (depth := depths.get(trash.queue, Depth())).ready,
            depth.unacked,
            delayed=depth.delayed,
        )
        for trash in records
    ]


def _trash_of(control: Control, network: str) -> list[Trash]:
    records = control.store.journal.trash()
    return [
        trash for trash in records if not network or trash.origin.startswith(queue_prefix(network))
    ]


def empty(control: Control) -> int:
    """Delete the trash of the selected network, or all, for good; return how many queues it was."""
    network = scope(control)
    control.may_write(Right.OPERATE, *([network] if network else control.limits()))
    records = _trash_of(control, network)
    change_log.check_locks(control, (f"queue/{trash.origin}" for trash in records))
    for origin in sorted({trash.origin for trash in records}):
        unrun_calls.check_can_end(control, origin)
    number = change_log.note(control, "empty", "flowctl queue trash --empty", (), "")
    count = _delete(control, records)
    control.store.journal.record_result(number, f"{plural(count, 'queue')} of trash")
    return count


def expire(control: Control, before: datetime | None) -> int:
    """Delete the trash that is older than a moment and return how many queues it was."""
    return _delete(control, control.store.journal.trash(before))


def delete_unrecorded(control: Control) -> None:
    """Delete the messages of the purges that a scheduler of 0.9.0 has expired without them."""
    # The messages first: the record of a purge is written before them.
    if names := set(filter(is_trash, control.store.traffic.parked.queues())):
        for name in names - {trash.queue for trash in control.store.journal.trash()}:
            control.store.traffic.parked.clear(name)


def _delete(control: Control, records: Sequence[Trash]) -> int:
    names = [trash.queue for trash in records]
    if not names:
        return 0
    try:
        backlog.delete_queues(control, names)
    except BrokerUnavailable:
        return 0  # those that are gone are forgotten the next time
    control.store.journal.forget_trash(names)
    return len(names)
