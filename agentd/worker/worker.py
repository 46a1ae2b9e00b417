"""The worker's main thread: deliveries in, calls to executors, outcomes to the committer.

Other threads use its inbox. It waits for nothing but its selector; the committer uses the database.
"""

from __future__ import annotations

import logging
import selectors
from collections import deque
from collections.abc import Sequence
from functools import partial
from math import inf
from typing import Any

from agentd.execution.identity import Identity
from agentd.worker import eager_steps
from agentd.worker.assignment_watcher import AssignmentWatcher, arguments_of
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.builtin_processors import BuiltinProcessors
from agentd.worker.call.canvas_steps import bind
from agentd.worker.call.joins import is_gathered
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.batches import CommitterCallbacks, commit_of, unrun_commits
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.long_calls import LongCalls
from agentd.worker.executors.executor_manager import ExecutorCallbacks, ExecutorManager
from agentd.worker.executors.executor_setup import make_executor, needs_new_executors, tasks_of
from agentd.worker.executors.executors import Executor
from agentd.worker.executors.loaded_files import LoadedCode
from agentd.worker.executors.outcomes import cancelled
from agentd.worker.idle_timer import IdleTimer
from agentd.worker.inbox import Inbox
from agentd.worker.intake.cancellations import Cancellations
from agentd.worker.intake.consumer import MAX_GATHERED, Consumer
from agentd.worker.intake.handover import Handover
from agentd.worker.intake.paused_schedules import end_if_paused
from agentd.worker.intake.rate import TokenBucket
from agentd.worker.intake.triage import Key, Triage, TriagedBatch, key_of
from agentd.worker.shutdown import Shutdown
from agentd.worker.status_report import StatusReporter, is_paused, snapshot
from agentd.worker.wakeup import Wakeup
from flowctl.broker.base import Broken, Delivery
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Task
from flowctl.services.control import Control

log = logging.getLogger(__name__)

TICK, IDLE_TICK = 0.5, 2.0
"""Seconds between ticks: after any event, and else."""
COMMIT_SECONDS = 30.0


class Worker:
    """Holds the calls of this worker; only `shutdown` may be used by other threads."""

    def __init__(self, control: Control, identity: Identity) -> None:
        self._clock, self._identity = control.clock, identity
        self._selector = selectors.DefaultSelector()
        self._wakeup = Wakeup(self._selector, identity.wakeup_pipe, lambda: self._committer.wake())
        self._inbox = Inbox(self._wakeup.ring, self._after_other_thread)
        post, run = self._inbox.post, self._inbox.run
        reports = ExecutorCallbacks(
            self._on_ended, self._on_returned, self._on_ready, self._on_broken
        )
        self._executors = ExecutorManager(self._selector, self._make_executor, reports, self._clock)
        self._code = LoadedCode(self._executors.pool, identity.status, control.clock)
        self._ended_runs = Cancellations()
        self._triage = Triage(identity, self._clock, self._ended_runs, control.has_accounts)
        self._builtin = BuiltinProcessors(self._clock)
        self._long_calls = LongCalls(identity.worker, self._clock)
        self._reporter = StatusReporter(identity.status)
        self._ready: deque[ActiveCall] = deque()
        self._in_flight: dict[Key, ActiveCall] = {}
        """All calls that were delivered and are not acknowledged yet."""
        self._rate = TokenBucket(None)
        self._assignment: Assignment | None = None
        self._setup: Assignment | None = None
        """The assignment with which executors start; the first one is known before it applies."""
        self._consumer = Consumer(
            control.broker,
            identity.worker,
            control.clock,
            receive=lambda batch: run(partial(self._receive, batch, self._clock.monotonic())),
            on_state=lambda up, why: post(lambda: self._set_broker_state(up, why)),
        )
        self._handover = Handover(control, self._consumer, self._in_flight.values())
        self._is_crowded = False
        """Whether calls with complete gathers wait while every executor is in a long call."""
        self._tasks: tuple[Task, ...] = ()
        self.shutdown = Shutdown(self._clock, self._tick_now)
        self._next_tick, self._recall_at, self._timeout_at, self._prefetch = 0.0, inf, inf, 0
        self._watcher = AssignmentWatcher(
            control,
            identity,
            assign=lambda assignment: post(lambda: self._assign(assignment)),
            drop=lambda *found: post(partial(self._drop, *found)),
            trouble=lambda why: post(lambda: self._set_error("follower", why)),
            is_notified=self._wakeup.is_connected,
            prepare=lambda assignment: post(lambda: self._set_up_executors(assignment)),
        )
        self._idle = IdleTimer(control.clock, has_agent=lambda: self._watcher.may_end)
        self._committer = Committer(
            control,
            CommitterCallbacks(
                run=lambda items: post(lambda: self._ready.extend(items)),
                run_step=lambda *step: self._inbox.attempt(partial(self._run_step, *step)),
                release=lambda items: run(lambda: self._release(items)),
                trouble=lambda why: post(lambda: self._set_error("keeper", why)),
                full=lambda queue: post(lambda: self._reporter.wait_for(queue)),
                tick=self._watcher.tick,
                pace=lambda: self._watcher.pace,
            ),
            identity.worker,
            self._consumer,
        )

    def _tick_now(self) -> None:
        self._next_tick = 0.0
        self._wakeup.ring()

    def run(self) -> int:
        """Serve until stopped; return the exit status."""
        self._report()
        self._committer.start()
        while not (self.shutdown.has_begun and self._is_finished()):
            self._run_once()
        self._close()
        return 0

    def _is_finished(self) -> bool:
        return self.shutdown.is_complete(
            has_executors=self._executors.pool.has_executors(), has_deliveries=bool(self._in_flight)
        )

    def _run_once(self) -> None:
        now, until = self._clock.monotonic(), self._next_work()
        select = partial(self._selector.select, 0.0 if self._inbox else until - now)
        for key, events in self._inbox.wait(select, until):
            self._next_tick = min(self._next_tick, self._clock.monotonic() + TICK)
            if key.data is None:
                self._wakeup.handle_events(key.fd)
            else:
                self._executors.handle_events(key.data[0], key.data[1], events)
        self._inbox.run_posted()
        self._proceed()
        if self._clock.monotonic() >= min(self._next_tick, self._timeout_at):
            self._tick()

    def _after_other_thread(self) -> float:
        """Continue after work that another thread ran; return the time of the next work."""
        self._next_tick = min(self._next_tick, self._clock.monotonic() + TICK)
        self._proceed()
        return self._next_work()

    def _proceed(self) -> None:
        if self._ready:
            self._dispatch()
        self._recall_at = self._executors.recall()
        self._consumer.send_due_acks()

    def _next_work(self) -> float:
        """Return when there is something to do without an event."""
        times = [self._next_tick, self._recall_at, self._consumer.acks_due]
        if limit := self._timeout():
            self._timeout_at = self._executors.timeout_due(limit)
            times.append(self._timeout_at)
        if self._ready and (wait := self._rate.wait(now := self._clock.monotonic())):
            times.append(now + wait)
        return min(times)

    def _dispatch(self) -> None:
        touched: dict[int, Executor] = {}
        now, pool = self._clock.monotonic(), self._executors.pool
        answered: list[tuple[ActiveCall, CallEnd]] = []
        while self._ready and not self._rate.wait(now):
            item = self._ready[0]
            if outcome := self._answer(item):
                answered.append((item, outcome))
            elif self._committer.may_run(item, pool) and (executor := self._executors.take(item)):
                touched[executor.number] = executor
            else:
                break
            self._ready.popleft()
            self._rate.take()
        if answered:
            self._on_ended(answered)
        for executor in touched.values():
            pool.flush(executor)
        if touched and self._idle.begin():
            self._set_prefetch()

    def _answer(self, item: ActiveCall) -> CallEnd | None:
        """Return the outcome of a call that needs no executor, else None."""
        if self._ended_runs.covers(item.message):
            return cancelled(item, self._clock)
        if item.message.scheduled and (
            outcome := end_if_paused(item, self._assignment, self._clock.now())
        ):
            return outcome
        if item.input.content_type == BOUND and self._executors.pool.serving():
            bind(item, arguments_of(self._tasks, item.route.socket.spec.task))
        if item.checked or item.route.socket.name not in self._builtin.concerns:
            return None
        outcome = self._builtin.answer(item, arguments_of(self._tasks, item.route.socket.spec.task))
        item.checked = outcome is None
        return outcome

    # Assignment

    def _assign(self, assignment: Assignment | None) -> None:
        self._assignment = assignment
        if assignment is None:
            log.info("the deployment was deleted")
            self.shutdown.begin()
            return
        self._triage.assign(assignment)
        self._builtin.assign(assignment.processor.spec, assignment.sockets)
        if (limits := (assignment.processor.spec.rate, assignment.workers)) != self._rate.limits:
            self._rate = TokenBucket(*limits)
            self._give_back()  # there may be more calls than the new rate lets start soon
        gathers = {plug.queue for plug in assignment.inbound if plug.spec.gather}
        self._consumer.consume(self._triage.queues(), gathers)
        self._set_up_executors(assignment)

    def _set_up_executors(self, assignment: Assignment) -> None:
        """Start the executors of an assignment; those that run are replaced only if their setup changed."""
        before, self._setup = self._setup, assignment
        if before is None or needs_new_executors(before, assignment, self._identity):
            self._reporter.executor_generation = assignment.processor.generation
            # Or the error of the former code would count as that of the new.
            self._reporter.blame("")
            self._executors.pool.replace_all()
        self._executors.pool.size = assignment.deployment.cpus
        self._tick()

    def _drop(self, ended: Sequence[str], position: int, is_all: bool) -> None:
        """Cancel these calls, runs and canvases here; other deliveries are dropped on arrival."""
        self._ended_runs.start(ended, position, self._in_flight, is_all=is_all)
        self._end_cancelled()

    def _end_cancelled(self) -> None:
        """End the cancelled calls that are held here; confirm when all of them are released."""
        covers = self._ended_runs.covers
        self._executors.cancel(covers)
        if waiting := [item for item in self._ready if covers(item.message)]:
            self._ready = deque(item for item in self._ready if not covers(item.message))
            self._on_ended([(item, cancelled(item, self._clock)) for item in waiting])
        if position := self._ended_runs.confirmed(self._in_flight):
            self._watcher.confirm(position)
            self._committer.wake()

    def _make_executor(self, number: int, now: float) -> Executor | None:
        assert self._setup is not None  # the pool starts none before the first assignment
        self._code.starting(number, self._setup)
        return make_executor(self._setup, self._identity, number, now)

    def _timeout(self) -> float:
        return self._setup.processor.spec.timeout if self._setup else 0.0

    # Deliveries

    def _receive(self, batch: Sequence[Delivery | Broken], delivered: float) -> None:
        self._idle.restart()
        found = self._triage.sort(batch, self._in_flight, delivered)
        if found.unbound:
            self._consumer.nack(found.unbound)
        if found.duplicates:
            self._consumer.ack(found.duplicates)
        self._in_flight |= found.calls
        self._ready.extend(found.run)
        if found.look:
            self._committer.look(found.look)
        if found.arrive and (arrivals := found.arrivals(self._tasks)):
            self._committer.arrive(arrivals)
        if found.absent or found.refused:
            self._refuse(found)
        if found.ended:
            self._on_ended([(item, cancelled(item, self._clock)) for item in found.ended])

    def _run_step(self, previous: ActiveCall, step: Outgoing) -> bool:
        """Accept the next step of a canvas without the broker, if it can start at once."""
        now = self._clock.monotonic()
        if not self._prefetch or self._ready or self.shutdown.has_begun or self._rate.wait(now):
            return False
        may_follow = eager_steps.may_follow(previous, self._executors, now)
        if item := self._triage.eager(step, self._in_flight) if may_follow else None:
            eager_steps.pass_delivery(previous, item)
            self._idle.restart()
            self._in_flight[key_of(item.message)] = item
            self._ready.append(item)
        return item is not None

    def _refuse(self, found: TriagedBatch) -> None:
        for _ in found.refused:
            self._reporter.count(failed=True)
        self._committer.commit(unrun_commits(found.absent, found.refused, self._clock.now()))

    def _release(self, items: Sequence[ActiveCall]) -> None:
        for item in items:
            if self._in_flight.get(key := key_of(item.message)) is item:
                del self._in_flight[key]
        # Duplicates that arrived since the acknowledgement.
        if late := [tag for item in items if item.tags for tag in item.take_tags()]:
            self._consumer.ack(late)
        if self._ended_runs.unconfirmed:
            self._end_cancelled()
        if self.shutdown.has_begun and not self._in_flight:
            self._tick_now()

    # Callbacks of the executor manager

    def _on_ended(self, ended: Sequence[tuple[ActiveCall, CallEnd]]) -> None:
        for _, outcome in ended:
            self._reporter.count(failed=outcome.failure is not None)
        commits = [commit_of(item, outcome) for item, outcome in ended]
        self._committer.commit(commits, self._executors.linger(commits, self._ready))
        # Calls turned out to be shorter than assumed
        if 2 * self._prefetch < self._executors.window():
            self._set_prefetch()

    def _on_returned(self, items: Sequence[ActiveCall]) -> None:
        self._ready.extendleft(reversed(items))

    def _on_ready(self, head: dict[str, Any]) -> None:
        self._reporter.blame("")
        self._code.ready()
        if (tasks := tasks_of(head, self._setup)) != self._tasks:
            self._tasks = tasks
            self._watcher.show_tasks(tasks)
            self._committer.wake()
        self._tick()

    def _on_broken(self, reason: str) -> None:
        """Accept no calls while the code cannot be loaded; serving executors continue."""
        self._reporter.blame(reason, serves=bool(self._executors.pool.serving()))
        self._tick()

    # Time

    def _tick(self) -> None:
        now = self._clock.monotonic()
        self._next_tick = now + (IDLE_TICK if self._executors.pool.is_idle else TICK)
        self._timeout_at = inf
        if self.shutdown.has_begun:
            self._executors.pool.stop()
        if self.shutdown.is_cut_short:
            self._executors.cut_short()
        self._executors.maintain(self._timeout())
        self._set_prefetch()
        begun, claims = self._long_calls.due(self._executors.running(), now)
        # Events that the committer cannot write yet stay with their call, which holds a limited number.
        telling = [] if self._committer.is_behind else self._executors.running()
        told = [event for item in telling if item.begun for event in item.emitted.give()]
        if begun or claims or told:
            self._committer.begin(begun, claims, told)
        self._report()
        if not self.shutdown.has_begun:
            self._end_if_idle(now)

    def _end_if_idle(self, now: float) -> None:
        # The next worker could run a call at once, so this one must be allowed to do so.
        is_busy = self._in_flight or not self._executors.pool.is_idle or self._rate.wait(now)
        if self._idle.is_over(self._assignment, is_free=not (is_busy or self._reporter.trouble)):
            self._reporter.is_idle = True
            self.shutdown.begin()

    def _set_prefetch(self) -> None:
        mine = self._assignment
        closed = mine is None or mine.processor.closed or is_paused(mine)
        is_ending = self.shutdown.has_begun
        idle = self._handover.check() or closed or is_ending or bool(self._reporter.reason)
        stuck, running = self._executors.is_stuck(), self._executors.running()
        # A claimed call is acknowledged, so the broker does not count it, though its executor is busy.
        held = max(0, self._executors.window() - sum(item.claimed for item in running))
        held = min(held, self._rate.window(len(running), TICK), self._idle.window(mine))
        # While every executor is in a long call, further deliveries would only wait.
        self._prefetch = 0 if idle or stuck else held
        self._is_crowded = stuck and (self._is_crowded or any(map(is_gathered, self._ready)))
        self._consumer.window(self._prefetch, 0 if idle or self._is_crowded else MAX_GATHERED)
        if idle or stuck:
            self._give_back()

    def _give_back(self) -> None:
        """Return calls that have not started, so that other workers may run them."""
        if self._ready:
            items, self._ready = list(self._ready), deque()
            self._committer.give_up(items)
            self._consumer.nack([tag for item in items for tag in item.take_tags()])
            self._release(items)

    def _report(self) -> None:
        now, pool = self._clock.monotonic(), self._executors.pool
        is_draining = self.shutdown.has_begun
        self._reporter.write(snapshot(pool, self._assignment, now, is_draining=is_draining))

    def _set_error(self, source: str, why: str) -> None:
        if self._reporter.trouble_of(source, why):
            self._report()

    def _set_broker_state(self, up: bool, why: str) -> None:
        self._set_error("broker", "" if up else why or "the broker is unavailable")
        if up:
            self._set_prefetch()
        else:  # the broker redelivers everything, perhaps to other workers
            self._give_back()
            self._committer.lease(call for e in self._executors.pool for call in e.calls)

    def _close(self) -> None:
        self._set_prefetch()
        self._executors.close()
        self._committer.stop(COMMIT_SECONDS)
        self._consumer.close()
        self._reporter.end(self._clock.monotonic())
        self._wakeup.close()
