"""Finds calls that contain the data of tagged calls, although they do not descend from these."""

from collections import defaultdict
from collections.abc import Collection, Sequence

from flowctl.model.addresses import processor_of
from flowctl.model.calls.awaited_events import event_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.pointers import Path, read_pointer
from flowctl.model.networks.nodes import ProcessorType
from flowctl.services.control import Control
lazy from flowctl.services.networks import renamed_queues


def handlers_of(run_calls: Sequence[Call], own: Collection[str]) -> list[str]:
    """Return the handlers that guard only steps among `own`; they receive the inputs of these."""
    pointers = {call.id: pointer for call in run_calls if (pointer := read_pointer(call.canvas))}

    guards_own = defaultdict[tuple[str, Path], set[bool]](set)
    for id_, pointer in pointers.items():
        for depth in () if pointer.is_handler else range(len(pointer.path)):
            guards_own[pointer.canvas, pointer.path[:depth]].add(id_ in own)

    return [
        id_
        for id_, pointer in pointers.items()
        if pointer.is_handler and guards_own[pointer.canvas, pointer.path[:-1]] == {True}
    ]


def received_events(control: Control, calls: Sequence[Call]) -> dict[str, Call]:
    """Return the call of the event that each of these calls has received, if it is on record."""
    of_events = {
        (processor.network, processor.name)
        for processor in control.store.flows.processors()
        if processor.spec.type is ProcessorType.EVENT
    }
    if not of_events:
        return {}

    records = control.store.traffic.calls
    events: dict[str, Call] = {}
    for id_, (network, socket) in renamed_queues.present_sockets(control, calls).items():
        if (network, processor_of(socket)) in of_events:
            # The decision that has matched both is deleted soon; only the output names the event.
            event_id = event_of(records.get(id_).output)
            events |= {str(id_): event for event in records.find([event_id])}
    return events
