"""Records a batch of outcomes; one that the database refuses fails only its own call."""

import logging
from collections import defaultdict
from collections.abc import Container, Iterable
from contextlib import suppress

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.tags import sent_tags
from agentd.worker.commit.commits import Commit
from flowctl.errors import FlowError, Unavailable
from flowctl.model.addresses import QueueName, split_queue
from flowctl.model.calls.commits import CallNotes, Committed, Finished
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.tags import TagRow
from flowctl.model.calls.waiting_tags import waiting_tags
from flowctl.model.states import CallStatus
from flowctl.services.control import Control

log = logging.getLogger(__name__)


def record(
    control: Control, commits: list[Commit], sent: list[Outgoing], notes: CallNotes | None = None
) -> Committed:
    """Commit outcomes, and record the tags of what they send."""
    senders = [commit.finished for commit in commits if commit.finished.sent]
    record_tags(control, [row for finished in senders for row in sent_tags(finished)])
    committed = _commit_with_notes(control, commits, sent, notes)
    # Only the commit tells which calls are sent, and with which IDs.
    winners = [sender for sender in senders if sender.call.id in committed.won or not sender.record]
    waiting = [message for sender in winners for message in sender.sent_messages]
    if waiting := waiting + committed.delayed_steps:
        record_waiting_tags(control, waiting, commits[-1].call.route.tagging)
    return committed


def _commit_with_notes(
    control: Control, commits: list[Commit], sent: list[Outgoing], notes: CallNotes | None
) -> Committed:
    """Commit outcomes and notes, separately if the database refuses them together."""
    if notes is None:
        return _commit(control, commits, sent)

    recorder = control.store.traffic.recorder
    try:
        return recorder.commit([commit.finished for commit in commits], sent=sent, notes=notes)
    except Unavailable:
        raise
    except FlowError:
        begun = recorder.commit((), notes=msgspec.structs.replace(notes, released=()))

    committed = _commit(control, commits, sent)
    committed.leased = begun.leased
    control.store.traffic.owners.release(notes.worker, notes.released)
    return committed


def _commit(control: Control, commits: list[Commit], sent: list[Outgoing]) -> Committed:
    """Commit outcomes, one by one if the database refuses them together."""
    recorder = control.store.traffic.recorder
    try:
        return recorder.commit([commit.finished for commit in commits], sent=sent)
    except Unavailable:
        raise
    except FlowError as error:
        if len(commits) == 1:
            finished = commits[0].finished
            log.error("call %s cannot be recorded: %s", finished.call.id, error)
            return recorder.commit([_unrecordable(finished, error)])

    total = Committed(set())
    for commit in commits:
        single = _commit(control, [commit], sent)
        total.won |= single.won
        total.next_steps |= single.next_steps
        total.answers += single.answers
        total.delayed_steps += single.delayed_steps
    return total


def record_tags(control: Control, rows: list[TagRow]) -> None:
    """Write tags, which the next commit makes durable; no call fails if they are refused."""
    if not rows:
        return
    try:
        control.store.tags.add_ahead(rows, control.clock.now())
    except Unavailable:
        raise
    except FlowError as error:
        log.error("tags cannot be recorded: %s", error)


def record_waiting_tags(
    control: Control, sent: Iterable[Outgoing], tagging: Container[QueueName]
) -> None:
    """Write the tags of committed messages, so that their calls are found while they wait.

    `tagging` is that of the `Assignment`. An error only delays the tags until a worker receives the
    messages.
    """
    by_queue = defaultdict[QueueName, list[Message]](list)
    for outgoing in sent:
        if outgoing.queue in tagging or (outgoing.message.tags and not outgoing.message.parent):
            by_queue[outgoing.queue].append(outgoing.message)
    for queue, messages in by_queue.items():
        network, name = split_queue(queue)
        with suppress(FlowError):
            socket = control.store.flows.socket(name, network)
            record_tags(control, waiting_tags(socket, messages))


def record_keyed_tags(control: Control, calls: Iterable[ActiveCall]) -> None:
    """Write the tags of calls with keys before they are held, except for repeats."""
    if keyed := [call for call in calls if call.keyed_tags]:
        repeats = control.store.traffic.partitions.repeats([call.message for call in keyed])
        new = [call for call in keyed if call.message.id not in repeats]
        record_tags(control, [row for call in new for row in call.keyed_tags])


def _unrecordable(finished: Finished, error: FlowError) -> Finished:
    failure = Failure(type="record", message=f"the outcome cannot be recorded: {error}")
    call = msgspec.structs.replace(
        finished.call, status=CallStatus.FAILED, failure=failure, output="", outputs=0, size=0
    )
    return Finished(
        call=call,
        pointer=finished.pointer,
        traceparent=finished.traceparent,
        tracestate=finished.tracestate,
        place=finished.place,
    )
