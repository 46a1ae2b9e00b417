"""Records the sends that do not wait for the outcome of a call."""

from __future__ import annotations

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.django_entries import input_entries
from agentd.worker.call.sent_calls import Sends, further_calls, sent_calls
from agentd.worker.call.tags import sent_tags
from agentd.worker.commit.recording import record_tags
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import check_size
from flowctl.model.cluster.placement import Assignment
from flowctl.services.control import Control


def commit_sends(
    control: Control, assignment: Assignment, call: ActiveCall | None, sends: Sends
) -> list[Outgoing]:
    """Record what a running call, or code outside of all calls, has sent.

    Return the messages from the outbox.
    """
    network = assignment.processor.network
    now = control.clock.now()
    parent = call.message if call else None
    sent = sent_calls(parent, sends, network, assignment.queues, now, names=assignment.names)
    if not sent:
        return []
    for _, outgoing in sent:
        check_size(outgoing.message)
    records = tuple(record for record, _ in sent)
    sender = Finished(
        call=call.running_record(now) if call else records[0],
        sent=records,
        outgoing=tuple(outgoing for _, outgoing in sent),
        may_repeat=any(send.task_id for send in sends),
        further_calls=further_calls(sends, sent, network),
        record=False,
    )
    record_tags(control, sent_tags(sender))
    if inputs := input_entries(sender, sends):
        control.store.traffic.entries.write(network, inputs)
    return control.store.traffic.outbox.add_sent(sender)
