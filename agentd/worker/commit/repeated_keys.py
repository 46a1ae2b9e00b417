"""Records as failures the messages with keys that would be dropped, but are no exact repeats.

The ID of a call with a key derives from the key, so a second send is dropped as a duplicate. Most
senders have compared the arguments and seen a cancellation, and get an error. Clients of earlier
releases have not, and neither has a webhook during an outage of the database.
"""

from collections.abc import Sequence

from msgspec import Struct

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.addresses import network_of
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.keyed_inputs import fingerprints_of, is_compared, is_first_send
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.refused_sends import FREED_UNNOTICED, OTHER_ARGUMENTS, refused_send
from flowctl.model.ids import CallId
from flowctl.services.control import Control
from flowctl.services.records.repeated_keys import other_inputs


class Refusals(Struct):
    """What is left to do for refused sends, whose failures are on record."""

    calls: list[ActiveCall] = []
    replies: list[tuple[Message, Answer]] = []


def as_sent(call: ActiveCall) -> Outgoing:
    """Return the message of a call as a send to its socket."""
    return Outgoing(queue=call.route.socket.queue, message=call.message)


def refuse_other_arguments(control: Control, calls: Sequence[ActiveCall]) -> Refusals:
    """Refuse the calls whose keys were first sent with other arguments."""
    left = [call for call in calls if is_compared(call.message) and call.place is None]
    if not left:
        return Refusals()

    route = left[0].route
    refused = []
    while left:  # several deliveries may have one ID
        by_id = {call.message.id: call for call in reversed(left)}
        messages = [call.message for call in by_id.values()]
        refused += [by_id[id_] for id_ in _with_other_arguments(control, route.network, messages)]
        left = [call for call in left if by_id[call.message.id] is not call]

    refusals = _record(control, [as_sent(call) for call in refused], OTHER_ARGUMENTS, route.worker)
    refusals.calls = refused
    return refusals


def _with_other_arguments(
    control: Control, network: str, messages: Sequence[Message]
) -> list[CallId]:
    traffic = control.store.traffic
    inputs = fingerprints_of(messages)
    first = traffic.keys.recorded_inputs(network, list(inputs))
    if unknown := {id_: given for id_, given in inputs.items() if id_ not in first}:
        first |= traffic.keys.note_inputs(network, unknown)
    if not (other := other_inputs(control, first, inputs)):
        return []

    # The key of a call that has expired or was purged is free.
    if free := [call.id for call in traffic.calls.ended_calls(other) if call.is_unrun]:
        traffic.keys.forget_inputs(network, free)
        traffic.keys.note_inputs(network, {id_: inputs[id_] for id_ in free})
    return [id_ for id_ in other if id_ not in free]


def refuse_late(control: Control, dropped: Sequence[Outgoing], worker: str) -> Refusals:
    """Refuse the messages whose senders could not see that their keys had become free."""
    # Other calls of a cancelled run end as the user has requested. A waiting sender gets a reply.
    sends = [
        sent
        for sent in dropped
        if is_first_send(sent.message) and not (sent.message.parent or sent.message.reply_to)
    ]
    if not sends:
        return Refusals()

    messages = [sent.message for sent in sends]
    late = control.store.traffic.keys.sent_after_cancellation(network_of(sends[0].queue), messages)
    refused = [sent for sent in sends if sent.message in late]
    return _record(control, refused, FREED_UNNOTICED, worker)


def _record(control: Control, sends: Sequence[Outgoing], reason: str, worker: str) -> Refusals:
    refusals = Refusals()
    if not sends:
        return refusals

    traffic = control.store.traffic
    ids = [sent.message.id for sent in sends]
    first_ids = traffic.keys.first_ids(network_of(sends[0].queue), ids)
    now = control.clock.now()

    failures = {}
    for sent in sends:
        message = sent.message
        record, letter, event = refused_send(sent, first_ids[message.id], reason, worker, now)
        failures[record.id] = Finished(call=record, outgoing=(letter,), events=(event,))
        answer = Answer(
            id=message.id, socket=record.socket, status=record.status, failure=record.failure
        )
        refusals.replies.append((message, answer))

    traffic.recorder.commit(list(failures.values()))
    return refusals
