"""The worker's main thread: deliveries to admission, calls to executors, outcomes to the committer.

Other threads use its inbox. It waits for nothing but its selector; the committer uses the database.

A call passes `_receive`, `_admit`, an executor, `_commit` and `_release`, in that order.
`_executors` is the same object as `_stable`, or as `_sides` while a canary has executors.
"""

import logging
import selectors
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from math import inf
from typing import Any

from agentd.execution.identity import Identity
from agentd.worker.applications.registry import application_of
from agentd.worker.assignment_watcher import AssignmentWatcher
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.streams import Stream
from agentd.worker.command_mailbox import CommandMailbox
from agentd.worker.commit.commits import CommitterCallbacks, commit_of, delay_commits, unrun_commits
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.long_calls import CallToNote, LongCalls, time_of_notes
from agentd.worker.commit.requests import CallRequest
from agentd.worker.commit.work_queue import Lingering
from agentd.worker.environment_watch import EnvironmentWatch
from agentd.worker.executors import executor_setup
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.commands import Commands
from agentd.worker.executors.executor import EndedCall, Executor, ExecutorCallbacks
from agentd.worker.executors.executor_setup import make_executor, needs_new_executors, tasks_of
from agentd.worker.executors.loaded_files import LoadedCode
from agentd.worker.executors.paused_calls import withdraw_paused
from agentd.worker.executors.previous_version import PreviousVersion
from agentd.worker.executors.sides import Sides
from agentd.worker.idle_timer import IdleTimer, idle_tick
from agentd.worker.inbox import Inbox, Wakeup
from agentd.worker.intake.admission import Admission, Decisions
from agentd.worker.intake.consumer import Consumer, Tag
from agentd.worker.intake.handover import Handover
from agentd.worker.intake.partition_demand import PartitionIntake, taken_calls
from agentd.worker.intake.slow_rates import SlowRate, note_reservation, request_start
from agentd.worker.intake.socket_changes import (
    has_lost_socket,
    new_tasks,
    tasks_with_new_parameters,
)
from agentd.worker.intake.triage import Key, Triage, key_of
from agentd.worker.prefetch_control import PrefetchControl
from agentd.worker.shutdown import Shutdown
from agentd.worker.status_report import StatusReporter, is_paused, snapshot
from agentd.worker.value_transfers import ValueTransfers
from flowctl import __version__
from flowctl.broker.base import Broken, Delivery
from flowctl.errors import Unavailable
from flowctl.model.addresses import NO_QUEUE, QueueName
from flowctl.model.calls.held_calls import TakenCall
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.rate_starts import Reservation
from flowctl.model.cluster.fleet import LONG_CALL, QueueWait
from flowctl.model.cluster.placement import Assignment
from flowctl.services.control import Control

log = logging.getLogger(__name__)

TICK = 0.5
"""Seconds between ticks after any event."""
COMMIT_SECONDS = 30.0
EAGER_MAX_DURATION = 0.05
"""Steps are eager only if calls take fewer seconds on average; else the broker costs little."""
EAGER_MAX_AGE = 1.0
"""Seconds after a delivery at which the next step is published again."""
_UNSTARTED = (CallState.RECEIVED, CallState.WAITING, CallState.SUSPECT, CallState.READY)
_RELEASED = CallState.RELEASED  # saves the slow look-up of an enum member


class Worker:
    """Holds the calls of this worker; only `shutdown` may be used by other threads."""

    def __init__(self, control: Control, identity: Identity) -> None:
        self._clock = control.clock
        self._identity = identity
        self._environment = EnvironmentWatch(identity)
        self._selector = selectors.DefaultSelector()
        self._wakeup = Wakeup(self._selector, identity.wakeup_pipe, self._on_agent_change)
        self._inbox = Inbox(self._wakeup.ring, self._after_other_thread)
        self.shutdown = Shutdown(self._clock, self._tick_now)

        self._reporter = StatusReporter(identity.status)
        if self._wakeup.is_connected:
            self._reporter.set_environment(identity)

        self._in_flight: dict[Key, ActiveCall] = {}
        """All calls that were received and are not released yet."""
        self._assignment: Assignment | None = None
        self._executor_assignment: Assignment | None = None
        """The assignment with which executors start; the first one is known before it applies."""
        self._started: PreviousVersion | None = None
        self._loaded: PreviousVersion | None = None
        """The versions of the last executor that has started, and of the last that has loaded."""

        self._next_tick = 0.0
        self._supervise_at = self._timeout_at = inf
        self._has_timeouts = False

        callbacks = ExecutorCallbacks(
            self._on_ended,
            self._on_returned,
            self._on_ready,
            self._on_broken,
            self._on_yielded,
            self._on_requested,
        )
        self._stable = BatchManager(self._selector, self._make_executor, callbacks, self._clock)
        self._loaded_code = LoadedCode(self._stable.pool, identity.status, self._clock)
        self._triage = Triage(identity, self._clock, control.has_accounts)
        self._admission = Admission(self._stable, self._clock)
        self._sides = Sides(self._stable, self._admission, self._selector, callbacks, self._clock)
        self._executors = self._sides.in_use

        self._connect(control)

    def _connect(self, control: Control) -> None:
        """Create the parts that use the broker, the database or the store of values."""
        self._partitions = PartitionIntake()
        self._long_calls = LongCalls(self._identity.worker, self._clock)

        self._consumer = self._make_consumer(control)
        self._consumer.on_blocking = self._inbox.callback_for(self._unblock)
        self._prefetch = PrefetchControl(
            self._sides,
            self._admission,
            self._triage,
            self._consumer,
            self._partitions,
            self._in_flight.values(),
        )
        self._lingering = Lingering(self._admission, self._consumer, self._in_flight, self._clock)
        self._handover = Handover(control, self._consumer, self._in_flight.values())

        self._watcher = self._make_watcher(control)
        self._watcher.has_leases = self._has_calls
        self._idle_timer = IdleTimer(self._clock, has_agent=lambda: self._watcher.may_end)

        self._commands = Commands()
        self._mailbox = self._watcher.mailbox = CommandMailbox(
            control, self._identity, self._inbox.callback_for(self._deliver_commands)
        )

        self._committer = self._make_committer(control)
        self._committer.crashes = self._identity.crashes
        self._admission.reserve_start = self._reserve_start
        self._value_transfers = ValueTransfers(
            control,
            self._inbox,
            lambda: executor_setup.value_folder(control, self._latest_assignment(), self._identity),
            self._reporter.wait_for_store,
        )

    def _make_consumer(self, control: Control) -> Consumer:
        run = self._inbox.run
        now = self._clock.monotonic
        return Consumer(
            control.broker,
            self._identity.worker,
            self._clock,
            receive=lambda batch: run(partial(self._receive, batch, now())),
            on_state=self._inbox.callback_for(self._set_broker_state),
        )

    def _make_watcher(self, control: Control) -> AssignmentWatcher:
        in_main_thread = self._inbox.callback_for
        return AssignmentWatcher(
            control,
            self._identity,
            assign=in_main_thread(self._assign),
            drop=in_main_thread(self._cancel),
            on_error=in_main_thread(partial(self._set_error, "watcher")),
            release=__version__,
            is_notified=self._wakeup.is_connected,
            prepare=in_main_thread(self._set_up_executors),
        )

    def _make_committer(self, control: Control) -> Committer:
        inbox = self._inbox
        callbacks = CommitterCallbacks(
            run=inbox.callback_for(self._admit),
            run_step=lambda *step: inbox.attempt(partial(self._run_step, *step)),
            run_taken=inbox.callback_for(self._run_taken),
            set_intake=inbox.callback_for(self._set_intake),
            release=lambda calls: inbox.run(partial(self._release, calls)),
            on_counted=inbox.callback_for(self._on_counted),
            post=inbox.post,
            on_error=inbox.callback_for(partial(self._set_error, "committer")),
            on_publish_error=inbox.callback_for(partial(self._set_error, "outputs")),
            on_full_queues=inbox.callback_for(self._on_full_queues),
            resume_stream=lambda stream, portions: inbox.run(
                partial(self._resume, stream, portions)
            ),
            on_long_queues=inbox.callback_for(self._on_long_queues),
            assignment=self._latest_assignment,
            tick=self._watcher.tick,
            tick_interval=lambda: self._watcher.pace,
            is_resting=lambda: self._watcher.agent.is_resting,
        )
        return Committer(control, callbacks, self._identity.worker, self._consumer)

    def _deliver_commands(self, commands: Sequence[Any] = ()) -> None:
        self._commands.deliver(commands, (self._stable.pool, *self._sides.canary_pools))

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
        is_alive = any(p.has_executors() for p in (self._stable.pool, *self._sides.canary_pools))
        has_calls = bool(self._in_flight)
        return self.shutdown.is_complete(has_executors=is_alive, has_deliveries=has_calls)

    def _run_once(self) -> None:
        now = self._clock.monotonic()
        until = self._next_work()
        select = partial(self._selector.select, 0.0 if self._inbox else until - now)
        for key, events in self._inbox.wait(select, until):
            self._next_tick = min(self._next_tick, self._clock.monotonic() + TICK)
            if key.data is None:
                self._wakeup.handle_events(key.fd)
            else:
                self._executors.handle_events(key.data[0], key.data[1], events)
        self._inbox.run_posted()
        self._proceed()

        now = self._clock.monotonic()
        if self._next_tick > now + TICK and not self._stable.pool.is_idle:
            self._next_tick = now + TICK  # a rate starts a call without an event
        if now >= min(self._next_tick, self._timeout_at):
            self._tick()

    def _after_other_thread(self) -> float:
        """Continue after work that another thread ran; return the time of the next work."""
        self._next_tick = min(self._next_tick, self._clock.monotonic() + TICK)
        self._proceed()
        return self._next_work()

    def _proceed(self) -> None:
        admission = self._admission
        if admission.has_work:
            self._admit(())
        self._supervise_at = self._executors.supervise()
        self._consumer.send_due_acks()

        now = self._clock.monotonic()
        if now >= self._prefetch.due:
            self._set_prefetch()
        if now >= self._long_calls.notes_due(len(self._in_flight)):
            self._committer.record_running(self._new_long_calls(now))

    def _next_work(self) -> float:
        """Return when there is something to do without an event."""
        times = [self._next_tick, self._supervise_at, self._consumer.acks_due, self._prefetch.due]
        times.append(self._long_calls.notes_due(len(self._in_flight)))
        if self._admission.backlogs.is_used and self._admission.waiting:
            times.append(self._admission.backlogs.count_due)
        if self._has_timeouts:
            self._timeout_at = self._executors.timeout_due(self._timeout())
            times.append(self._timeout_at)
        if (self._admission.waiting or self._admission.rate_limited or self._admission.canary) and (
            wait := self._admission.next_start(now := self._clock.monotonic())
        ):
            times.append(now + wait)
        if self._admission.trials.waiting:
            times.append(self._admission.trials.next_due())
        return min(times)

    # Assignment

    def _assign(self, assignment: Assignment | None) -> None:
        before = self._assignment
        self._assignment = assignment
        if assignment is None:
            log.info("the deployment was deleted")
            self.shutdown.begin()
            return

        self._consumer.is_recorded = assignment.records_all_calls
        self._triage.assign(assignment)
        # There may be more calls than new limits let start soon, or some for a socket that is no
        # longer the same.
        if self._admission.assign(assignment) or has_lost_socket(before, assignment):
            self._give_back()
        self._admission.backlogs.assign(self._triage.routes)
        self._stable.set_batches(sockets=assignment.sockets)

        if self._built_environment(assignment):
            self._set_up_executors(assignment)
        else:
            # The build of a new checkout may fail, so executors keep the code that runs.
            self._set_up_executors(
                executor_setup.with_built_code(self._executor_assignment, assignment)
            )

        # Mark new tasks first, or `_consume` would fetch calls that no executor can run yet.
        self._triage.unloaded |= new_tasks(self._latest_assignment(), assignment)
        self._consume()

        self._return(withdraw_paused(self._admission, self._executors))

    def _set_intake(self, queues: frozenset[QueueName]) -> None:
        self._partitions.queues = queues
        self._set_prefetch()
        self._consume()

    def _consume(self) -> None:
        self._admission.missing_tasks = self._triage.missing_tasks
        lanes = self._partitions.lanes(self._assignment, self._triage.lanes())
        if self._assignment is None:  # the watcher still waits for the database or the broker
            return
        try:
            self._consumer.consume(self._triage.of_loaded(lanes))
        except Unavailable as error:
            self._triage.lanes_due = self._clock.monotonic() + TICK
            self._reporter.set_outage("consumer", str(error))
            self._report()  # after each attempt, or several in a row would look like a hang
        else:
            self._set_error("consumer", "")

    def _on_full_queues(self, waits: Sequence[QueueWait]) -> None:
        """Give the senders separate lanes, so their unacknowledged calls stop no other socket."""
        self._reporter.wait_for(waits[0].queue if waits else NO_QUEUE)
        if self._triage.set_waiting({socket for wait in waits for socket in wait.sockets}):
            self._consume()
            self._tick()

    def _on_long_queues(self, waits: Sequence[QueueWait]) -> None:
        self._reporter.hold_streams(waits[0].queue if waits else NO_QUEUE)

    def _set_up_executors(self, assignment: Assignment) -> None:
        """Start an assignment's executors; replace running ones only if their setup changed."""
        before = self._executor_assignment
        self._executor_assignment = assignment

        # Executors may report their commands before `_assign`, which waits for the broker.
        self._mailbox.application = application_of(assignment.processor.spec.source)
        timeouts = (socket.spec.timeout for socket in assignment.sockets)
        self._has_timeouts = bool(self._timeout() or assignment.canary) or any(timeouts)

        is_new = before is None or needs_new_executors(before, assignment, self._identity)
        added = new_tasks(before or assignment, assignment)
        generation = assignment.processor.generation
        if self._take_environment(assignment) or is_new:
            self._reporter.executor_generation = generation
            self._stable.pool.replace_all(self._loaded)
            self._triage.unloaded |= added
            self._triage.unloaded |= tasks_with_new_parameters(before or assignment, assignment)

        # While the agent builds the new code, the executors keep their version.
        if not self._identity.has_project(generation):
            self._triage.unloaded |= added
        has_files = self._identity.has_project(generation) or (is_new and before is not None)
        if has_files and self._reporter.executor_generation == generation:
            self._stable.pool.set_version(assignment.processor.network_version)

        self._stable.pool.resize(assignment.processor.spec, assignment.deployment.concurrency)
        self._assign_sides()
        self._tick()

    def _assign_sides(self) -> None:
        previous = self._stable.pool.previous
        serving = previous.generation if previous else self._reporter.executor_generation
        self._sides.assign(self._latest_assignment(), self._identity, serving)

    def _on_agent_change(self, has_changed: bool = True) -> None:
        self._watcher.announce(has_changed=has_changed)
        self._committer.wake()
        if (
            self._executor_assignment
            and 0 <= self._identity.generation != self._executor_assignment.processor.generation
        ):
            self._set_up_executors(self._executor_assignment)
        elif self._assignment and self._built_environment(self._assignment):
            self._assign(self._assignment)

    def _built_environment(self, assignment: Assignment) -> Identity | None:
        """Return the identity with an environment that the agent has newly built for it."""
        present = self._identity
        generation = assignment.processor.generation
        if present.built_generation in (-1, generation):
            return None
        return executor_setup.built_identity(present, generation)

    def _take_environment(self, assignment: Assignment) -> bool:
        """Change to a newly built environment; return whether the executors lack it."""
        old = self._identity
        if not (new := self._built_environment(assignment)):
            return False
        self._identity = new
        self._reporter.set_environment(new)
        is_outdated = (new.python, new.paths, new.image) != (old.python, old.paths, old.image)
        is_outdated |= self._reporter.executor_generation != assignment.processor.generation
        if is_outdated:
            self._environment = EnvironmentWatch(new)
        return is_outdated or bool(self._triage.unloaded)

    def _cancel(self, ended: Sequence[str], position: int, is_all: bool) -> None:
        """Cancel these calls, runs and canvases here; other deliveries are dropped on arrival."""
        self._admission.cancellations.start(ended, position, self._in_flight, is_all=is_all)
        self._end_cancelled()

    def _end_cancelled(self) -> None:
        """End the cancelled calls that are held here; confirm when all of them are released."""
        cancellations = self._admission.cancellations
        self._executors.cancel(cancellations.covers)
        self._carry_out(self._admission.withdraw_cancelled())
        if position := cancellations.position_to_confirm(self._in_flight, self._executors.ending):
            self._watcher.confirm(position)
            self._committer.wake()

    def _make_executor(self, number: int) -> Executor | None:
        setup = self._latest_assignment()
        self._loaded_code.record_start(number, setup)

        shared = self._identity, self._stable.callbacks, self._clock
        make_again = partial(make_executor, executor_setup.without_forks(setup), *shared)
        self._started = PreviousVersion(make_again, self._reporter.executor_generation)
        return make_executor(setup, *shared, number)

    def _latest_assignment(self) -> Assignment:
        assert (
            self._executor_assignment is not None
        )  # no call arrives and no executor starts before the first
        return self._executor_assignment

    def _timeout(self) -> float:
        return (
            self._executor_assignment.processor.spec.timeout if self._executor_assignment else 0.0
        )

    # Calls

    def _receive(self, batch: Sequence[Delivery | Broken], delivered: float) -> None:
        self._idle_timer.restart()
        triaged = self._triage.sort(batch, self._in_flight, delivered)
        if triaged.unbound:
            self._consumer.nack(triaged.unbound)
        if triaged.duplicates:
            self._consumer.ack(triaged.duplicates)
        if triaged.rivals:
            self._committer.judge_rivals(triaged.rivals)
        if (cancellations := self._admission.cancellations).ids:
            self._committer.refuse_late_sends(
                Outgoing(queue=route.socket.queue, message=delivery.message)
                for delivery in batch
                if isinstance(delivery, Delivery) and cancellations.covers(delivery.message)
                if (route := self._triage.routes.get(delivery.queue))
            )
        if triaged.unreadable:
            self._in_flight |= {key_of(call.message): call for call, _ in triaged.unreadable}
            self._commit_unrun((), triaged.unreadable)
        self._in_flight |= triaged.calls
        self._prefetch.note_received(triaged.calls.values())
        self._admit(triaged.calls.values())

    def _run_taken(self, taken: Sequence[TakenCall]) -> None:
        """Receive held calls that the committer has taken from the database."""
        self._idle_timer.restart()
        calls, unbound = taken_calls(self._triage, taken, self._clock.monotonic())
        self._committer.give_back(unbound)
        self._in_flight |= {key_of(call.message): call for call in calls}
        self._admit(calls)

    def _run_step(self, previous: ActiveCall, step: Outgoing) -> bool:
        """Receive a canvas's next step without the broker; False if it is better published.

        Its message stays in the outbox until its outcome is committed, so the scheduler publishes
        it after a crash. It takes over the delivery of the step before it, so that the queues do
        not look empty.
        """
        now = self._clock.monotonic()
        is_short = (
            self._stable.pace.mean < EAGER_MAX_DURATION and now - previous.delivered < EAGER_MAX_AGE
        )
        if not (is_short and self._is_free(now)):
            return False
        if (call := self._triage.eager(step, self._in_flight)) is None:
            return False
        # It would wait for the higher priority, and keep a place of that lane meanwhile.
        if call.route.rank > previous.route.rank:
            return False
        call.tags = previous.take_tags()
        call.delivered = previous.delivered
        self._idle_timer.restart()
        self._in_flight[key_of(call.message)] = call
        self._admit((call,))
        return True

    def _is_free(self, now: float) -> bool:
        """Return whether this worker accepts calls, and nothing would delay the next one."""
        is_consuming = self._prefetch.is_open and not self.shutdown.has_begun
        admission = self._admission
        is_delayed = admission.waiting or admission.delay(now) or admission.slow_rates.of_processor
        return is_consuming and not is_delayed and self._stable.has_room()

    def _admit(self, calls: Collection[ActiveCall]) -> None:
        """Pass calls through the admission, which is the only way to an executor."""
        decisions = self._admission.admit(calls, self._clock.monotonic())
        self._committer.tags += decisions.tags
        has_started = self._executors.flush()
        self._carry_out(decisions)
        if self._admission.backlogs.is_used:
            self._committer.count_ready(self._admission.backlogs.to_count(self._admission.now))
        if decisions.fetches:
            self._value_transfers.fetch(decisions.fetches)
        if has_started:
            self._idle_timer.begin()
        if has_started or calls:
            self._prefetch.note_change()
        if self._admission.slow_rates.changes_prefetch:
            self._prefetch.due = 0.0

    def _reserve_start(self, rates: Sequence[SlowRate]) -> None:
        on_answer = self._inbox.callback_for(partial(self._on_reserved, rates))
        self._committer.reserve_start(request_start(rates), on_answer)

    def _on_reserved(self, rates: Sequence[SlowRate], reservation: Reservation) -> None:
        note_reservation(rates, reservation, self._clock.monotonic())

    def _on_counted(self, filled: Sequence[QueueName]) -> None:
        # Lower priorities do not wait for calls that cannot end.
        moving = set(filled) - self._triage.stopped_queues()
        self._admission.backlogs.report(moving, self._clock.monotonic())

    def _carry_out(self, decisions: Decisions) -> None:
        self._pass_to_committer(decisions)
        if decisions.reads:
            self._value_transfers.read_fields(decisions.reads)
        if decisions.stale:
            self._return(decisions.stale)
        if decisions.skipped or decisions.refused:
            self._commit_unrun(decisions.skipped, decisions.refused)
        if decisions.ended:
            self._on_ended(decisions.ended)

    def _pass_to_committer(self, decisions: Decisions) -> None:
        if decisions.lookups:
            self._committer.look_up(decisions.lookups)
        if decisions.arrivals:
            self._committer.store_arrivals(decisions.arrivals)
        if decisions.holds:
            self._prefetch.note_held(held for _, held in decisions.holds)
            self._committer.hold(decisions.holds, self._lingering.seconds_of_holds(decisions.holds))
        if decisions.cleared:
            self._committer.clear_starts(decisions.cleared)
        if decisions.starts:
            self._committer.count_starts(decisions.starts)
        if decisions.tag_checks:
            self._committer.check_tags(decisions.tag_checks)
        if decisions.early:
            self._committer.commit(delay_commits(decisions.early))

    def _commit_unrun(
        self, skipped: Sequence[ActiveCall], refused: Sequence[tuple[ActiveCall, Failure]]
    ) -> None:
        self._reporter.count(len(refused), failed=len(refused))
        self._committer.commit(unrun_commits(skipped, refused, self._clock.now()))

    def _release(self, calls: Sequence[ActiveCall]) -> None:
        for call in calls:
            if call.state is not _RELEASED:  # the committer repeats its steps after an outage
                call.move(_RELEASED)
            if self._in_flight.get(key := key_of(call.message)) is call:
                del self._in_flight[key]
        if self._value_transfers.users:
            self._value_transfers.release(calls)
        self._answer_duplicates(calls)
        if self._admission.cancellations.unconfirmed:
            self._end_cancelled()
        if self.shutdown.has_begun and not self._in_flight:
            self._tick_now()

    def _answer_duplicates(self, released: Sequence[ActiveCall]) -> None:
        """Acknowledge the duplicates that came after the acknowledgement; return deferred ones."""
        if late := [tag for call in released if call.tags for tag in call.take_tags()]:
            self._consumer.ack(late)
        for call in released:
            if call.deferred_tags:
                self._consumer.nack(call.deferred_tags)
                call.deferred_tags = ()

    # Callbacks of the executor manager

    def _on_ended(self, ended: Sequence[EndedCall]) -> None:
        self._environment.review(ended, self._clock.monotonic())
        if self._environment.is_deleted:
            self._set_prefetch()
        self._value_transfers.pass_on(ended, self._commit)

    def _commit(self, ended: Sequence[EndedCall]) -> None:
        failures = [outcome for _, outcome in ended if outcome.failure]
        self._reporter.count(len(ended), failed=len(failures))
        self._prefetch.note_ended(ended)
        commits = [commit_of(call, outcome) for call, outcome in ended]
        waiting = self._admission.waiting
        linger = self._executors.linger(commits, waiting) if self._prefetch.may_linger else 0.0

        long = self._new_long_calls(self._clock.monotonic())
        self._committer.commit(commits, self._lingering.seconds(commits, linger), long)

    def _on_yielded(self, call: ActiveCall) -> None:
        self._value_transfers.pass_on_yielded(call, partial(self._committer.stream, call))

    def _resume(self, stream: Stream, portions: int) -> None:
        if stream.has_diverged:  # its commit replaces the cancellation
            messages = [call.message for call in self._in_flight.values() if call.stream is stream]
            self._executors.cancel(messages.__contains__)
        stream.resume(portions, self._clock.monotonic())

    def _on_requested(self, request: CallRequest) -> None:
        request = request._replace(answer=self._inbox.callback_for(request.answer))
        self._value_transfers.pass_on_request(request, self._committer.request)

    def _on_returned(self, calls: Sequence[ActiveCall]) -> None:
        self._admission.put_back(calls)

    def _on_ready(self, head: dict[str, Any]) -> None:
        self._loaded = self._started
        self._loaded_code.ready()
        if self._sides.canary_pools:  # a promoted canary has served until now
            self._assign_sides()

        if (names := tuple(map(str, head.get("commands", ())))) != self._mailbox.names:
            self._mailbox.names = names
            self._committer.wake()
        self._deliver_commands()

        self._partitions.has_loaded = True
        if self._executor_assignment and self._identity.has_project(
            self._executor_assignment.processor.generation
        ):
            self._triage.unloaded = new_tasks(
                self._executor_assignment, self._assignment or self._executor_assignment
            )
        self._consume()

        self._stable.set_batches(tasks=head.get("tasks") or [])
        if (tasks := tasks_of(head, self._executor_assignment)) != self._admission.tasks:
            self._admission.tasks = tasks
            self._watcher.show_tasks(tasks)
            self._committer.wake()

        self._tick()

    def _on_broken(self, _reason: str) -> None:
        self._tick()

    def _follow_start_error(self) -> None:
        """Accept no calls while the code cannot be loaded, unless executors still serve."""
        pool = self._stable.pool
        serves = bool(pool.start_error and pool.serving_executors())
        self._reporter.set_start_error(pool.start_error, serves=serves)

    # Time

    def _tick(self) -> None:
        now = self._clock.monotonic()
        # Waits for full queues are reported soon, because they may be cyclic.
        is_idle = self._stable.pool.is_idle and not self._triage.stopped_queues()
        self._next_tick = now + (idle_tick(self._executor_assignment) if is_idle else TICK)
        self._timeout_at = inf

        if now < self._triage.lanes_due:
            self._next_tick = min(self._next_tick, self._triage.lanes_due)
        elif self._partitions.is_connected:  # a new lane needs the broker
            self._triage.lanes_due = inf
            self._consume()

        if self._environment.is_overdue(now):
            self.shutdown.begin()
        if self.shutdown.has_begun and not self._stable.has_batches:
            self._sides.stop()
            self._committer.queue_watch.is_off = True
        if self.shutdown.is_cut_short:
            self._sides.cut_short()

        self._sides.maintain(self._timeout())
        self._follow_start_error()
        self._executors = self._sides.in_use
        if self._triage.canary_tasks != self._sides.canary_tasks:
            self._triage.canary_tasks = self._sides.canary_tasks
            self._consume()

        self._set_prefetch()
        self._record_running(now)
        self._value_transfers.tick(now, self._in_flight.values())
        self._report()

        if not self.shutdown.has_begun:
            self._end_if_idle(now)

    def _record_running(self, now: float) -> None:
        begun = self._new_long_calls(now)
        running = self._executors.recorded_calls()
        claims = self._long_calls.claims(running, now)
        # Events that the committer cannot write yet stay with their call, which holds a limited
        # number.
        shown = (
            []
            if self._committer.has_unwritten_events
            else [call for call in running if call.is_recorded]
        )
        emitted = [event for call in shown for event in call.emitted.give()]
        if begun or claims or emitted:
            self._committer.record_running(begun, claims, emitted)

    def _new_long_calls(self, now: float) -> list[CallToNote]:
        now = time_of_notes(now, len(self._in_flight))
        if now < self._long_calls.notes_from:
            return []

        has_peers = self._assignment is not None and self._assignment.workers > 1
        shared = self._in_flight.values() if has_peers else ()
        return self._long_calls.notes(self._executors.recorded_calls(), now, shared)

    def _has_calls(self) -> bool:
        return bool(self._in_flight) or self._committer.has_held_calls

    def _end_if_idle(self, now: float) -> None:
        # The next worker could run a call at once, so this one must be allowed to do so.
        is_busy = self._has_calls() or not self._stable.pool.is_idle
        is_busy = is_busy or self._admission.is_limited(now)
        if self._idle_timer.is_over(
            self._assignment, is_free=not (is_busy or self._reporter.outage)
        ):
            self._reporter.is_idle = True
            self.shutdown.begin()

    def _set_prefetch(self) -> None:
        assignment = self._assignment
        is_closed = assignment is None or assignment.processor.closed or is_paused(assignment)
        is_unable = self.shutdown.has_begun or bool(self._reporter.reason)
        is_unable = is_unable or self._environment.is_deleted
        accepts = not (self._handover.check() or is_closed or is_unable)

        most = self._idle_timer.max_prefetch(assignment)
        if self._prefetch.apply(assignment, self._committer.demand, accepts=accepts, most=most):
            self._give_back(keeps_batches=accepts)

    def _unblock(self, tags: Sequence[Tag]) -> None:
        """Settle deliveries that keep others from their queue: return calls, or claim them."""
        blocking = set(tags)
        calls = [call for call in self._in_flight.values() if not blocking.isdisjoint(call.tags)]
        begun, claims = self._long_calls.claim_now(calls)
        if claims:
            self._committer.record_running(begun, claims)

        # The outputs of a call may wait for room in one of the queues that its delivery holds up.
        delivered = ((call.route.queue, tag) for call in calls for tag in call.tags.copy())
        if left := {tag for queue, tag in delivered if self._consumer.has_left(queue, tag)}:
            self._committer.ack_senders(left)

        sockets = {call.route.socket.name for call in calls if call.state in _UNSTARTED}
        if not sockets.isdisjoint(self._admission.batch_tasks):
            self._give_back()
        elif sockets:
            admission = self._admission
            self._return(admission.withdraw_of(sockets) + admission.withdraw_arriving(sockets))
        self._set_prefetch()

    def _give_back(self, *, keeps_batches: bool = False) -> None:
        """Return calls that have not started, so that other workers may run them."""
        batched = self._executors.withdraw_batches(only_overdue=keeps_batches)
        self._prefetch.note_returned(batched)
        waiting = self._admission.withdraw(keeps_canary=keeps_batches)
        if calls := batched + waiting + self._admission.withdraw_arriving():
            self._return(calls)

    def _return(self, calls: Sequence[ActiveCall]) -> None:
        self._committer.give_up(calls)
        self._release(calls)

    def _report(self) -> None:
        now = self._clock.monotonic()
        pool = self._stable.pool
        is_draining = self.shutdown.has_begun
        canaries = self._sides.canary_pools
        view = snapshot(pool, self._assignment, now, is_draining=is_draining, canaries=canaries)
        waits = self._long_waits()
        self._committer.check_waits(waits)
        usage = self._stable.callbacks.usages.report(now)
        self._reporter.write(replace(view, queue_waits=waits, task_usage=usage), self._sides.report)

    def _long_waits(self) -> tuple[QueueWait, ...]:
        before = self._clock.now() - timedelta(seconds=LONG_CALL)
        waits = (*self._committer.full_queues(), *self._committer.queue_watch.waits)
        return tuple(wait for wait in waits if wait.since < before)

    def _set_error(self, source: str, why: str) -> None:
        if why:
            for call in self._in_flight.values():
                call.has_met_outage = True
        if self._reporter.set_outage(source, why):
            self._next_tick = 0.0  # it decides whether to consume, and may be seconds away
            self._report()

    def _set_broker_state(self, up: bool, why: str) -> None:
        self._set_error("broker", "" if up else why or "the broker is unavailable")
        self._partitions.is_connected = up
        self._set_prefetch()
        if not up:  # the broker redelivers everything, perhaps to other workers
            self._give_back()
            self._committer.lease(self._executors.calls())
            self._prefetch.note_disconnection(self._executors.calls())

    def _close(self) -> None:
        self._set_prefetch()
        self._executors.close()
        self._value_transfers.close()
        self._committer.stop(COMMIT_SECONDS)
        self._consumer.close()
        self._reporter.end(self._clock.monotonic())
        self._wakeup.close()
