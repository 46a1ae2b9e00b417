"""Commits the values of streams while their calls run, and holds streams back while their queues are long."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from queue import Empty, SimpleQueue
from typing import NamedTuple

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallOutput, call_event
from agentd.worker.call.stream_plugs import StreamPlugs
from agentd.worker.call.streams import Stream
from agentd.worker.commit.batches import Commit
from flowctl.errors import FlowError
from flowctl.model.calls.calls import Answer, Call, Event
from flowctl.model.calls.commits import Yielded
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tickets import at_stream_end
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.system.backoff import Backoff
from flowctl.text.formatting import plural

MAX_WAITING = 2000
"""Ready messages in a queue from which the streams into it wait."""
_PAUSES = Backoff(0.02, 0.25, factor=1.5)
"""Seconds between looks at queues that streams wait for."""
_REPORTED_AFTER = 1.0


class Credit(NamedTuple):
    """What a stream gets back when its values are confirmed and these queues are short."""

    stream: Stream
    portions: int
    queues: Sequence[str]


class CommittedValues(NamedTuple):
    """What follows a commit of values."""

    calls: list[ActiveCall]
    outgoing: list[Outgoing]
    credits: list[Credit]

    def notices(self) -> list[tuple[Message, Answer]]:
        """Return the replies by which waiting senders learn that the record has further values."""
        return [
            (sent, Answer(id=sent.id, socket=call.route.socket.name, status=CallStatus.RUNNING))
            for call in self.calls
            for sent in (call.message, *call.joined)
            if sent.reply_to
        ]


class _Taken(NamedTuple):
    """The values that a stream had when a commit began."""

    call: ActiveCall
    stream: Stream
    values: list[tuple[CallOutput, bool]]
    plugs: StreamPlugs

    def yielded(self, left: int) -> Yielded:
        """Return the commit of those that follow the first `left` of the call."""
        call, start = self.call, max(left, self.stream.position)
        fresh = [value for value, _ in self.values[start - self.stream.position :]]
        outgoing = self.plugs.messages(fresh, start)
        is_recorded = call.route.processor.spec.track == "all"
        return Yielded(call.message.id, start, fresh, outgoing, is_recorded)


def commit_values(
    control: Control,
    assignment: Assignment,
    calls: Sequence[ActiveCall],
    sent: Sequence[Outgoing] = (),
) -> CommittedValues:
    """Commit what these calls have yielded so far; after an error, the values are still theirs."""
    streams, taken = (
        control.store.traffic.streams,
        list(_take(calls, assignment, control.clock.now())),
    )
    new = [part.call for part in taken if part.stream.left is None]
    left = {part.call.message.id: part.stream.left or 0 for part in taken}
    left |= streams.lengths([call.message.id for call in new]) if new else {}
    # A worker that died may not have published them, and the scheduler leaves running calls alone.
    orphaned = [call.message.id for call in new if call.may_be_duplicate and left[call.message.id]]
    repeats = streams.unsent(orphaned) if orphaned else []
    batch = [part.yielded(left[part.call.message.id]) for part in taken]
    if batch or sent:
        streams.commit([y for y in batch if y.values], sent, lambda: _begin(control, new, left))
    done = CommittedValues([], [message.as_repeat() for message in repeats], [])
    for (call, stream, values, plugs), yielded in zip(taken, batch, strict=True):
        stream.left, call.is_recorded = left[call.message.id], True
        repeated = [value for value, _ in values[: yielded.start - stream.position]]
        stream.remove(
            len(values), len(plugs.messages(repeated, stream.position)) + len(yielded.outgoing)
        )
        done.calls.append(call)
        done.outgoing.extend(yielded.outgoing)
        if portions := sum(ends_portion for _, ends_portion in values):
            queues = plugs.paced_queues() if yielded.values else ()
            done.credits.append(Credit(stream, portions, queues))
    return done


def _take(calls: Sequence[ActiveCall], assignment: Assignment, now: datetime) -> Iterator[_Taken]:
    for call in {id(call): call for call in calls}.values():
        assert call.stream is not None
        call.stream.is_announced = False  # first: a later value is announced again
        if values := call.stream.stored_values():
            yield _Taken(
                call,
                call.stream,
                values,
                StreamPlugs(assignment, call.route, call.message, call.gathers, now),
            )


def _begin(control: Control, calls: Sequence[ActiveCall], lengths: Mapping[CallId, int]) -> None:
    """Record that calls run: their values belong to a record. Report those that continue an earlier attempt."""
    if not calls:
        return
    now = control.clock.now()
    records = [call.running_record(now) for call in calls]
    control.store.traffic.recorder.begin(records)
    if events := [_resumed(call, lengths[call.id], now) for call in records if lengths[call.id]]:
        control.store.events.add(events)


def _resumed(call: Call, length: int, now: datetime) -> Event:
    note = f"{plural(length, 'value')} had left; attempt {call.attempt} drops as many"
    return call_event(call, "resumed", note, now)


def end_stream(control: Control, assignment: Assignment, commit: Commit) -> None:
    """Complete the outcome of a stream whose values are all committed: with the messages for its gathers."""
    call, finished, stream = commit.item, commit.finished, commit.item.stream
    if stream is None or stream.has_ended:
        return
    if stream.left is None:
        stream.left = control.store.traffic.streams.lengths([call.message.id])[call.message.id]
    total = max(stream.left, stream.position)
    finished.outgoing = tuple(at_stream_end(sent, total) for sent in finished.outgoing)
    if finished.call.status is CallStatus.FINISHED:
        now = control.clock.now()
        ends = StreamPlugs(assignment, call.route, call.message, call.gathers, now).end(total)
        finished.outgoing += tuple(ends)
        stream.sent += len(ends)  # a run is complete when each output has its call
    finished.is_reported, stream.has_ended = call.is_recorded, True
    finished.call = structs.replace(finished.call, outputs=finished.call.outputs + stream.sent)


class QueueWatch:
    """Passes credits on when their queues are short, in a thread that starts with the first one."""

    def __init__(
        self, control: Control, grant: Callable[[Stream, int], None], report: Callable[[str], None]
    ) -> None:
        self._control, self._grant, self._report = control, grant, report
        self._added: SimpleQueue[Sequence[Credit]] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="streams", daemon=True)
        self._starting = threading.Lock()
        self.is_off = False
        """Set when the worker ends: the consumers may have ended, too."""

    def add(self, earned: Sequence[Credit]) -> None:
        """Pass on credits now or later; from any thread."""
        if earned:
            self._added.put(earned)
            if self._starting.acquire(blocking=False):
                self._thread.start()

    def _run(self) -> None:
        held: list[Credit] = []
        now, reported, looks, since = self._control.clock.monotonic, "", 0, 0.0
        while True:
            with suppress(Empty):
                held += self._added.get(timeout=_PAUSES.delay(looks + 1) if held else None)
            while not self._added.empty():
                held += self._added.get()
            held = [credit for credit in held if not credit.stream.has_ended]
            long = self._long_queues({queue for credit in held for queue in credit.queues})
            for credit in held:
                if long.isdisjoint(credit.queues):
                    self._grant(credit.stream, credit.portions)
            held = [credit for credit in held if not long.isdisjoint(credit.queues)]
            looks, since = (looks + 1, since or now()) if held else (0, 0.0)
            queue = min(long) if held and now() - since > _REPORTED_AFTER else ""
            if queue != reported:
                self._report(reported := queue)

    def _long_queues(self, queues: set[str]) -> set[str]:
        with suppress(FlowError):  # an outage stops the confirms, and so the stream
            depths = self._control.broker.depth(queues) if queues and not self.is_off else {}
            return {queue for queue, depth in depths.items() if depth.ready >= MAX_WAITING}
        return set()
