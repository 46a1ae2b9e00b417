"""Reports messages that are dropped because of their key, although their work is not done.

They have other arguments than the call with the key, or that call was cancelled before they were
sent. The input that runs replaces what a sender has recorded for its key: another sender may have
been faster.

The ID of a call with a key derives from the key, so a second send is dropped as a duplicate. The
inputs of the two sends are compared by their digests (`fingerprint`).
"""

import logging
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.keyed_inputs import (
    Fingerprints,
    fingerprints_of,
    is_uncompared,
    reuse_event,
    uncompared_values,
)
from flowctl.model.calls.messages import Message
from flowctl.services.control import Control

log = logging.getLogger(__name__)
_CANCELLED = "a send with the key of the cancelled or removed call %s is dropped; send it again"


def check_keys(control: Control, run: Sequence[ActiveCall], dropped: Sequence[ActiveCall]) -> None:
    """Record the inputs of the calls that run, and compare those of the dropped messages."""
    keys = control.store.traffic.keys
    if inputs := _fingerprints(run):
        keys.replace_inputs(run[0].route.socket.network, inputs)
    if inputs := _fingerprints(dropped):
        first = keys.note_inputs(dropped[0].route.socket.network, inputs)
        changed = {id_ for id_ in first if first[id_].differs(inputs[id_])}
        report_other_arguments(control, [call for call in dropped if call.message.id in changed])
        if uncompared := [id_ for id_ in first if is_uncompared(first[id_], inputs[id_])]:
            log.warning("%s", uncompared_values(uncompared))
    if dropped:
        messages = (call.message for call in dropped if not call.arrived_cancelled)
        report_cancelled_keys(control, dropped[0].route.socket.network, messages)


def check_held_keys(control: Control, calls: Iterable[ActiveCall]) -> None:
    """Do the same for calls that are about to be held."""
    if keyed := [call for call in calls if call.message.keyed]:
        repeats = control.store.traffic.partitions.repeats([call.message for call in keyed])
        new = [call for call in keyed if call.message.id not in repeats]
        check_keys(control, new, [call for call in keyed if call.message.id in repeats])


def report_other_arguments(control: Control, calls: Sequence[ActiveCall]) -> None:
    """Add an event to each of these calls, and write it to the log."""
    now = control.clock.now()
    events = [
        reuse_event(call.message.id, call.route.socket.network, now, call.message.run_id)
        for call in calls
    ]
    if events:
        control.store.events.add(events)
    for call, event in zip(calls, events, strict=True):
        log.warning("%s: %s", call.route.socket.name, event.note)


def report_cancelled_keys(control: Control, network: str, dropped: Iterable[Message]) -> None:
    """Report the messages whose senders could not see the cancellation, as in a database outage."""
    # Other calls of a cancelled run end as the user has requested.
    keyed = [message for message in dropped if message.keyed and not message.parent]
    if not (first_attempts := [message for message in keyed if message.attempt == 1]):
        return
    now = control.clock.now()
    events = [
        replace(reuse_event(message.id, network, now, message.run_id), note=_CANCELLED % message.id)
        for message in control.store.traffic.keys.sent_after_cancellation(network, first_attempts)
    ]
    if events:
        control.store.events.add(events)
    for event in events:
        log.warning("%s", event.note)


def _fingerprints(calls: Iterable[ActiveCall]) -> Fingerprints:
    return fingerprints_of(call.message for call in calls)
