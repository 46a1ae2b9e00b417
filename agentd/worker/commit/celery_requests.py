"""Requests of running Celery tasks: sends that must not wait for the outcome, and commands of `app.control`."""

from __future__ import annotations

from typing import Any

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.django_entries import input_entries
from agentd.worker.call.sent_calls import Sends, further_calls, sent_calls
from flowctl import decoding
from flowctl.errors import Refused, StateDenied
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import check_size
from flowctl.model.ids import CallId
from flowctl.services.control import Control


def commit_sends(control: Control, call: ActiveCall, head: Any) -> list[Outgoing]:
    """Record the tasks that a call has sent so far, and return their messages from the outbox."""
    route, now, sends = call.route, control.clock.now(), decoding.convert(head, Sends)
    found = sent_calls(call.message, sends, route.network, route.queues, now)
    for _, outgoing in found:
        check_size(outgoing.message)
    sender = Finished(
        call=call.running_record(now),
        sent=tuple(record for record, _ in found),
        outgoing=tuple(outgoing for _, outgoing in found),
        may_repeat=True,
        further_calls=further_calls(sends, found, route.network),
    )
    if inputs := input_entries(sender, sends):
        control.store.traffic.entries.write(route.network, inputs)
    return control.store.traffic.outbox.add_sent(sender)


def remote_control(control: Control, call: ActiveCall, head: Any) -> object:
    """Return the replies to a command, which applies only to the network of the call."""
    from flowctl.services.calls import celery_control  # few tasks need it

    def revoke(call_id: CallId, interrupts: bool) -> None:
        control.store.traffic.cancels.revoke(call_id, interrupts, call.route.network)

    command = decoding.convert(head, dict[str, Any])
    try:
        return celery_control.answer(control, call.route.network, command, revoke)
    except StateDenied as error:  # it is no outage
        raise Refused(
            f"the account of this agent may not {command['method']}; do it outside of a task"
        ) from error
