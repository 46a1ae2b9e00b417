"""The worker's thread that commits, publishes and acknowledges, in that order.

All outcomes since the last commit go into one transaction (group commit). They are then published
with pipelined confirms, and each call is acknowledged when its own outputs are confirmed. The next
outcomes are committed meanwhile.

A crash between any two steps leaves deliveries unacknowledged. When they are redelivered, their
calls are found finished and only the committed outputs are published again, under the same ids.

Most public methods only queue a job. The thread takes all waiting jobs as one round, and runs them
in the order of `_handlers`. A new kind of job needs a handler in that list.
"""

import os
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial
from math import inf
from operator import attrgetter
from typing import Any

from msgspec import structs

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall, TagCheck
from agentd.worker.call.joins import complete
from agentd.worker.commit.approvals import store_approvals
from agentd.worker.commit.commits import Commit, CommitterCallbacks, unrun_commits
from agentd.worker.commit.cyclic_waits import CHECK_INTERVAL, find_cyclic
from agentd.worker.commit.duplicates import Duplicates
from agentd.worker.commit.held_calls import HeldCallFeed
from agentd.worker.commit.long_calls import CallToNote
from agentd.worker.commit.outputs import Output, OutputBatch, Outputs
from agentd.worker.commit.recording import record, record_keyed_tags, record_tags
from agentd.worker.commit.repeated_keys import (
    as_sent,
    refuse_late,
    refuse_other_arguments,
)
from agentd.worker.commit.replies import replies_from_record, replies_of, superseded_replies
from agentd.worker.commit.requests import CallRequest, Serving, serve
from agentd.worker.commit.returns import Returns
from agentd.worker.commit.single_starts import record_starts, refuse_started, withdraw_starts
from agentd.worker.commit.start_counts import (
    CRASH_LOOP,
    cleared_event,
    crash_loop_failure,
    plan_trial,
    start_event,
)
from agentd.worker.commit.streams import QueueWatch, commit_values, end_stream, stream_commits
from agentd.worker.commit.tag_checks import answer_tag_checks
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
from flowctl.model.calls.calls import Answer, Event
from flowctl.model.calls.commits import Claim, Committed
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall, LimitPlace
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.rate_starts import RateRequest, Reservation
from flowctl.model.calls.tags import TagRow
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.cluster.reports import process_name
from flowctl.model.ids import CallId, new_id
from flowctl.services.calls import replies
from flowctl.services.control import Control
from flowctl.services.priority_broker import physical
from flowctl.services.queues.backlog import FULL_PAUSE

type _OnReserved = Callable[[Reservation], None]

_RETRY_DELAYS = Backoff(0.05, 1.0)
"""First and longest delay, in seconds, between attempts while state or broker are unavailable.

After an outage, outcomes must be on record before their duplicates start (`duplicates.UNSEEN`).
"""
_FEED_PAUSE = 0.5
_COUNT_SECONDS = 2.0
_acks_later = attrgetter("acks_later")
_is_leased = attrgetter("is_leased")
_call_of_commit = attrgetter("call")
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
        self._returns = Returns(consumer)
        self._outputs = Outputs(
            control,
            self._acknowledge,
            callbacks.on_publish_error,
            callbacks.on_full_queues,
            self._on_diverted,
        )
        self._cycles_due = 0.0
        self.crashes: Sequence[float] = ()
        """When the last workers died; just after that, all redelivered calls are suspect."""
        self._started_at = control.clock.monotonic()
        self._timers = TimerThread(control, consumer.queues)
        self._held = HeldCallFeed(
            control, worker, callbacks.run_taken, callbacks.set_intake, self._count_unread
        )
        self.queue_watch = QueueWatch(control, callbacks.resume_stream, callbacks.on_long_queues)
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
            self._note_long_calls,  # before the release of calls that were returned since
            self._duplicates.release,
            self._returns.finish,
            self._duplicates.lease,
            self._look_up,
            self._store_arrivals,
            self._hold,
            self._held.set_unread,
            self._reserve_starts,
            self._check_tags,
            self._clear_starts,  # before the next trial can end the worker
            self._record_starts,
            self._count_ready,
            self._claim,
            self._add_events,
            self._judge_rivals,
            self._refuse_late_sends,
            self._release_senders,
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
    def has_unwritten_events(self) -> bool:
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

    def commit(
        self, commits: Sequence[Commit], linger: float = 0.0, long: Sequence[CallToNote] = ()
    ) -> None:
        """Record these outcomes, send what follows from them, then acknowledge them.

        They may wait up to `linger` seconds for others; without it, all pending outcomes are
        committed at once. The notes of `long` calls share their commit, and do not wait.
        """
        if not long:
            self._queue.add_outcomes(commits, linger)
            return

        with self._queue.in_one_round():
            self._queue.add(self._note_long_calls, long)
            self._queue.add_outcomes(commits, linger)

    def stream(self, call: ActiveCall) -> None:
        """Record and send the values that this call has yielded."""
        self._queue.add(self._commit_values, [call])

    def request(self, request: CallRequest) -> None:
        """Answer the request of a running call, before its outcome is recorded."""
        self._queue.add(self._serve, [request])

    def wake(self) -> None:
        """Call `tick` now, because something changed."""
        self._queue.wake()

    def look_up(self, calls: Sequence[ActiveCall]) -> None:
        """Check whether these calls have ended, or run in another worker."""
        self._queue.add(self._look_up, calls)

    def judge_rivals(self, calls: Sequence[ActiveCall]) -> None:
        """Refuse or postpone these deliveries, which have the keys of calls in the worker."""
        self._queue.add(self._judge_rivals, calls)

    def refuse_late_sends(self, dropped: Iterable[Outgoing]) -> None:
        """Record as failures those messages of cancelled calls that were sent as new work."""
        self._queue.add(self._refuse_late_sends, dropped)

    def lease(self, calls: Iterable[ActiveCall]) -> None:
        """Keep other workers from running these calls if their messages are redelivered."""
        self._queue.add(self._duplicates.lease, [call.message.id for call in calls])

    def give_up(self, calls: Sequence[ActiveCall]) -> None:
        """Let other workers run these calls, which were not started."""
        counted = [call for call in calls if call.start_token or call.is_counted]
        for call in counted:
            call.is_given_up = True
        self._queue.add(self._withdraw_starts, [call for call in counted if call.start_token])
        self.clear_starts([call for call in counted if call.is_counted])
        self._queue.add(self._duplicates.release, [call.message.id for call in calls])
        self._queue.add(self._returns.finish, self._returns.begin(calls))
        self.give_back([call.place for call in calls if call.place])
        if steps := [step.as_repeat() for step in _outbox_entries(calls)]:
            self._outputs.publish([OutputBatch([], steps)])

    def ack_senders(self, tags: set[tuple[int, int]]) -> None:
        """Acknowledge the calls with these tags although their outputs still wait."""
        self._ack([call for call in self._outputs.leased_calls() if tags.intersection(call.tags)])

    def give_back(self, places: Sequence[LimitPlace]) -> None:
        """Let any worker take these held calls again, which were not started."""
        self._queue.add(self._held.give_back, places)

    def store_arrivals(self, arrivals: Sequence[tuple[ActiveCall, Arrival]]) -> None:
        """Store these values of joins, and run the calls that they complete."""
        self._queue.add(self._store_arrivals, arrivals)

    def hold(self, holds: Sequence[tuple[ActiveCall, HeldCall]], linger: float = 0.0) -> None:
        """Store these calls in the database within `linger` seconds, and acknowledge them."""
        self._queue.add(self._hold, holds, linger)

    def check_tags(self, checks: Sequence[tuple[ActiveCall, TagCheck]]) -> None:
        """Answer these checks, and pass their calls to the admission again."""
        self._queue.add(self._check_tags, checks)

    def count_starts(self, calls: Sequence[ActiveCall]) -> None:
        """Record the starts of these calls, and run them."""
        for call in calls:
            if call.starts_once:
                call.start_token = new_id()
            else:
                call.is_counted = True
        self._queue.add(self._record_starts, calls)

    def clear_starts(self, calls: Sequence[ActiveCall]) -> None:
        """Record that the counted starts of these calls have not ended a worker."""
        self._queue.add(self._clear_starts, calls)

    def reserve_start(self, requests: Sequence[RateRequest], on_answer: _OnReserved) -> None:
        """Reserve one start within all these slow rates."""
        self._queue.add(self._reserve_starts, [(requests, on_answer)])

    def count_ready(self, queues: Sequence[QueueName]) -> None:
        """Report which of these queues have ready messages, after the pending look-ups."""
        self._queue.add(self._count_ready, queues)

    def record_running(
        self,
        long: Sequence[CallToNote],
        claims: Sequence[tuple[ActiveCall, Claim]] = (),
        emitted: Sequence[Event] = (),
    ) -> None:
        """Lease and record long calls, claim the longest, and record what calls have emitted."""
        self._queue.add(self._note_long_calls, long)
        self._queue.add(self._claim, claims)
        self._queue.add(self._add_events, emitted)

    def _run(self) -> None:
        while (work := self._queue.take(self._held.due)) is not None:
            if self.tags:
                self._retry(self._write_tags)

            # Other jobs may rely on the notes, which are then written in their turn.
            has_only_notes = len(work.jobs) == 1 and work.jobs[0][0] == self._note_long_calls
            long = work.jobs.pop()[1] if has_only_notes and work.outcomes else []
            for handler, arguments in work.jobs:
                self._retry(partial(handler, arguments))
            if work.outcomes:
                self._commit(work.outcomes, work.sent, long)
            elif work.sent:
                self._retry(partial(self._mark_sent, work.sent))
            self._tick()
            if self._held.due < inf:
                self._take_held_calls()
        self._retry(self._duplicates.close)
        self._retry(self._held.close)

    def _write_tags(self) -> None:
        rows = self.tags[:]  # the worker's thread may add others meanwhile
        record_tags(self._control, rows)
        del self.tags[: len(rows)]

    def _take_held_calls(self) -> None:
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
            self._queue.tick_due = self._control.clock.monotonic() + self._callbacks.tick_interval()
            self._callbacks.tick()
            self._timers.set_resting(is_resting=self._callbacks.is_resting())
            self._lease_blocked_senders()
            if accepted := self._outputs.take_accepted():
                self._queue.add_sent(accepted)

    def _lease_blocked_senders(self) -> None:
        """Lease the calls whose outputs wait for full queues."""
        late = self._outputs.late()
        try:
            self._duplicates.lease(call.message.id for batch in late for call in batch.calls)
        except Unavailable:
            return  # not reported: no later attempt may follow that would end the error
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

    def _commit(self, commits: list[Commit], sent: list[Outgoing], long: list[CallToNote]) -> None:
        reach("worker.executed")
        sent = [*sent, *_outbox_entries(map(_call_of_commit, commits))]

        began = self._control.clock.monotonic()
        committed = self._retry(partial(self._record, commits, sent, long))
        if committed is None:
            return
        commit_times = began, self._control.clock.monotonic()
        reach("worker.committed")

        if self._held.has_taken:
            self._held.forget(commit.call.place for commit in commits)

        # Only a recorded call does not run again if its message is redelivered.
        recorded_here = []
        recorded_elsewhere = []
        outcomes = []
        are_awaited = True
        for commit in commits:
            call = commit.call
            finished = commit.finished
            if finished.record and finished.call.id not in committed.won:
                recorded_elsewhere.append(call)
                continue
            recorded_here.append(commit)
            if is_awaited := call.is_awaited:
                outcomes += replies_of(call, finished, commit_times)
            are_awaited &= is_awaited and finished.record

        batches = self._batches_of(recorded_here, committed.next_steps, acks_later=are_awaited)
        self._reply([*outcomes, *committed.answers])
        self._outputs.publish(batches)

        if recorded_elsewhere:
            # Another worker recorded these first, or runs a later attempt: it sends the outputs.
            self._reply(replies_from_record(recorded_elsewhere))
            self._publish_each(recorded_elsewhere, {})

    def _batches_of(
        self,
        recorded_here: Sequence[Commit],
        next_steps: Mapping[CallId, Sequence[Outgoing]],
        *,
        acks_later: bool,
    ) -> list[OutputBatch]:
        """Return a batch for each call that sends, and one for all others; run an eager step."""
        without_outputs = OutputBatch([], [], acks_later)
        batches = [without_outputs]
        for commit in recorded_here:
            call = commit.call
            finished = commit.finished
            steps = next_steps.get(finished.call.id, ())
            if not (finished.outgoing or steps or call.stream):
                without_outputs.calls.append(call)
                continue

            outgoing = self._for_broker(finished.outgoing)
            may_be_eager = (
                len(recorded_here) == len(steps) == 1 and not outgoing and steps[0].message.canvas
            )
            if not (may_be_eager and self._callbacks.run_step(call, steps[0])):
                outgoing += self._for_broker(steps)
            batches.append(OutputBatch([call], outgoing, acks_later))

        return batches if without_outputs.calls else batches[1:]

    def _record(
        self, commits: list[Commit], sent: list[Outgoing], long: list[CallToNote]
    ) -> Committed:
        if streams := stream_commits(self._control, commits):
            self._commit_values([commit.call for commit in streams])
            for commit in streams:
                end_stream(self._control, self._callbacks.assignment(), commit)

        notes = self._duplicates.notes(long, (commit.call.message.id for commit in commits))
        committed = record(self._control, commits, sent, notes)
        if notes:
            self._duplicates.follow(notes, committed)
        return committed

    def _commit_values(self, calls: list[ActiveCall]) -> None:
        assignment = self._callbacks.assignment()
        sent = self._queue.take_sent()
        try:
            done = commit_values(self._control, assignment, calls, sent)
        except Unavailable:
            self._queue.add_sent(sent)
            raise

        reach("worker.streamed")
        self._reply(done.notices())

        batches = []
        for call, outgoing, credit in done.streams:
            batch = OutputBatch([], self._for_broker(outgoing), stream=call)
            if credit:
                batch.on_confirmed = partial(self.queue_watch.add, credit)
            batches.append(batch)
        self._outputs.publish(batches)

    def _serve(self, requests: list[CallRequest]) -> None:
        def publish(outgoing: list[Outgoing]) -> None:
            self._outputs.publish([OutputBatch([], self._for_broker(outgoing))])

        serve(Serving(self._control, publish, self._callbacks.assignment()), requests)

    def _publish_each(
        self, calls: Sequence[ActiveCall], outgoing: Mapping[CallId, list[Outgoing]]
    ) -> None:
        """Acknowledge each call after its own messages."""
        batches = [OutputBatch([call], outgoing.get(call.message.id, [])) for call in calls]
        self._outputs.publish(batches)

    def _for_broker(self, committed: Sequence[Outgoing]) -> list[Outgoing]:
        """Return the messages to publish now; the commit has stored timers and dead letters."""
        due = [message for message in committed if message.is_for_broker]
        if len(due) < len(committed):
            self._timers.expect(message.delay for message in committed if message.delay)
        return due

    def _look_up(self, calls: list[ActiveCall]) -> None:
        verdict = self._duplicates.judge(self._without_other_arguments(calls))
        self._refuse_late_sends([as_sent(call) for call in verdict.ended if call.message.keyed])
        self._held.end(verdict.ended)
        refuse_started(self._control, verdict.run)
        self._run_unless_crash_loop(verdict.run)
        self._reply(replies_from_record(verdict.ended))
        if verdict.ended:
            self._publish_each(verdict.ended, verdict.unsent)
        if later := verdict.elsewhere:
            copies = self._duplicates.delayed_copies(later)
            self._retry(partial(self._postpone, OutputBatch(later, []), copies))

    def _without_other_arguments(self, calls: Sequence[ActiveCall]) -> list[ActiveCall]:
        """Refuse and acknowledge the calls whose keys have other arguments; return the others."""
        refusals = refuse_other_arguments(self._control, calls)
        if not refusals.calls:
            return list(calls)

        self._reply(refusals.replies)
        self._publish_each(refusals.calls, {})
        refused = set(map(id, refusals.calls))
        return [call for call in calls if id(call) not in refused]

    def _pairs_without_other_arguments[T](
        self, pairs: list[tuple[ActiveCall, T]]
    ) -> list[tuple[ActiveCall, T]]:
        kept = set(map(id, self._without_other_arguments([call for call, _ in pairs])))
        return [pair for pair in pairs if id(pair[0]) in kept]

    def _judge_rivals(self, calls: list[ActiveCall]) -> None:
        # One with the arguments of its key returns when the call in the worker has been refused.
        if later := self._without_other_arguments(calls):
            self._postpone(OutputBatch(later, []), self._duplicates.delayed_copies(later))

    def _refuse_late_sends(self, dropped: list[Outgoing]) -> None:
        self._reply(refuse_late(self._control, dropped, self._worker).replies)

    def _postpone(self, batch: OutputBatch, copies: Sequence[Outgoing]) -> None:
        """Replace deliveries by timers."""
        self._control.store.timers.add(copies)
        self._timers.expect(copy.delay for copy in copies)
        self._acknowledge([batch])

    def _store_arrivals(self, arrivals: list[tuple[ActiveCall, Arrival]]) -> None:
        arrivals = self._pairs_without_other_arguments(arrivals)
        if not arrivals:
            return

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

        self._run_unless_crash_loop([call for call in ready if not _needs_look_up(call)])
        self._look_up([call for call in ready if _needs_look_up(call)])

    def _hold(self, holds: list[tuple[ActiveCall, HeldCall]]) -> None:
        holds = self._pairs_without_other_arguments(holds)
        record_keyed_tags(self._control, (call for call, _ in holds))
        self._refuse_late_sends([as_sent(call) for call, _ in holds if call.message.keyed])

        if limited := [hold for hold in holds if hold[1].reason not in UNTIL_DECIDED]:
            self._reply(replies_from_record(self._held.hold(limited)))
        full_queues = self._held.follow_intake()

        approvals = [hold for hold in holds if hold[1].reason in UNTIL_DECIDED]
        held, decided = (
            store_approvals(self._control, approvals, self._started_at) if approvals else ([], [])
        )
        reach("worker.held")

        ended = {id(commit.call) for commit in decided}
        calls = [call for call, _ in holds if id(call) not in ended]
        self._mark_sent(_outbox_entries(calls))
        self._duplicates.release(call.message.id for call in calls)

        requests = {request.held.message.id: self._for_broker(request.outgoing) for request in held}
        if full_queues:
            # The main thread must first stop consuming, or the broker would deliver further calls.
            self._callbacks.post(partial(self._publish_each, calls, requests))
        else:
            self._publish_each(calls, requests)

        if decided:
            self.commit(decided)

    def _reserve_starts(self, jobs: list[tuple[Sequence[RateRequest], _OnReserved]]) -> None:
        while jobs:  # after an outage, this is repeated with those that are left
            requests, on_answer = jobs[0]
            on_answer(self._control.store.rate_starts.reserve(requests))
            del jobs[0]

    def _count_ready(self, queues: list[QueueName]) -> None:
        self._callbacks.on_counted(self._with_ready_messages(queues))

    def _count_unread(self, queues: list[QueueName]) -> None:
        self._callbacks.post(
            partial(self._queue.add, self._held.set_unread, [self._with_ready_messages(queues)])
        )

    def _with_ready_messages(self, queues: list[QueueName]) -> list[QueueName]:
        filled = queues
        # Commits must not wait for the broker.
        with suppress(Unavailable), within(_COUNT_SECONDS):
            depths = physical(self._control.broker).depth(queues)
            withheld = self._consumer.flush()  # messages that were no longer ready arrive first
            filled = [queue for queue, depth in depths.items() if depth.ready or queue in withheld]
        return filled

    def _run_unless_crash_loop(self, calls: Sequence[ActiveCall]) -> None:
        """Run calls, except those that crashed every worker."""
        if not calls:
            return

        runnable = []
        refused = []
        now, monotonic = self._control.clock.now(), self._control.clock.monotonic()
        if self.crashes and monotonic - self.crashes[-1] < CRASH_LOOP:
            for call in calls:
                call.suspect |= call.redelivered

        suspects = [call.message.id for call in calls if call.suspect or call.may_follow_claim]
        lost_starts = self._control.store.events.lost_starts(suspects) if suspects else {}

        for call in calls:
            if lost := lost_starts.get(call.message.id, ()):
                crashes = [now - timedelta(seconds=monotonic - at) for at in self.crashes]
                plan_trial(call, lost, crashes)
            call.suspect |= bool(call.trial) or call.lost_starts > SUSPECT_AFTER
            if failure := crash_loop_failure(lost):
                refused.append((call, failure))
            else:
                runnable.append(call)

        if refused:
            self.commit(unrun_commits((), refused, now))
        self._callbacks.run(runnable)

    def _check_tags(self, checks: list[tuple[ActiveCall, TagCheck]]) -> None:
        answer_tag_checks(self._control, checks)
        self._callbacks.run([call for call, _ in checks])

    def _record_starts(self, calls: list[ActiveCall]) -> None:
        now = self._control.clock.now()
        if suspects := [call for call in calls if call.is_counted and not call.is_given_up]:
            self._control.store.events.add([start_event(call, now) for call in suspects])
        record_starts(self._control, calls)
        self._callbacks.run(calls)

    def _clear_starts(self, calls: list[ActiveCall]) -> None:
        now = self._control.clock.now()
        self._control.store.events.add([cleared_event(call, now) for call in calls])

    def _withdraw_starts(self, calls: list[ActiveCall]) -> None:
        withdraw_starts(self._control, calls)

    def _note_long_calls(self, calls: list[CallToNote]) -> None:
        if notes := self._duplicates.notes(calls):
            self._duplicates.write(notes)

    def _claim(self, claims: list[tuple[ActiveCall, Claim]]) -> None:
        self._control.store.traffic.owners.claim([claim for _, claim in claims])
        reach("worker.claimed")
        self._mark_sent(_outbox_entries(call for call, _ in claims))
        self._ack([call for call, _ in claims])

    def _add_events(self, events: list[Event]) -> None:
        self._control.store.events.add(events)

    def _acknowledge(self, batches: list[OutputBatch]) -> None:
        calls = [call for batch in batches for call in batch.calls]
        sent = [message for batch in batches if not batch.is_leased for message in batch.outgoing]
        leased = list(filter(_is_leased, batches))

        if sent or leased:
            reach("worker.published")
        self._ack(calls, later=all(map(_acks_later, batches)))
        reach("worker.acked")

        if leased:
            self._queue.add(self._release_senders, leased)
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

    def _release_senders(self, batches: Sequence[OutputBatch]) -> None:
        """End leases, after the outbox entries that they protected from the scheduler are gone."""
        self._mark_sent([message for batch in batches for message in batch.outgoing])
        self._duplicates.release(call.message.id for batch in batches for call in batch.calls)

    def _mark_sent(self, sent: list[Outgoing]) -> None:
        if sent:
            self._control.store.traffic.outbox.mark_sent(sent)

    def _reply(self, outcomes: list[tuple[Message, Answer]]) -> None:
        if outcomes:
            replies.send_replies(self._control, outcomes)

    def _retry[T](self, act: Callable[[], T]) -> T | None:
        """Repeat `act` until the state answers; give up only when stopping."""
        for _ in poll(_RETRY_DELAYS, stop=self._stopping):
            try:
                value = act()
            except Unavailable as error:
                self._set_error(str(error))
                self._returns.finish_all()
            else:
                self._set_error("")
                return value
        return None

    def _set_error(self, why: str) -> None:
        if bool(why) != self._has_error:
            self._has_error = bool(why)
            self._callbacks.on_error(why)


def _needs_look_up(call: ActiveCall) -> bool:
    """A call that is to be held is checked when it is stored, so that it keeps its order."""
    return call.may_be_duplicate and not call.is_to_be_held


def _outbox_entries(calls: Iterable[ActiveCall]) -> list[Outgoing]:
    """Return the messages of those calls that are eager steps."""
    return [call.outbox_entry for call in calls if call.outbox_entry]
