"""The worker's thread that commits, publishes and acknowledges, in that order.

All outcomes since the last commit go into one transaction (group commit). They are then published
with pipelined confirms, and each call is acknowledged when its own outputs are confirmed. The next
outcomes are committed meanwhile.

A crash between any two steps leaves deliveries unacknowledged. When they are redelivered, their
calls are found finished and only the committed outputs are published again, under the same ids.

Committed messages stay in the table `outbox` until they are *marked as sent*. A *lease* in the
database keeps other workers from running a call (`duplicates.py`), and a *claim* also stores the
message of a long one (`long_calls.py`). `held_calls.py` explains *held* calls, and the README of
agentd *eager steps*. Most public methods only queue a job; the thread runs the jobs of a round in
the order of `handlers`.
"""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from operator import attrgetter
from typing import Any, TypeVar

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import complete
from agentd.worker.commit.approvals import store_approvals
from agentd.worker.commit.batches import Commit, CommitterCallbacks, unrun_commits
from agentd.worker.commit.cyclic_waits import CHECK_INTERVAL, find_cyclic
from agentd.worker.commit.duplicates import Duplicates
from agentd.worker.commit.held_calls import HeldCallFeed
from agentd.worker.commit.outputs import Output, OutputBatch, Outputs
from agentd.worker.commit.recording import record, record_keyed_tags, record_tags
from agentd.worker.commit.repeated_keys import (
    check_held_keys,
    check_keys,
    report_cancelled_keys,
    report_other_arguments,
)
from agentd.worker.commit.replies import replies_from_record, replies_of, superseded_replies
from agentd.worker.commit.requests import CallRequest, Serving, serve
from agentd.worker.commit.single_starts import record_starts, refuse_started, withdraw_starts
from agentd.worker.commit.start_counts import crash_loop_failure, start_event
from agentd.worker.commit.streams import QueueWatch, commit_values, end_stream, stream_commits
from agentd.worker.commit.timers import TimerThread
from agentd.worker.commit.work_queue import Handler, WorkQueue
from agentd.worker.intake.consumer import Consumer
from agentd.worker.intake.partition_demand import Demand
from flowctl.base.clock import within
from flowctl.base.failpoints import reach
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError, Unavailable
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Answer, Call, Event
from flowctl.model.calls.commits import Claim, Committed
from flowctl.model.calls.held_calls import HeldCall, HoldReason, LimitPlace
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tags import TagRow
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.cluster.reports import process_name
from flowctl.model.ids import CallId, new_id
from flowctl.services.calls import replies
from flowctl.services.control import Control
from flowctl.services.priority_broker import physical
from flowctl.services.queues.backlog import FULL_PAUSE

T = TypeVar("T")

_RETRY_DELAYS = Backoff(0.05, 5.0)
"""First and longest delay, in seconds, between attempts while state or broker are unavailable."""
_FEED_PAUSE = 0.5
_COUNT_SECONDS = 2.0
_acks_later = attrgetter("acks_later")
_is_leased = attrgetter("is_leased")
_item = attrgetter("item")
TIMERS_STOP = 1.0
"""Seconds that a stop waits for timers that are being published; the scheduler sends the rest."""


class Committer:
    """Runs the thread; its public methods may be called from any thread."""

    def __init__(
        self, control: Control, callbacks: CommitterCallbacks, worker: str, consumer: Consumer
    ) -> None:
        self._control = control
        self._worker = worker
        self._consumer = consumer
        self._callbacks = callbacks
        self._duplicates = Duplicates(control, worker, lambda: callbacks.assignment().workers > 1)
        self._outputs = Outputs(
            control,
            self._acknowledge,
            callbacks.on_error,
            callbacks.full,
            self._on_diverted,
            callbacks.late_queues,
        )
        self._cycles_due = 0.0
        self._timers = TimerThread(control, consumer.queues)
        self._held = HeldCallFeed(
            control, worker, callbacks.run_taken, callbacks.set_intake, self._count_unread
        )
        self.queue_watch = QueueWatch(control, callbacks.resume, callbacks.hold)
        self._queue = WorkQueue(control.clock, self._handlers())
        self.tags: list[TagRow] = []
        """Tags that are written at the start of the next round.

        A job would end the lingering of outcomes.
        """
        self._stopping = threading.Event()
        self._has_error = False
        self._thread = threading.Thread(target=self._run, name="keeper", daemon=True)

    def _handlers(self) -> tuple[Handler[Any], ...]:
        """Return the handlers of jobs, in the order in which a round calls them."""
        return (
            self._serve,
            self._commit_values,
            self._withdraw_starts,  # before other workers may have these calls
            self._held.set_demand,
            self._held.give_back,
            self._duplicates.lease_waiting,  # before the release of calls that were returned since
            self._duplicates.release,
            self._duplicates.lease,
            self._look_up,
            self._arrive,
            self._hold,
            self._held.set_unread,
            self._start,
            self._count_ready,
            self._record_running,
            self._claim,
            self._add_events,
            self._report_reused_keys,
            self._report_cancelled_keys,
            self._end_late,
            self._divert_cyclic,
            self._store_diverted,
        )

    def start(self) -> None:
        """Start the thread."""
        self._control.store.traffic.preload()  # or the first call would wait for imports
        self._control.store.traffic.outbox.set_publisher(process_name(self._worker, os.getpid()))
        self._thread.start()
        self._timers.start()

    def stop(self, timeout: float) -> None:
        """Commit all pending work, for at most `timeout` seconds."""
        self._stopping.set()
        self._queue.close()
        deadline = self._control.clock.monotonic() + timeout
        self._thread.join(timeout)
        self._timers.stop(min(TIMERS_STOP, max(0.0, deadline - self._control.clock.monotonic())))

    @property
    def is_behind(self) -> bool:
        """Whether events emitted earlier are still waiting to be written."""
        return self._queue.has_jobs(self._add_events)

    @property
    def has_held_calls(self) -> bool:
        """Whether this worker is needed for held calls, even if it has no call."""
        return self._held.is_needed

    def full_queues(self) -> list[QueueWait]:
        """Return the full queues that outputs wait for."""
        return self._outputs.waits()

    def check_waits(self, waits: Sequence[QueueWait]) -> None:
        """Free the senders from those of these long waits that would never end."""
        now = self._control.clock.monotonic()
        if waits and now >= self._cycles_due:
            self._cycles_due = now + CHECK_INTERVAL
            self._queue.add(self._divert_cyclic, waits)

    def demand(self, demand: Demand) -> None:
        """Store and take the calls of sockets with partitions as far as the worker accepts them."""
        self._queue.add(self._held.set_demand, [demand])

    def commit(self, commits: Sequence[Commit], linger: float = 0.0) -> None:
        """Record these outcomes, send what follows from them, then acknowledge them.

        They may wait up to `linger` seconds for others; without it, all pending outcomes are
        committed at once.
        """
        self._queue.add_outcomes(commits, linger)

    def stream(self, item: ActiveCall) -> None:
        """Record and send the values that this call has yielded."""
        self._queue.add(self._commit_values, [item])

    def request(self, request: CallRequest) -> None:
        """Answer the request of a running call, before its outcome is recorded."""
        self._queue.add(self._serve, [request])

    def wake(self) -> None:
        """Call `tick` now, because something changed."""
        self._queue.wake()

    def look(self, items: Sequence[ActiveCall]) -> None:
        """Check whether these calls have ended, or run in another worker."""
        self._queue.add(self._look_up, items)

    def report_reused_keys(self, calls: Sequence[ActiveCall]) -> None:
        """Report that these calls have got a message with their key and other arguments."""
        self._queue.add(self._report_reused_keys, calls)

    def report_cancelled_keys(self, dropped: Iterable[Message]) -> None:
        """Report those messages that were sent with a key after their calls were cancelled."""
        self._queue.add(self._report_cancelled_keys, dropped)

    def lease(self, items: Iterable[ActiveCall]) -> None:
        """Keep other workers from running these calls if their messages are redelivered."""
        self._queue.add(self._duplicates.lease, [call.message.id for call in items])

    def lease_waiting(self, items: Iterable[ActiveCall]) -> None:
        """Keep other workers from running copies of these calls, which may yet be given up."""
        self._queue.add(self._duplicates.lease_waiting, [call.message.id for call in items])

    def give_up(self, items: Sequence[ActiveCall]) -> None:
        """Let other workers run these calls, which were not started."""
        counted = [call for call in items if call.start_token]
        for call in counted:
            call.is_given_up = True
        self._queue.add(self._withdraw_starts, counted)
        self._queue.add(self._duplicates.release, [call.message.id for call in items])
        self.give_back([call.place for call in items if call.place])
        if steps := [step.as_repeat() for step in _outbox_entries(items)]:
            self._outputs.publish([OutputBatch([], steps)])

    def give_back(self, places: Sequence[LimitPlace]) -> None:
        """Let any worker take these held calls again, which were not started."""
        self._queue.add(self._held.give_back, places)

    def arrive(self, arrivals: Sequence[tuple[ActiveCall, Arrival]]) -> None:
        """Store these values of joins, and run the calls that they complete."""
        self._queue.add(self._arrive, arrivals)

    def hold(self, holds: Sequence[tuple[ActiveCall, HeldCall]]) -> None:
        """Store these calls in the database, and acknowledge them."""
        self._queue.add(self._hold, holds)

    def count_starts(self, items: Sequence[ActiveCall]) -> None:
        """Record the starts of these calls, and run them."""
        for call in items:
            if call.starts_once:
                call.start_token = new_id()
        self._queue.add(self._start, items)

    def count_ready(self, queues: Sequence[QueueName]) -> None:
        """Report which of these queues have ready messages, after the pending look-ups."""
        self._queue.add(self._count_ready, queues)

    def begin(
        self,
        calls: Sequence[Call],
        claims: Sequence[tuple[ActiveCall, Claim]] = (),
        emitted: Sequence[Event] = (),
        inputs: Mapping[CallId, StoredInput] | None = None,
    ) -> None:
        """Record that these calls run and what they emitted, and hold the long ones by a lease."""
        known = inputs or {}
        self._queue.add(self._record_running, [(call, known.get(call.id)) for call in calls])
        self._queue.add(self._claim, claims)
        self._queue.add(self._add_events, emitted)

    def _run(self) -> None:
        while (work := self._queue.take(self._held.due)) is not None:
            if self.tags:
                self._retry(self._write_tags)
            for handler, items in work.jobs:
                self._retry(partial(handler, items))
            if work.outcomes:
                self._commit(work.outcomes, work.sent)
            elif work.sent:
                self._retry(partial(self._mark_sent, work.sent))
            self._tick()
            if self._held.due < inf:
                self._feed()
        self._retry(self._duplicates.close)
        self._retry(self._held.close)

    def _write_tags(self) -> None:
        rows = self.tags[:]  # the worker's thread may add others meanwhile
        record_tags(self._control, rows)
        del self.tags[: len(rows)]

    def _feed(self) -> None:
        now = self._control.clock.monotonic()
        if now < self._held.due:
            return
        try:
            superseded = self._held.feed(
                self._outputs.saturated_sockets(), is_storing=self._queue.has_jobs(self._hold)
            )
        except FlowError as error:
            self._held.due = now + _FEED_PAUSE
            self._set_error(str(error))
        else:
            self._set_error("")
            self._reply(superseded_replies(superseded))

    def _tick(self) -> None:
        """Run the periodic work; under load a round takes much less than a tick."""
        if self._control.clock.monotonic() >= self._queue.tick_due and not self._stopping.is_set():
            # Set first: a wake-up from now on is for a change that this tick may have missed.
            self._queue.tick_due = self._control.clock.monotonic() + self._callbacks.pace()
            self._callbacks.tick()
            self._timers.set_resting(is_resting=self._callbacks.is_resting())
            self._lease_late()
            if accepted := self._outputs.take_accepted():
                self._queue.add_sent(accepted)

    def _lease_late(self) -> None:
        """Lease the calls whose outputs wait for full queues."""
        late = self._outputs.late()
        try:
            self._duplicates.lease(call.message.id for batch in late for call in batch.items)
        except Unavailable as error:
            self._set_error(str(error))
            return
        for batch in late:
            batch.is_leased = True

    def _divert_cyclic(self, waits: list[QueueWait]) -> None:
        network = self._callbacks.assignment().processor.network
        self._outputs.divert(find_cyclic(self._control, network, waits))

    def _on_diverted(self, outputs: list[Output]) -> None:
        self._queue.add(self._store_diverted, outputs)

    def _store_diverted(self, outputs: list[Output]) -> None:
        """Move outputs from the outbox to the timers, which fire until their queue has room."""
        # As repeats: the scheduler, or a redelivery of the sender, may have published them.
        delayed = [structs.replace(sent.as_repeat(), delay=FULL_PAUSE) for _, sent in outputs]
        self._control.store.timers.adopt(delayed)
        reach("timer.diverted")
        self._timers.expect([FULL_PAUSE])
        self._outputs.confirm_diverted(outputs)

    def _commit(self, commits: list[Commit], sent: list[Outgoing]) -> None:
        reach("worker.executed")
        sent = [*sent, *_outbox_entries(map(_item, commits))]
        began = self._control.clock.monotonic()
        committed = self._retry(partial(self._record, commits, sent))
        if committed is None:
            return
        took = began, self._control.clock.monotonic()
        reach("worker.committed")
        self._end_leases(commits)
        # Only a recorded call does not run again if its message is redelivered.
        won = []
        lost = []
        outcomes = []
        are_awaited = True
        for commit in commits:
            call = commit.item
            finished = commit.finished
            if finished.record and finished.call.id not in committed.won:
                lost.append(call)
                continue
            won.append(commit)
            if is_awaited := call.is_awaited:
                outcomes += replies_of(call, finished, took)
            are_awaited &= is_awaited and finished.record
        batches = self._batches_of(won, committed.next_steps, acks_later=are_awaited)
        self._reply([*outcomes, *committed.answers])
        self._outputs.publish(batches)
        if lost:
            # Another worker recorded these first, or runs a later attempt: it sends the outputs.
            self._reply(replies_from_record(lost))
            self._publish_each(lost, {})

    def _batches_of(
        self,
        won: Sequence[Commit],
        next_steps: Mapping[CallId, Sequence[Outgoing]],
        *,
        acks_later: bool,
    ) -> list[OutputBatch]:
        """Return a batch for each call that sends, and one for all others; run an eager step."""
        silent = OutputBatch([], [], acks_later)
        batches = [silent]
        for commit in won:
            call = commit.item
            finished = commit.finished
            steps = next_steps.get(finished.call.id, ())
            if not (finished.outgoing or steps or call.stream):
                silent.items.append(call)
                continue
            outgoing = self._without_timers(finished.outgoing)
            is_single = len(won) == len(steps) == 1 and not outgoing and steps[0].message.canvas
            if not (is_single and self._callbacks.run_step(call, steps[0])):
                outgoing += self._without_timers(steps)
            batches.append(OutputBatch([call], outgoing, acks_later))
        return batches if silent.items else batches[1:]

    def _end_leases(self, commits: list[Commit]) -> None:
        if self._held.has_taken:
            self._held.forget(commit.item.place for commit in commits)
        if self._duplicates.has_leases:
            self._retry(lambda: self._duplicates.release(c.item.message.id for c in commits))

    def _record(self, commits: list[Commit], sent: list[Outgoing]) -> Committed:
        if streams := stream_commits(self._control, commits):
            self._commit_values([commit.item for commit in streams])
            for commit in streams:
                end_stream(self._control, self._callbacks.assignment(), commit)
        return record(self._control, commits, sent)

    def _commit_values(self, items: list[ActiveCall]) -> None:
        assignment = self._callbacks.assignment()
        sent = self._queue.take_sent()
        try:
            done = commit_values(self._control, assignment, items, sent)
        except Unavailable:
            self._queue.add_sent(sent)
            raise
        reach("worker.streamed")
        self._reply(done.notices())
        batches = []
        for call, outgoing, credit in done.streams:
            batch = OutputBatch([], self._without_timers(outgoing), stream=call)
            if credit:
                batch.on_confirmed = partial(self.queue_watch.add, credit)
            batches.append(batch)
        self._outputs.publish(batches)

    def _serve(self, requests: list[CallRequest]) -> None:
        def publish(outgoing: list[Outgoing]) -> None:
            self._outputs.publish([OutputBatch([], self._without_timers(outgoing))])

        serve(Serving(self._control, publish, self._callbacks.assignment()), requests)

    def _publish_each(
        self, calls: Sequence[ActiveCall], outgoing: Mapping[CallId, list[Outgoing]]
    ) -> None:
        """Acknowledge each call after its own messages."""
        batches = [OutputBatch([call], outgoing.get(call.message.id, [])) for call in calls]
        self._outputs.publish(batches)

    def _without_timers(self, committed: Sequence[Outgoing]) -> list[Outgoing]:
        """Return the messages to publish now; the commit has stored the delayed ones as timers."""
        undelayed = [message for message in committed if not message.delay]
        if len(undelayed) < len(committed):
            self._timers.expect(message.delay for message in committed if message.delay)
        return undelayed

    def _look_up(self, calls: list[ActiveCall]) -> None:
        verdict = self._duplicates.judge(calls)
        check_keys(self._control, verdict.run, verdict.ended)
        self._held.end(verdict.ended)
        refuse_started(self._control, verdict.run)
        self._run_unless_fatal(verdict.run)
        self._reply(replies_from_record(verdict.ended))
        if verdict.ended:
            self._publish_each(verdict.ended, verdict.unsent)
        if later := verdict.elsewhere:
            copies = self._duplicates.delayed_copies(later)
            self._retry(partial(self._postpone, OutputBatch(later, []), copies))

    def _report_reused_keys(self, calls: list[ActiveCall]) -> None:
        report_other_arguments(self._control, calls)

    def _report_cancelled_keys(self, dropped: list[Message]) -> None:
        network = self._callbacks.assignment().processor.network
        report_cancelled_keys(self._control, network, dropped)

    def _postpone(self, batch: OutputBatch, copies: Sequence[Outgoing]) -> None:
        """Replace deliveries by timers."""
        self._control.store.timers.add(copies)
        self._timers.expect(copy.delay for copy in copies)
        self._acknowledge([batch])

    def _arrive(self, arrivals: list[tuple[ActiveCall, Arrival]]) -> None:
        joins = self._control.store.traffic.joins
        arrived = joins.arrive([arrival for _, arrival in arrivals])
        continuations = joins.continuations(new for _, new in arrivals if not arrived[new.call.id])
        stored = []
        ready = []
        for call, arrival in arrivals:
            slots = arrived[arrival.call.id]
            if slots is None:
                stored.append(call)
            else:
                complete(call, arrival, slots)
                ready.append(call)
        reach("worker.joined")
        if stored:
            self._held.end(stored)
            self._acknowledge([OutputBatch(stored, [])])
        if continuations:  # after the acknowledgement: they may have to wait for room in its queue
            self._outputs.publish([OutputBatch([], continuations)])
        self._run_unless_fatal([call for call in ready if not _is_doubted(call)])
        self._look_up([call for call in ready if _is_doubted(call)])

    def _hold(self, holds: list[tuple[ActiveCall, HeldCall]]) -> None:
        record_keyed_tags(self._control, (call for call, _ in holds))
        check_held_keys(self._control, (call for call, _ in holds))
        if limited := [hold for hold in holds if hold[1].reason is not HoldReason.APPROVAL]:
            self._reply(replies_from_record(self._held.hold(limited)))
        full_queues = self._held.follow_intake()
        approvals = [hold for hold in holds if hold[1].reason is HoldReason.APPROVAL]
        held, decided = store_approvals(self._control, approvals) if approvals else ([], [])
        reach("worker.held")
        ended = {id(commit.item) for commit in decided}
        calls = [call for call, _ in holds if id(call) not in ended]
        self._mark_sent(_outbox_entries(calls))
        self._duplicates.release(call.message.id for call in calls)
        requests = {
            request.held.message.id: self._without_timers(request.outgoing) for request in held
        }
        if full_queues:
            # The main thread must first stop consuming, or the broker would deliver further calls.
            self._callbacks.post(partial(self._publish_each, calls, requests))
        else:
            self._publish_each(calls, requests)
        if decided:
            self.commit(decided)

    def _count_ready(self, queues: list[QueueName]) -> None:
        self._callbacks.counted(self._filled(queues))

    def _count_unread(self, queues: list[QueueName]) -> None:
        self._callbacks.post(
            partial(self._queue.add, self._held.set_unread, [self._filled(queues)])
        )

    def _filled(self, queues: list[QueueName]) -> list[QueueName]:
        filled = queues
        # Commits must not wait for the broker.
        with suppress(Unavailable), within(_COUNT_SECONDS):
            depths = physical(self._control.broker).depth(queues)
            self._consumer.flush()  # messages that were no longer ready must arrive first
            filled = [queue for queue, depth in depths.items() if depth.ready]
        return filled

    def _run_unless_fatal(self, calls: Sequence[ActiveCall]) -> None:
        """Run calls, except those that crashed every worker."""
        if not calls:
            return
        fit = []
        refused = []
        suspects = [call.message.id for call in calls if call.suspect]
        lost_starts = self._control.store.events.lost_starts(suspects) if suspects else Counter()
        for call in calls:
            if failure := crash_loop_failure(call, lost_starts):
                refused.append((call, failure))
            else:
                fit.append(call)
        if refused:
            self.commit(unrun_commits((), refused, self._control.clock.now()))
        self._callbacks.run(fit)

    def _start(self, calls: list[ActiveCall]) -> None:
        now = self._control.clock.now()
        if suspects := [call for call in calls if not call.starts_once]:
            self._control.store.events.add([start_event(call, now) for call in suspects])
        record_starts(self._control, calls)
        self._callbacks.run(calls)

    def _withdraw_starts(self, calls: list[ActiveCall]) -> None:
        withdraw_starts(self._control, calls)

    def _record_running(self, starts: list[tuple[Call, StoredInput | None]]) -> None:
        calls = [call for call, _ in starts]
        inputs = {call.id: given for call, given in starts if given}
        self._control.store.traffic.recorder.begin(calls, inputs)
        self._duplicates.lease(call.id for call in calls)

    def _claim(self, claims: list[tuple[ActiveCall, Claim]]) -> None:
        self._control.store.traffic.owners.claim([claim for _, claim in claims])
        reach("worker.claimed")
        self._mark_sent(_outbox_entries(call for call, _ in claims))
        self._ack([call for call, _ in claims])

    def _add_events(self, events: list[Event]) -> None:
        self._control.store.events.add(events)

    def _acknowledge(self, batches: list[OutputBatch]) -> None:
        calls = [call for batch in batches for call in batch.items]
        sent = [message for batch in batches if not batch.is_leased for message in batch.outgoing]
        leased = list(filter(_is_leased, batches))
        if sent or leased:
            reach("worker.published")
        self._ack(calls, later=all(map(_acks_later, batches)))
        reach("worker.acked")
        if leased:
            self._queue.add(self._end_late, leased)
        if sent:
            self._queue.add_sent(sent)
        for batch in batches:
            if batch.on_confirmed:
                batch.on_confirmed()
        if calls:
            self._callbacks.release(calls)

    def _ack(self, calls: list[ActiveCall], *, later: bool = False) -> None:
        if tags := [tag for call in calls for tag in call.take_tags()]:
            (self._consumer.ack_later if later else self._consumer.ack)(tags)

    def _end_late(self, batches: Sequence[OutputBatch]) -> None:
        """End leases, after the outbox entries that they protected from the scheduler are gone."""
        self._mark_sent([message for batch in batches for message in batch.outgoing])
        self._duplicates.release(call.message.id for batch in batches for call in batch.items)

    def _mark_sent(self, sent: list[Outgoing]) -> None:
        if sent:
            self._control.store.traffic.outbox.mark_sent(sent)

    def _reply(self, outcomes: list[tuple[Message, Answer]]) -> None:
        if outcomes:
            replies.send_replies(self._control, outcomes)

    def _retry(self, act: Callable[[], T]) -> T | None:
        """Repeat `act` until the state answers; give up only when stopping."""
        for _ in poll(_RETRY_DELAYS, stop=self._stopping):
            try:
                value = act()
            except Unavailable as error:
                self._set_error(str(error))
            else:
                self._set_error("")
                return value
        return None

    def _set_error(self, why: str) -> None:
        if bool(why) != self._has_error:
            self._has_error = bool(why)
            self._callbacks.on_error(why)


def _is_doubted(call: ActiveCall) -> bool:
    """Return whether to look a call up.

    One that is to be held keeps its order, and is checked when it is stored.
    """
    return call.may_be_duplicate and not call.is_to_be_held


def _outbox_entries(calls: Iterable[ActiveCall]) -> list[Outgoing]:
    """Return the messages of those calls that are eager steps."""
    return [call.outbox_entry for call in calls if call.outbox_entry]
