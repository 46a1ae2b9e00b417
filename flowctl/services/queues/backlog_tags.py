"""Finds whose calls wait in a queue, without delivering any message.

The embedded broker gives a sample of its messages. RabbitMQ would have to deliver them, so there
the calls are those that the database knows: sent in a run, or sent with tags. Messages can
leave without a trace in the database, so these numbers are always estimates.

A call has the tags that it was sent with. For each further name, it has the tags of the call that
sent it, or else the only value in its run.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import timedelta

import msgspec
from msgspec.structs import replace

from flowctl.errors import Denied, NotFound, Unavailable
from flowctl.model.calls.backlog_tags import (
    RANDOM_PART,
    BacklogTags,
    CallSample,
    WaitingCall,
    count_tags,
)
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tags import Match, Tag, given_rows
from flowctl.model.calls.waiting_tags import waiting_tags
from flowctl.model.networks.flow import Socket, Track
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog

SAMPLE = 1_000
"""Calls of each source whose tags are read."""
NEWEST_SENDS = 20_000
"""Sends to RabbitMQ from which the sample is drawn."""
_SEARCHED_TAGS = 200_000
"""Tags of all tasks that are searched for these sends."""


def count(control: Control, queue: QueueRow) -> BacklogTags:
    """Return the most frequent tags of the ready and held calls, as far as the user may read them.

    Only the queues of sockets and plugs have any.
    """
    waiting = queue.waiting or 0
    if waiting and queue.role in ("socket", "plug"):
        with suppress(Denied, NotFound, Unavailable):
            return _count(control, queue, waiting)
    return BacklogTags(waiting=waiting, unknown=waiting)


def _count(control: Control, queue: QueueRow, waiting: int) -> BacklogTags:
    socket = control.store.flows.socket(queue.target or queue.owner, queue.network)
    ready = queue.ready or 0
    messages = backlog.sample(control, queue.name, SAMPLE) if ready else []

    is_of_newest = False
    if messages is None:
        samples, is_of_newest = _recorded_samples(control, queue, socket)
    else:
        sampled = [WaitingCall(sent.id, sent.run_id, sent.parent) for sent in messages]
        samples = [CallSample(sampled, ready if sampled else 0)]

    if queue.held_calls:
        samples.append(control.store.traffic.run_search.sample_held(queue.name, SAMPLE))

    sampled = [call for sample in samples for call in sample.calls]
    tags = _tags_of(control, socket, sampled, messages or ())
    counted = count_tags(waiting, samples, tags)
    is_inferred = messages is None and bool(counted.tags)
    return replace(counted, is_of_newest=is_of_newest, is_inferred=is_inferred)


def _recorded_samples(
    control: Control, queue: QueueRow, socket: Socket
) -> tuple[list[CallSample], bool]:
    """Return samples of the ready calls on record, and whether the oldest are missing."""
    ready = queue.ready or 0
    search = control.store.traffic.run_search
    samples = search.sample_queued(queue.name, SAMPLE)
    is_of_newest = False

    # If not all calls are recorded, one without a record may have run.
    track = control.store.sockets.track(socket.network, socket.processor)
    if queue.role == "socket" and track is Track.ALL:
        # Workers take the oldest first, so further tags are of messages that have left.
        sends = search.tagged_sends(queue.name, (), min(ready, NEWEST_SENDS), _SEARCHED_TAGS)
        sends = _without_departed(control, socket, sends)
        is_of_newest = len(sends) == NEWEST_SENDS < ready
        run_ids = sorted({sent.run_id for sent in sends}, key=lambda run_id: run_id[RANDOM_PART:])

        drawn = set(run_ids[:SAMPLE])
        firsts = [WaitingCall(run_id, run_id) for run_id in drawn - search.known(drawn)]
        others = sum(sample.size for sample in samples)
        size = max(ready - others, len(run_ids)) if is_of_newest else len(run_ids)
        samples.append(CallSample(firsts, size * len(firsts) / max(1, len(drawn))))

    # The database does not know which of the calls a worker has fetched.
    ready_share = ready / max(ready, sum(sample.size for sample in samples))
    return [CallSample(some, size * ready_share) for some, size in samples], is_of_newest


def _without_departed(control: Control, socket: Socket, sends: list[Match]) -> list[Match]:
    """Leave out the sends that have expired in the queue or were moved, which no call records."""
    if ttl := socket.spec.queue.ttl:
        oldest = control.clock.now() - timedelta(seconds=ttl)
        sends = [sent for sent in sends if sent.at > oldest]

    for entry in control.store.journal.entries(network=socket.network):
        is_from_queue = entry.objects[:1] == (f"queue/{socket.queue}",)
        if entry.action != "move" or entry.undone_by or not is_from_queue:
            continue

        if entry.shift:
            moved = set(entry.shift.ids)
            sends = [sent for sent in sends if sent.run_id not in moved]
        else:  # a large move names no messages
            sends = [sent for sent in sends if sent.at > entry.at]
    return sends


def _tags_of(
    control: Control, socket: Socket, sampled: Sequence[WaitingCall], messages: Sequence[Message]
) -> dict[str, set[Tag]]:
    """Return the tags of each call."""
    run_ids = {call.run_id for call in sampled}
    ids = {id_ for call in sampled for id_ in (call.id, call.parent) if id_}
    of_runs = control.store.tags.with_one_value_in(run_ids)

    received = defaultdict[str, set[Tag]](set)
    for tag, call_id in control.store.tags.received_in(run_ids, ids):
        received[call_id].add(tag)

    reads_inputs = _may_read_inputs(control, socket)
    for message in messages:
        received[message.id] |= _in_message(socket, message, reads_inputs=reads_inputs)

    tags = {}
    for call in sampled:
        # A tag that this task takes from its input may be that of another item of the run.
        of_run = [tag for tag in of_runs[call.run_id] if tag.name not in socket.spec.tags]
        tags[call.id] = _inherit(received[call.id], received[call.parent], of_run)
    return tags


def _may_read_inputs(control: Control, socket: Socket) -> bool:
    with suppress(Denied):
        control.may_read_messages(socket.network)
        return True
    return False


def _in_message(socket: Socket, message: Message, *, reads_inputs: bool) -> set[Tag]:
    """Return the tags of a message, which its sender may not have recorded."""
    rows = given_rows(message, socket.network, socket.name)
    if reads_inputs and socket.spec.tags:
        with suppress(msgspec.DecodeError):  # a large body is missing in a sample
            rows += waiting_tags(socket, [message])
    return {Tag(name, given + from_input) for _, name, given, from_input, *_ in rows}


def _inherit(tags: set[Tag], *sources: Iterable[Tag]) -> set[Tag]:
    """Return the tags with those of further names, each from the first source that has the name."""
    for source in sources:
        names = {tag.name for tag in tags}
        tags = tags | {tag for tag in source if tag.name not in names}
    return tags
