"""Locks and history for changes of recorded calls, which belong to their processors."""

from collections.abc import Iterable, Sequence

from flowctl.base.text.formatting import plural
from flowctl.model.addresses import QueueName, processor_of, queue_prefix
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.access import Right
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.networks import renamed_queues

MOST_NAMED = 20
"""Calls that an entry of the history names."""
KEYS_END = (
    "the key of a call is deleted with its record, so a send that repeats the key then runs again"
)


def delete(control: Control, call_filter: CallFilter) -> int:
    """Delete the records of calls with their results, and return their number.

    Raises:
        Refused: another person locked the processor of one.
    """
    control.may_write(
        Right.OPERATE, *([call_filter.network] if call_filter.network else control.limits())
    )
    check_locks_of(control, call_filter)
    name = call_filter.call_id or call_filter.text
    objects = (f"call/{name}",) if name else ()
    command = "flowctl delete calls"
    number = change_log.note(control, "remove", command, objects, "", network=call_filter.network)
    count = control.store.traffic.calls.delete(call_filter)
    control.store.journal.record_result(number, f"{plural(count, 'recorded call')} deleted")
    return count


def check_locks_of(control: Control, call_filter: CallFilter) -> None:
    """Refuse a change of the calls of a filter if another person locked the processor of one."""
    if control.store.flows.locks():  # of all networks: records keep former names
        check_locks(
            control,
            control.store.traffic.calls.representatives(call_filter, renamed_queues.times(control)),
        )


def check_locks(control: Control, calls: Sequence[Call]) -> None:
    """Refuse a change of calls if another person locked the processor of one."""
    for network, (_, processors) in _by_network(control, calls).items():
        change_log.check_locks(control, processors, network)


def record(
    control: Control,
    action: str,
    command: str,
    calls: Sequence[Call],
    subject: str = "",
    result: str = "",
    *,
    queues: Iterable[QueueName] = (),
) -> dict[int, list[Call]]:
    """Write an entry for each network of these calls.

    Returns the calls by the number of their entry.

    An entry names the `subject`, such as `run/ID`, or else the first calls; and those of
    `queues` in its network.

    Raises:
        Refused: another person locked the processor of one.
    """
    numbers = {}
    by_network = _by_network(control, calls) or {"": ([], [])}
    for network, (group, processors) in by_network.items():
        named = [subject] if subject else [f"call/{call.id}" for call in group[:MOST_NAMED]]
        changed = [f"queue/{name}" for name in queues if name.startswith(queue_prefix(network))]
        objects = (*named, *processors, *changed)
        number = change_log.note(control, action, command, objects, result, network=network)
        numbers[number] = group
    return numbers


def _by_network(control: Control, calls: Sequence[Call]) -> dict[str, tuple[list[Call], list[str]]]:
    """Return calls and their processors (`processor/NAME`) by network, under the present names."""
    by_network: dict[str, tuple[list[Call], list[str]]] = {}
    present = renamed_queues.present_sockets(control, calls)
    for call in calls:
        network, socket = present[call.id]
        group, processors = by_network.setdefault(network, ([], []))
        group.append(call)
        if (processor := f"processor/{processor_of(socket)}") not in processors:
            processors.append(processor)
    return by_network
