"""Sends the recorded values of a join beside a replayed call, so that the join runs again.

`planning/replay_joins.py` decides which these are.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Raw
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.replay_plans import JoinValue
from flowctl.model.calls.values import Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.collectors import Collector
from flowctl.services.control import Control
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import repeating


def gathers(collectors: Iterable[Collector]) -> list[Collector]:
    """Return the collectors that need more than recorded values to run again."""
    return [collector for collector in collectors if collector.generator]


def send(
    control: Control, by_call: Mapping[str, Sequence[JoinValue]], starts: Iterable[Message]
) -> None:
    """Send the other arguments of joins into the runs that these messages will start."""
    values = [(start, value) for start in starts for value in by_call.get(start.replays, ())]
    if not values:
        return
    ids = [value.recorded_in for _, value in values]
    for batch in control.store.traffic.calls.input_batches(ids):
        _send_recorded_values(control, values[batch])


def _send_recorded_values(control: Control, values: Sequence[tuple[Message, JoinValue]]) -> None:
    inputs = control.store.traffic.calls.inputs([value.recorded_in for _, value in values])
    sockets_by_queue = {value.plug.queue: value.socket for _, value in values}
    gathers_by_queue = {
        queue: gathers(repeating.collectors_around(control, socket))
        for queue, socket in sockets_by_queue.items()
    }

    outgoing = []
    for start, value in values:
        plug = value.plug
        if body := _named_arguments(inputs.get(value.recorded_in)).get(plug.spec.argument):
            message = start.child(
                child_call_id(start.id, f"{plug.queue} again", 0),
                Value(bytes(body)),
                plug=plug.name,
                argument=plug.spec.argument,
                sent_at=control.clock.now(),
            )
            # No call has sent the message, so no call counts it among its outputs.
            message = replace(message, parent="", keyed=True)
            message = repeating.with_late_tickets(message, gathers_by_queue[plug.queue])
            outgoing.append(Outgoing(queue=plug.queue, message=message))

    queues.ensure(control, sorted(sockets_by_queue))
    control.broker.publish(outgoing)


def _named_arguments(recorded_input: Value | None) -> dict[str, Raw]:
    if recorded_input and recorded_input.content_type == ARGUMENTS:
        return decoding.decode(recorded_input.body, dict[str, Raw])
    return {}
