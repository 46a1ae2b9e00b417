"""Commits the values of running streams, and holds streams back while their queues are long.

`call/streams.py` has the decisions. Values that an earlier attempt has committed are not stored or
sent again. `sent` is either the number of a stream's messages, or confirmed messages that the same
transaction deletes from the outbox.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import chain
from queue import Empty, SimpleQueue
from typing import NamedTuple

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallOutput, call_event
from agentd.worker.call.streams import Progress, Stream, StreamPlugs, StreamValue
from agentd.worker.commit.commits import Commit, commit_of
from agentd.worker.commit.value_checksums import stored_checksum
from flowctl.base.system.backoff import Backoff
from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Answer, Call, Event
from flowctl.model.calls.commits import Passed, Yielded
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import DIVERGED, Failure, Message, Outgoing
from flowctl.model.calls.tickets import at_stream_end
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Track
from flowctl.model.states import CallStatus
from flowctl.services.control import Control

MAX_WAITING = 2000
"""Ready messages and held calls of a queue from which the streams into it wait."""
_PAUSES = Backoff(0.02, 0.25, factor=1.5)
"""Seconds between looks at queues that streams wait for."""
_REPORTED_AFTER = timedelta(seconds=1)


class Credit(NamedTuple):
    """What a stream gets back when its values are confirmed and these queues are short."""

    stream: Stream
    portions: int
    queues: Sequence[QueueName]
    socket: str


class StreamOutputs(NamedTuple):
    """What follows a commit of values for one call."""

    call: ActiveCall
    outgoing: list[Outgoing]
    credit: Credit | None


class CommittedValues(NamedTuple):
    """What follows a commit of values."""

    streams: list[StreamOutputs]

    @property
    def outgoing(self) -> list[Outgoing]:
        """The messages of all streams."""
        return [message for stream in self.streams for message in stream.outgoing]

    def notices(self) -> list[tuple[Message, Answer]]:
        """Return the replies by which waiting senders learn that the record has further values."""
        return [
            (sent, Answer(id=sent.id, socket=call.route.socket.name, status=CallStatus.RUNNING))
            for call, _, _ in self.streams
            for sent in (call.message, *call.joined)
            if sent.reply_to
        ]


class _Taken(NamedTuple):
    """The values that a stream had when a commit began."""

    call: ActiveCall
    stream: Stream
    values: list[StreamValue]
    plugs: StreamPlugs

    def step(self, progress: Progress) -> _Step:
        """Return what follows from the values; the stream is not changed."""
        fresh: list[CallOutput] = []
        start = progress.passed.count
        sent = self.stream.sent
        choices = progress.choices
        for value in self.values:
            is_fresh = value.position >= progress.passed.count
            if not fresh:
                choices = progress.choices_before(value)
            progress = progress.after(value, self.stream.contents, self.plugs.plugs)
            if progress.has_diverged:
                break
            if is_fresh:
                fresh.append(value.output)
            elif value.position >= self.stream.counted:
                sent += len(self.plugs.messages([value.output], value.position)[0])

        outgoing = self.plugs.messages(fresh, start, choices)
        is_recorded = self.call.route.processor.spec.track == "all"
        checksum = progress.passed.checksum
        yielded = Yielded(self.call.message.id, start, fresh, outgoing, is_recorded, checksum)
        return _Step(progress, yielded, sent + sum(map(len, outgoing)))


class _Step(NamedTuple):
    progress: Progress
    yielded: Yielded
    sent: int


def commit_values(
    control: Control,
    assignment: Assignment,
    calls: Sequence[ActiveCall],
    sent: Sequence[Outgoing] = (),
) -> CommittedValues:
    """Commit what these calls have yielded so far; after an error, the values are still theirs."""
    streams = control.store.traffic.streams
    taken = list(_take(calls, assignment, control.clock.now()))

    first = [part for part in taken if part.stream.progress is None]
    new = [part.call for part in first]
    passed = _passed_before(control, first)
    left = {call_id: earlier.count for call_id, earlier in passed.items()}

    # A worker that died may not have published them, and the scheduler leaves running calls alone.
    orphaned = [call.message.id for call in new if call.may_be_duplicate and left[call.message.id]]
    unsent = {call_id: streams.unsent([call_id]) for call_id in orphaned}

    steps = [
        part.step(part.stream.progress or Progress(passed[part.call.message.id])) for part in taken
    ]
    if steps or sent:
        batch = [step.yielded for step in steps if step.yielded.values]
        streams.commit(batch, sent, lambda: _begin(control, new, left))

    done = CommittedValues([])
    for (call, stream, values, plugs), step in zip(taken, steps, strict=True):
        call.is_recorded = True
        stream.advance(values, step.progress, step.sent)

        repeats = [message.as_resent() for message in unsent.get(call.message.id, ())]
        portions = sum(value.ends_portion for value in values)
        credit = None
        if portions or stream.has_diverged:
            queues = plugs.paced_queues() if step.yielded.values else ()
            credit = Credit(stream, portions, queues, call.route.socket.name)

        outgoing = list(chain(repeats, *step.yielded.outgoing))
        done.streams.append(StreamOutputs(call, outgoing, credit))
    return done


def _passed_before(control: Control, first: Sequence[_Taken]) -> dict[CallId, Passed]:
    """Return what earlier attempts of these streams have passed on.

    It is read once. After a commit whose answer was lost, the values of this attempt would count
    as passed on, and nobody would publish them.
    """
    unread = [part.call.message.id for part in first if part.stream.passed_before is None]
    read = control.store.traffic.streams.passed(unread) if unread else {}

    passed = {}
    for call, stream, _, _ in first:
        if stream.passed_before is None:
            stream.passed_before = read[call.message.id]
        passed[call.message.id] = stream.passed_before
    return passed


def _take(calls: Sequence[ActiveCall], assignment: Assignment, now: datetime) -> Iterator[_Taken]:
    for call in {id(call): call for call in calls}.values():
        assert call.stream is not None
        call.stream.is_announced = False  # first: a later value is announced again
        if values := call.stream.stored_values():
            plugs = StreamPlugs(assignment, call.route, call.message, call.gathers, now)
            yield _Taken(call, call.stream, values, plugs)


def _begin(control: Control, calls: Sequence[ActiveCall], lengths: Mapping[CallId, int]) -> None:
    """Record that calls run: their values belong to a record.

    Report those that continue an earlier attempt.
    """
    if not calls:
        return
    now = control.clock.now()
    records = [call.running_record(now) for call in calls]
    # The receivers of its values may read the input of their run.
    inputs = {
        call.message.id: keep(call.shown_input())
        for call in calls
        if not call.message.parent and call.route.processor.spec.track is Track.ALL
    }
    control.store.traffic.recorder.begin(records, inputs)
    if events := [_resumed(call, lengths[call.id], now) for call in records if lengths[call.id]]:
        control.store.events.add(events)


def _resumed(call: Call, length: int, now: datetime) -> Event:
    note = f"{plural(length, 'value')} had left; attempt {call.attempt} drops as many"
    return call_event(call, "resumed", note, now)


def stream_commits(control: Control, commits: Sequence[Commit]) -> list[Commit]:
    """Return the commits of streams.

    A call whose socket no longer streams becomes one if values have left.
    """
    if doubted := [
        commit
        for commit in commits
        if commit.outcome and not (commit.call.stream or commit.call.message.canvas)
    ]:
        passed = control.store.traffic.streams.passed(
            [commit.call.message.id for commit in doubted]
        )
        for commit in doubted:
            if passed[commit.call.message.id].count:
                _make_stream(control, commit)
    return [commit for commit in commits if commit.call.stream]


def _make_stream(control: Control, commit: Commit) -> None:
    assert commit.outcome is not None
    stream = Stream()
    if not commit.outcome.failure:
        for output in commit.outcome.outputs or ():
            routes = None if output.plug else commit.outcome.routes
            stream.add(structs.replace(output, routes=routes), ends_portion=False, now=0.0)
    for value_id in stream.unstored:
        stream.contents[value_id] = stored_checksum(control, value_id, commit.call.message.id)
    stream.unstored.clear()
    commit.call.stream = stream
    commit.finished = commit_of(commit.call, commit.outcome).finished


def end_stream(control: Control, assignment: Assignment, commit: Commit) -> None:
    """Complete the outcome of a fully committed stream with the messages for its gathers."""
    call = commit.call
    stream = commit.call.stream
    if stream is None or stream.has_ended:
        return

    if stream.progress is None:
        passed = control.store.traffic.streams.passed([call.message.id])
        stream.progress = Progress(passed[call.message.id])

    total = stream.progress.passed.count
    is_short = commit.finished.call.status is CallStatus.FINISHED and stream.added < total
    if stream.has_diverged or is_short:
        _fail(commit, _divergence(total))

    finished = commit.finished
    finished.outgoing = tuple(at_stream_end(sent, total) for sent in finished.outgoing)
    if finished.call.status is CallStatus.FINISHED:
        now = control.clock.now()
        plugs = StreamPlugs(assignment, call.route, call.message, call.gathers, now)
        ends = plugs.end(stream.progress)
        finished.outgoing += tuple(ends)
        stream.sent += len(ends)  # a run is complete when each output has its call

    finished.is_reported = call.is_recorded
    stream.has_ended = True
    finished.call = structs.replace(finished.call, outputs=finished.call.outputs + stream.sent)


def _divergence(count: int) -> Failure:
    text = (
        f"an earlier attempt has passed on {plural(count, 'value')}, and this attempt did not begin"
        " with the same; `flowctl replay` starts again as a new run"
    )
    return Failure(type=DIVERGED, message=text)


def _fail(commit: Commit, failure: Failure) -> None:
    assert commit.outcome is not None
    outcome = structs.replace(
        commit.outcome, failure=failure, sends=(), retry=None, is_requeued=False
    )
    commit.finished = commit_of(commit.call, outcome).finished


class QueueWatch:
    """Passes credits on when their queues are short, in a thread that starts with the first one."""

    def __init__(
        self,
        control: Control,
        grant: Callable[[Stream, int], None],
        report: Callable[[list[QueueWait]], None],
    ) -> None:
        self._control = control
        self._grant = grant
        self._report = report
        self._added: SimpleQueue[Credit] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="streams", daemon=True)
        self._starting = threading.Lock()
        self._long_since: dict[QueueName, datetime] = {}
        self.waits: list[QueueWait] = []
        """The long queues that streams wait for."""
        self.is_off = False
        """Set when the worker ends: the consumers may have ended, too."""

    def add(self, credit: Credit) -> None:
        """Pass on a credit now or later; from any thread."""
        self._added.put(credit)
        if self._starting.acquire(blocking=False):
            self._thread.start()

    def _run(self) -> None:
        held: list[Credit] = []
        looks = 0
        while True:
            with suppress(Empty):
                held.append(self._added.get(timeout=_PAUSES.delay(looks + 1) if held else None))
            while not self._added.empty():
                held.append(self._added.get())

            held = [credit for credit in held if not credit.stream.has_ended]
            long = self._long_queues({queue for credit in held for queue in credit.queues})
            for credit in held:
                if long.isdisjoint(credit.queues):
                    self._grant(credit.stream, credit.portions)

            held = [credit for credit in held if not long.isdisjoint(credit.queues)]
            looks = looks + 1 if held else 0
            self._report_waits(long, held)

    def _report_waits(self, long: set[QueueName], held: Sequence[Credit]) -> None:
        now = self._control.clock.now()
        self._long_since = {queue: self._long_since.get(queue, now) for queue in sorted(long)}
        waits = []
        for queue, since in self._long_since.items():
            if now - since > _REPORTED_AFTER:
                sockets = {credit.socket for credit in held if queue in credit.queues}
                waits.append(QueueWait(queue=queue, sockets=tuple(sorted(sockets)), since=since))
        if waits != self.waits:
            self.waits = waits
            self._report(waits)

    def _long_queues(self, queues: set[QueueName]) -> set[QueueName]:
        with suppress(FlowError):  # an outage stops the confirms, and so the stream
            depths = self._control.broker.depth(queues) if queues and not self.is_off else {}
            held = (
                self._control.store.traffic.partitions.lengths(depths, MAX_WAITING)
                if depths
                else {}
            )
            return {
                name for name, depth in depths.items() if depth.ready + held[name] >= MAX_WAITING
            }
        return set()
