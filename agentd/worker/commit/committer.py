"""The worker's thread that commits, publishes and acknowledges, in that order.

All outcomes since the last commit go into one transaction (group commit). They are then published
with pipelined confirms, and a batch is acknowledged only when all of it is confirmed. The next
batch commits meanwhile.

A crash between any two steps leaves deliveries unacknowledged. When they are redelivered, their
calls are found finished and only the committed outputs are published again, under the same ids.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, TypeVar

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import complete
from agentd.worker.commit.batches import (
    MAX_BATCH,
    Commit,
    CommitterCallbacks,
    PendingWork,
    unrun_commits,
)
from agentd.worker.commit.duplicates import Duplicates
from agentd.worker.commit.outputs import Batch, Outputs
from agentd.worker.commit.recording import is_winner, record
from agentd.worker.commit.replies import replies_from_record, replies_of
from agentd.worker.commit.start_counts import crash_loop_failure, start_event
from agentd.worker.commit.timers import TimerThread
from agentd.worker.executors.pool import Pool
from agentd.worker.intake.consumer import Consumer
from flowctl.errors import Unavailable
from flowctl.failpoints import reach
from flowctl.model.calls.calls import Answer, Call, Event
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.services.calls import replies
from flowctl.services.control import Control
from flowctl.system.backoff import Backoff
from flowctl.system.polling import poll

T = TypeVar("T")

_RETRY_DELAYS = Backoff(0.05, 5.0)
"""First and longest delay, in seconds, between attempts while state or broker are unavailable."""
MARK_SENT_INTERVAL = 1.0
"""Seconds for which published messages may stay in the outbox; after 5 s the scheduler resends them."""
TIMERS_STOP = 1.0
"""Seconds that a stop waits for timers that are being published; the scheduler sends the rest."""


class Committer:
    """Runs the thread; its public methods may be called from any thread."""

    def __init__(
        self, control: Control, callbacks: CommitterCallbacks, worker: str, consumer: Consumer
    ) -> None:
        self._control = control
        self._consumer = consumer
        self._callbacks = callbacks
        self._duplicates = Duplicates(control, worker)
        self._outputs = Outputs(control, self._acknowledge, callbacks.trouble, callbacks.full)
        self._timers = TimerThread(control, consumer.queues)
        self._pending = PendingWork()
        self._changed = threading.Condition()
        self._stopping = threading.Event()
        self._has_error = False
        self._next_tick = 0.0
        self._lingers_until = 0.0
        self._marked = 0.0
        self._starting: ActiveCall | None = None
        self._thread = threading.Thread(target=self._run, name="keeper", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()
        self._timers.start()

    def stop(self, timeout: float) -> None:
        """Commit all pending work, for at most `timeout` seconds."""
        self._stopping.set()
        with self._changed:
            self._changed.notify()
        deadline = self._control.clock.monotonic() + timeout
        self._thread.join(timeout)
        self._timers.stop(min(TIMERS_STOP, max(0.0, deadline - self._control.clock.monotonic())))

    @property
    def is_behind(self) -> bool:
        """Whether events emitted earlier are still waiting to be written."""
        return bool(self._pending.emitted)

    def commit(self, commits: Sequence[Commit], linger: float = 0.0) -> None:
        """Record these outcomes, send what follows from them, then acknowledge them.

        They may wait up to `linger` seconds for others; without it, all pending outcomes are
        committed at once.
        """
        until = self._control.clock.monotonic() + linger if linger else 0.0
        with self._changed:
            is_sooner = not self._pending.commits or until < self._lingers_until
            if is_sooner:
                self._lingers_until = until
            self._pending.commits.extend(commits)
            # Else the thread wakes up in time
            if is_sooner or len(self._pending.commits) >= MAX_BATCH:
                self._changed.notify()

    def wake(self) -> None:
        """Call `tick` now, because something changed."""
        with self._changed:
            self._next_tick = 0.0
            self._changed.notify()

    def look(self, items: Sequence[ActiveCall]) -> None:
        """Check whether these calls have ended, or run in another worker."""
        with self._changed:
            self._pending.lookups.extend(items)
            self._changed.notify()

    def lease(self, items: Iterable[ActiveCall]) -> None:
        """Keep other workers from running these calls if their messages are redelivered."""
        with self._changed:
            self._pending.running.extend(item.message.id for item in items)
            self._changed.notify()

    def give_up(self, items: Sequence[ActiveCall]) -> None:
        """Let other workers run these calls, which were not started."""
        with self._changed:
            self._pending.returned.extend(item.message.id for item in items)
            self._changed.notify()
        if steps := [step.repeated() for step in _outbox_entries(items)]:
            self._outputs.publish(Batch([], steps))

    def arrive(self, arrivals: Sequence[tuple[ActiveCall, Arrival]]) -> None:
        """Store these values of joins, and run the calls that they complete."""
        with self._changed:
            self._pending.arrivals.extend(arrivals)
            self._changed.notify()

    def may_run(self, item: ActiveCall, pool: Pool) -> bool:
        """Return whether a call may be given to an executor.

        The start of a suspect call is recorded when an executor is idle; then `run` is called.
        """
        if (
            item.suspect
            and item is not self._starting
            and len(pool.working()) < len(pool.serving())
        ):
            self._starting = item
            with self._changed:
                self._pending.starts.append(item)
                self._changed.notify()
        return not item.suspect

    def begin(
        self,
        calls: Sequence[Call],
        claims: Sequence[tuple[ActiveCall, Claim]] = (),
        emitted: Sequence[Event] = (),
    ) -> None:
        """Record that these calls run and what they emitted, and hold the long ones by a lease."""
        with self._changed:
            self._pending.begun.extend(calls)
            self._pending.claims.extend(claims)
            self._pending.emitted.extend(emitted)
            self._changed.notify()

    def _run(self) -> None:
        while not (self._stopping.is_set() and self._pending.is_empty()):
            with self._changed:
                if self._pending.is_empty():
                    self._changed.wait(max(0.0, self._next_tick - self._control.clock.monotonic()))
                self._linger()
                pending = self._take()
            self._process(pending)
            self._tick()
        self._retry(lambda: self._mark_sent(self._pending.sent))
        self._retry(self._duplicates.close)

    def _linger(self) -> None:
        """Wait for further outcomes as long as there is no other work."""
        now = self._control.clock.monotonic
        while (
            self._pending.is_lingering()
            and not self._stopping.is_set()
            and (left := self._lingers_until - now()) > 0
        ):
            self._changed.wait(left)

    def _tick(self) -> None:
        """Run the periodic work; under load a round takes much less than a tick."""
        if self._control.clock.monotonic() >= self._next_tick and not self._stopping.is_set():
            # Set first: a wake-up from now on is for a change that this tick may have missed.
            self._next_tick = self._control.clock.monotonic() + self._callbacks.pace()
            self._callbacks.tick()
            self._lease_late()

    def _lease_late(self) -> None:
        """Lease the calls whose outputs wait for full queues."""
        late = self._outputs.late()
        try:
            self._duplicates.lease(item.message.id for batch in late for item in batch.items)
        except Unavailable as error:
            self._set_error(str(error))
            return
        for batch in late:
            batch.is_leased = True

    def _take(self) -> PendingWork:
        pending, self._pending = self._pending, PendingWork(sent=[])
        while len(pending.commits) > MAX_BATCH:
            self._pending.commits.appendleft(pending.commits.pop())
        now = self._control.clock.monotonic()
        if pending.commits or pending.is_empty() or now - self._marked > MARK_SENT_INTERVAL:
            self._marked = now
        else:  # a commit follows soon and includes them
            self._pending.sent, pending.sent = pending.sent, []
        return pending

    def _process(self, pending: PendingWork) -> None:
        steps: tuple[tuple[Sequence[Any], Callable[[Any], object]], ...] = (
            (pending.returned, self._duplicates.release),
            (pending.running, self._duplicates.lease),
            (pending.lookups, self._look_up),
            (pending.arrivals, self._arrive),
            (pending.starts, self._start),
            (pending.begun or pending.claims or pending.emitted, lambda _: self._begin(pending)),
        )
        for things, act in steps:
            if things:
                self._retry(partial(act, things))
        if pending.commits:
            self._commit(list(pending.commits), pending.sent)
        elif pending.sent:
            self._retry(lambda: self._mark_sent(pending.sent))
        if pending.late:
            self._retry(lambda: self._finish(pending.late))

    def _commit(self, commits: list[Commit], sent: list[Outgoing]) -> None:
        reach("worker.executed")
        sent = [*sent, *_outbox_entries(commit.item for commit in commits)]
        began = self._control.clock.monotonic()
        winners = self._retry(lambda: record(self._control, commits, sent))
        if winners is None:
            return
        took = began, self._control.clock.monotonic()
        reach("worker.committed")
        if self._duplicates.has_leases:
            self._retry(lambda: self._duplicates.release(c.item.message.id for c in commits))
        # Only a recorded call does not run again if its message is redelivered.
        won, lost, outcomes = Batch([], [], acks_later=True), [], []
        next_steps: list[Outgoing] = []
        for commit in commits:
            item, finished = commit.item, commit.finished
            if not is_winner(finished, winners):
                lost.append(item)
                continue
            won.items.append(item)
            won.outgoing += finished.outgoing
            next_steps += winners.get(finished.call.id, ())
            if is_awaited := item.is_awaited:
                outcomes += replies_of(item, finished, took)
            won.acks_later &= is_awaited and finished.record
        won.outgoing = self._without_timers(won.outgoing)
        is_single = len(won.items) == len(next_steps) == 1 and not won.outgoing
        if not (is_single and self._callbacks.run_step(won.items[0], next_steps[0])):
            won.outgoing += next_steps
        self._reply([*outcomes, *winners.answers])
        self._outputs.publish(won)
        if lost:
            # Another worker recorded these first, or runs a later attempt: it sends the outputs.
            self._reply(replies_from_record(lost))
            self._outputs.publish(Batch(lost, []))

    def _without_timers(self, committed: list[Outgoing]) -> list[Outgoing]:
        """Return the messages to publish now; the commit has stored those with a delay as timers."""
        if delays := [message.delay for message in committed if message.delay]:
            self._timers.expect(delays)
            return [message for message in committed if not message.delay]
        return committed

    def _look_up(self, items: list[ActiveCall]) -> None:
        verdict = self._duplicates.judge(items)
        self._run_unless_fatal(verdict.run)
        self._reply(replies_from_record(verdict.ended))
        if verdict.ended:
            # Retries that workers of earlier releases left in the outbox: the scheduler makes them timers.
            unsent = [message for message in verdict.unsent if not message.delay]
            self._outputs.publish(Batch(verdict.ended, unsent))
        if later := verdict.elsewhere:
            copies = self._duplicates.postponed(later)
            self._retry(partial(self._postpone, Batch(later, []), copies))

    def _postpone(self, batch: Batch, copies: Sequence[Outgoing]) -> None:
        """Replace deliveries by timers."""
        self._control.store.timers.add(copies)
        self._timers.expect(copy.delay for copy in copies)
        self._acknowledge(batch)

    def _arrive(self, arrivals: list[tuple[ActiveCall, Arrival]]) -> None:
        arrived = self._control.store.traffic.arrive([arrival for _, arrival in arrivals])
        stored, ready = [], []
        for item, arrival in arrivals:
            slots = arrived[arrival.call.id]
            if slots is None:
                stored.append(item)
            else:
                ready.append((item, slots))
        reach("worker.joined")
        if stored:
            self._acknowledge(Batch(stored, []))
        for item, slots in ready:
            complete(item, slots)
        self._run_unless_fatal([item for item, _ in ready if not item.may_be_duplicate])
        self._look_up([item for item, _ in ready if item.may_be_duplicate])

    def _run_unless_fatal(self, items: Sequence[ActiveCall]) -> None:
        """Run calls, except those that crashed every worker."""
        if not items:
            return
        fit, refused = [], []
        for item in items:
            if failure := crash_loop_failure(item, self._control.store.events.lost_starts):
                refused.append((item, failure))
            else:
                fit.append(item)
        if refused:
            self.commit(unrun_commits((), refused, self._control.clock.now()))
        self._callbacks.run(fit)

    def _start(self, items: Sequence[ActiveCall]) -> None:
        now = self._control.clock.now()
        self._control.store.events.add([start_event(item, now) for item in items])
        for item in items:
            item.suspect = False
        self._callbacks.run([])

    def _begin(self, pending: PendingWork) -> None:
        self._control.store.traffic.begun(pending.begun)
        self._duplicates.lease(call.id for call in pending.begun)
        if pending.claims:
            self._control.store.traffic.claim([claim for _, claim in pending.claims])
            reach("worker.claimed")
            self._mark_sent(_outbox_entries(item for item, _ in pending.claims))
            self._ack([item for item, _ in pending.claims])
        if pending.emitted:
            self._control.store.events.add(pending.emitted)

    def _acknowledge(self, batch: Batch) -> None:
        if batch.outgoing:
            reach("worker.published")
        self._ack(batch.items, later=batch.acks_later)
        reach("worker.acked")
        with self._changed:
            if batch.is_leased:
                self._pending.late.append(batch)
                self._changed.notify()
            else:
                self._pending.sent.extend(batch.outgoing)
        self._callbacks.release(batch.items)

    def _ack(self, items: list[ActiveCall], *, later: bool = False) -> None:
        if tags := [tag for item in items for tag in item.take_tags()]:
            (self._consumer.ack_later if later else self._consumer.ack)(tags)

    def _finish(self, batches: Sequence[Batch]) -> None:
        """End leases, after the outbox entries that they protected from the scheduler are gone."""
        self._mark_sent([message for batch in batches for message in batch.outgoing])
        self._duplicates.release(item.message.id for batch in batches for item in batch.items)

    def _mark_sent(self, sent: list[Outgoing]) -> None:
        if sent:
            self._control.store.traffic.sent(sent)

    def _reply(self, outcomes: list[tuple[Message, Answer]]) -> None:
        if outcomes:
            replies.tell(self._control, outcomes)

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
            self._callbacks.trouble(why)


def _outbox_entries(items: Iterable[ActiveCall]) -> list[Outgoing]:
    """Return the messages of those calls that are eager steps."""
    return [item.outbox_entry for item in items if item.outbox_entry]
