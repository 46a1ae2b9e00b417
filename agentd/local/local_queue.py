"""The workers of a local run: they take turns in one thread, and the clock skips idle time.

A local run has no daemons. `LocalQueue` takes the part of all workers, with their admission rules
and the same database: it delivers a message, runs its call to the end, commits the outcome, and
publishes the outputs. When nothing is due, it moves the clock to the next due time instead of
waiting, so a retry in an hour runs at once.
"""

from collections.abc import Iterable, Sequence
from itertools import starmap
from math import inf

from agentd.local.debugger_clock import debugger_clock
from agentd.local.debugger_quit import DebuggerQuit, prompts
from agentd.local.delivery_order import DeliveryOrder
from agentd.local.local_control import LocalControl
from agentd.local.local_rates import LocalRates
from agentd.local.local_scheduler import LocalScheduler
from agentd.local.memory_broker import Queued
from agentd.local.processor_runner import ProcessorRunner
from agentd.local.recorded_contexts import RecordedContexts
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import complete
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.tags import arriving_tags
from agentd.worker.commit.approvals import store_approvals
from agentd.worker.commit.commits import Commit, commit_of, delay_commits, unrun_commits
from agentd.worker.commit.duplicates import Duplicates
from agentd.worker.commit.recording import record, record_keyed_tags, record_tags
from agentd.worker.commit.streams import commit_values, end_stream, stream_commits
from agentd.worker.commit.tag_checks import answer_tag_checks
from agentd.worker.executors.batch_outcomes import divide
from agentd.worker.intake.admission import Admission, Decisions
from agentd.worker.intake.batching import OpenBatch, batch_of
from agentd.worker.intake.cancellations import Cancellations
from agentd.worker.intake.partition_demand import held_lengths, taken_calls
from agentd.worker.intake.triage import Key, key_of, local_delivery
from flowctl.base.text.formatting import plural
from flowctl.model.addresses import QueueName, is_dead, socket_of
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.placement import Assignment
from flowctl.model.local_run import Ending, LocalRunRequest
from flowctl.model.networks.flow import SocketSpec, Track

BATCH = 64
"""Maximum calls in one commit."""
_MIN_SKIP = 1e-6
"""Seconds that a wait for a rate takes at least, so that rounding cannot stop its time."""
_WORKER = "local"


class LocalQueue:
    """Processes messages in turn until none is left; the `Executors` of its admissions."""

    def __init__(
        self,
        local: LocalControl,
        runners: Iterable[ProcessorRunner],
        run_request: LocalRunRequest,
        delivery: DeliveryOrder | None = None,
    ) -> None:
        self._control, self._broker, self._clock = local
        self._run_request = run_request
        self._delivery = delivery or DeliveryOrder()
        self.scheduler = LocalScheduler(local)
        self._duplicates = Duplicates(self._control, _WORKER)

        self._runners: dict[QueueName, ProcessorRunner] = {}
        self._consumers: dict[QueueName, str] = {}
        """The ID of the processor of each queue."""
        self._admissions: dict[str, Admission] = {}
        self._partitioned: dict[QueueName, SocketSpec] = {}
        """The sockets that hold calls for their partitions, and are not paused."""
        self._held_due_in = inf
        self._held_lengths: dict[QueueName, int] = {}

        self._active: dict[Key, ActiveCall] = {}
        """The calls between their delivery and their commit."""
        self._ended: list[Commit] = []
        self._batches: dict[str, OpenBatch] = {}
        """By the queue of their socket; they start when full, or when no other message is due."""

        self._cancellations = Cancellations()
        self._cancellation = 0
        """The position of the last cancellation that was read."""
        self._rates = LocalRates()
        self.sent: list[Outgoing] | None = None
        """If it is a list, it gets each message that a call sends."""
        self.is_paused = False
        """Whether only the scheduler works."""
        self._calls = 0

        self.serve(runners)
        self._broker.publish_when_room(run_request.begin)

    def serve(self, runners: Iterable[ProcessorRunner]) -> None:
        """Add processors; the time limit begins."""
        seconds = self._run_request.seconds
        self._end = debugger_clock.monotonic() + seconds if seconds else inf
        self.scheduler.declare_queues()

        for runner in runners:
            runner.end = self._end
            runner.recorded = RecordedContexts(self._run_request)
            runner.publish = self._publish_committed

            admission = Admission(self, self._clock, is_local=True)
            admission.assign(runner.assignment)
            self._held_lengths |= held_lengths(runner.assignment)
            admission.tasks = runner.tasks
            admission.cancellations = self._cancellations
            self._rates.add(admission, runner.assignment)
            self._consume(runner, admission)

    def reassign(self, runner: ProcessorRunner, assignment: Assignment) -> None:
        """Give a processor that is served an assignment with further plugs."""
        served = [self._admissions[queue] for queue in runner.triage.routes]
        runner.assignment = assignment
        runner.triage.assign(assignment)
        for admission in served[:1]:
            admission.assign(assignment)
            self._held_lengths |= held_lengths(assignment)
            self._consume(runner, admission)

    def _consume(self, runner: ProcessorRunner, admission: Admission) -> None:
        for queue, route in runner.triage.routes.items():
            self._runners[queue] = runner
            if route.socket.spec.has_partitions and not route.socket.paused:
                self._partitioned[route.socket.queue] = route.socket.spec
            self._consumers[queue] = route.processor.id
            self._admissions[queue] = admission
            self._broker.default_ranks[queue] = route.rank

    @property
    def next_due(self) -> float:
        """The skipped seconds at which something is next due after `run`, or infinity.

        Schedules do not count.
        """
        if self._has_messages():
            return self._clock.skipped
        return self._clock.skipped + min(
            self.scheduler.due_in, self._held_due_in, self._rate_due_in()
        )

    def _rate_due_in(self) -> float:
        """Return the seconds until a `rate` lets a queued or waiting call start."""
        if self.is_paused or not self._rates.admissions:
            return inf
        waits = [self._rate_wait(queue) for queue in self._broker.first_messages(self._runners)]
        waits += [admission.next_start(self._clock.skipped) for admission in self._rates.admissions]
        return min(filter(None, waits), default=inf) + _MIN_SKIP

    def _rate_wait(self, queue: QueueName) -> float:
        """Return the seconds for which a `rate` keeps the calls of a queue from starting."""
        if self._batch_lead(queue):
            return 0.0
        socket = self._runners[queue].triage.routes[queue].socket
        return self._admissions[queue].socket_wait(socket.name, self._clock.skipped)

    def _batch_lead(self, queue: QueueName) -> float:
        """Return how many seconds before its start by the `rate` a call joins an open batch.

        A local batch does not wait, so it takes at once the calls that its `wait` would bring.
        """
        socket = self._runners[queue].triage.routes[queue].socket
        if not ((batch := self._batches.get(socket.queue)) and batch.calls):
            return 0.0
        wait = self._admissions[queue].socket_wait(socket.name, self._clock.skipped)
        return wait + _MIN_SKIP if 0 < wait <= batch.rule.wait else 0.0

    def _waits_for_rate(self, queue: QueueName) -> bool:
        """Return whether the messages stay in a queue; those that are only stored do not."""
        route = self._runners[queue].triage.routes[queue]
        is_stored = route.socket.spec.has_partitions or (
            route.inbound and route.inbound.spec.gather
        )
        return not is_stored and self._rate_wait(queue) > 0

    def run(self, until: float = inf) -> None:
        """Run all that is due until the clock has skipped so many seconds, within the limits.

        Schedules fire only if there is such an end.
        """
        while not self._reached_limit():
            self._read_cancellations()
            if self._work():
                continue

            self.scheduler.run()
            schedules = self.scheduler.fire_schedules() if until < inf else inf
            # The scheduler may have ended a composition that kept a place.
            if self._has_messages() or (not self.is_paused and self._take_held()):
                continue

            next_due = self.next_due
            due = min(next_due, self._clock.skipped + schedules)
            if due == inf or due > until:
                break
            if due > self._clock.skipped:
                self._clock.skip(due - self._clock.skipped)
                if self._clock.skipped < next_due:  # the other steps would find nothing yet
                    self.scheduler.fire_schedules()

        if self._clock.skipped < until < inf:
            self._clock.skip(until - self._clock.skipped)
            self.run(self._clock.skipped)

    def ending(self) -> Ending:
        """Return the result of the run."""
        self.scheduler.run()
        # The time limit may have interrupted the last call.
        is_cut = self.next_due < inf or debugger_clock.monotonic() >= self._end
        stopped = self._reached_limit() if is_cut else ""
        parked = self._control.store.traffic.parked
        return Ending(
            dead=sum(parked.counts(filter(is_dead, parked.queues())).values()),
            waited=self._clock.skipped,
            stopped=stopped,
            is_late=stopped == _time_limit_text(self._run_request),
        )

    def _reached_limit(self) -> str:
        """Return which limit of the run was reached, or an empty text."""
        if 0 < self._run_request.calls <= self._calls:
            return f"stopped after {plural(self._calls, 'call')}, the limit of a run"
        if debugger_clock.monotonic() >= self._end:
            return _time_limit_text(self._run_request)
        return ""

    def _read_cancellations(self) -> None:
        cancels = self._control.store.traffic.cancels
        self._cancellation, ids = cancels.cancelled_after(self._cancellation)
        self._cancellations.take(ids)

    def _has_messages(self) -> bool:
        return not self.is_paused and bool(self._first_messages())

    def _first_messages(self) -> dict[QueueName, Queued]:
        """Return the next message of each queue that a worker would consume now."""
        first = self._broker.first_messages(self._runners)
        if lengths := {name: most for name, most in self._held_lengths.items() if name in first}:
            for queue in self._control.store.traffic.partitions.full_queues(lengths):
                del first[queue]
        if self._rates.admissions:
            return {queue: first[queue] for queue in first if not self._waits_for_rate(queue)}
        return first

    def _work(self) -> bool:
        """Deliver some messages and record some outcomes; return False if there was no work."""
        if self.is_paused:
            self._held_due_in = inf
            if self._ended:
                self._commit(self._ended)
            return False

        # With `capture`, a function may end this process, so outcomes are recorded at once.
        most = 1 if self._run_request.capture else BATCH
        has_worked = self._start_rate_limited()
        is_interrupted = False
        while len(self._ended) < most and not is_interrupted and self._deliver():
            has_worked = True
            is_interrupted = self._delivery.is_interrupted()

        # Without a queued message, all calls that are due are held, so they can take turns.
        if is_interrupted or not (has_worked or self._ended):
            has_worked |= self._take_held()
        if is_interrupted or not self._has_messages():
            self._run_open_batches()

        if not self._ended:
            return has_worked
        self._commit(self._delivery.recorded_first(self._ended))
        return True

    def _start_rate_limited(self) -> bool:
        """Admit the calls that have waited for a `rate`; return whether one has started."""
        before = self._calls
        for admission in self._rates.admissions:
            self._admit_in(admission, [], self._clock.skipped)
        return self._calls > before

    def _run_open_batches(self) -> None:
        for batch in self._batches.values():
            while batch.calls:
                self._run_batch(batch.take())

    def _deliver(self) -> bool:
        """Admit the next message; return False if there is none."""
        if not (first := self._first_messages()):
            return False
        queue = self._delivery.next_queue(first, self._consumers)
        outgoing = Outgoing(queue=queue, message=self._broker.take(queue))
        triaged = self._runners[queue].triage.sort([local_delivery(outgoing)], self._active)
        self._admit(queue, list(triaged.calls.values()))
        return True

    def _take_held(self) -> bool:
        """Admit the next held call or batch of each socket; return False if none is due."""
        partitions = self._control.store.traffic.partitions
        sockets = self._partitioned
        if not sockets:
            return False

        outlook = partitions.outlook(sockets)
        due_in = inf if outlook.due_in is None else outlook.due_in
        if not outlook.ready and due_in > 0:
            self._held_due_in = due_in if outlook.used else inf
            return False

        waits = {name: self._rate_wait(name) for name in sockets}
        rooms = [([name], self._room_of(name)) for name in sockets if not waits[name]]
        taken = partitions.take(sockets, _WORKER, rooms).calls
        if not taken and any(waits.values()):
            self._held_due_in = min(filter(None, (due_in, *waits.values()))) + _MIN_SKIP
            return False

        self._held_due_in = 0.0
        for held in taken:
            calls, _ = taken_calls(self._runners[held.queue].triage, [held], inf)
            self._admit(held.queue, calls)
        return True

    def _room_of(self, socket: QueueName) -> int:
        """Return how many held calls of a socket start together."""
        if not (batch := self._partitioned[socket].batch):
            return 1
        admission = self._admissions[socket]
        buckets = admission.rate, admission.socket_rates.get(socket_of(socket))
        rates = [bucket.per_second for bucket in buckets if bucket and bucket.per_second]
        return min([batch.size, *(1 + int(rate * batch.wait) for rate in rates)])

    def _admit(self, queue: QueueName, calls: list[ActiveCall]) -> None:
        self._active |= {key_of(call.message): call for call in calls}
        lead = self._batch_lead(queue) if self._rates.admissions else 0.0
        self._admit_in(self._admissions[queue], calls, self._clock.skipped + lead)

    def _admit_in(self, admission: Admission, calls: list[ActiveCall], now: float) -> None:
        """Admit calls until only those are left that wait for a `rate`."""
        while calls or admission.reading.entries or admission.can_start(now):
            calls = self._carry_out(admission.admit(calls, now))

    def _carry_out(self, decisions: Decisions) -> list[ActiveCall]:
        """Do what a worker's committer does; return the calls that continue their admission."""
        record_tags(self._control, decisions.tags)
        record_keyed_tags(self._control, (call for call, _ in decisions.holds))

        self._ended += unrun_commits(decisions.skipped, decisions.refused, self._clock.now())
        self._ended += starmap(self._commit_of, decisions.ended)
        self._calls += len(decisions.ended)
        self._ended += delay_commits(decisions.early)

        answer_tag_checks(self._control, decisions.tag_checks)
        for call in decisions.reads:
            self._runners[call.route.queue].values.add_fields(call)
        for call in decisions.fetches[:1]:
            self._runners[call.route.queue].values.prepare(call)

        for call, held in decisions.holds:
            self._hold(call, held)

        joined = [call for call, arrival in decisions.arrivals if self._join(call, arrival)]
        doubted = [call for call in joined if call.may_be_duplicate and not call.is_to_be_held]
        joined = [call for call in joined if all(call is not other for other in doubted)]
        return [*self._look_up([*decisions.lookups, *doubted]), *joined, *decisions.starts]

    def _look_up(self, calls: list[ActiveCall]) -> list[ActiveCall]:
        """Return the calls that have not run yet."""
        if not calls:
            return []
        verdict = self._duplicates.judge(calls)
        self._release_unrun(verdict.ended)
        return verdict.run

    def _hold(self, call: ActiveCall, held: HeldCall) -> None:
        if held.reason in UNTIL_DECIDED:
            requests, decided = store_approvals(self._control, [(call, held)])
            self._publish_committed([sent for request in requests for sent in request.outgoing])
            self._ended += decided
            if decided:
                return
        else:
            repeats = [call.message.id] if call.may_be_duplicate else []
            sockets = self._partitioned | {held.socket: call.route.socket.spec}
            paused = sockets.keys() - self._partitioned.keys()
            self._control.store.traffic.partitions.hold(sockets, [held], repeats, paused=paused)
        self._release([call])

    def _join(self, call: ActiveCall, arrival: Arrival) -> bool:
        """Store a value, and return whether its call runs."""
        joins = self._control.store.traffic.joins
        slots = joins.arrive([arrival])[arrival.call.id]
        if slots is None:
            self._release_unrun([call])
            self._publish_committed(joins.continuations([arrival]))
            return False
        complete(call, arrival, slots)
        return True

    def _release_unrun(self, calls: Sequence[ActiveCall]) -> None:
        if places := [call.place for call in calls if call.place]:
            self._control.store.traffic.partitions.end(places)
        self._release(calls)

    def _release(self, calls: Sequence[ActiveCall]) -> None:
        """Forget calls whose messages a worker would now acknowledge, which can be lost."""
        self._duplicates.release(call.message.id for call in calls)
        for call in calls:
            # A held call may have been taken while a copy of its message was active.
            if self._active.get(key := key_of(call.message)) is call:
                del self._active[key]
            is_recognised = call.route.processor.spec.track is Track.ALL and not call.message.again
            if is_recognised and self._delivery.is_repeated():
                self._broker.requeue(Outgoing(queue=call.route.queue, message=call.message))

    def has_loaded(self) -> bool:
        """Return True: all code is loaded before the run."""
        return True

    def has_room(self) -> bool:
        """Return True: no call runs while another is admitted."""
        return True

    def take(self, call: ActiveCall) -> bool:
        """Run a call to its end, or add it to its batch."""
        self._calls += 1
        socket = call.route.socket
        # For `context.tags`: here the function runs before the admission has returned the tags.
        if (call.message.tags or socket.spec.tags) and call.place is None:
            arguments = self._admissions[call.route.queue].arguments(call)
            record_tags(self._control, arriving_tags(call, arguments))
        if socket.spec.batch is None:
            self._ended.append(self._commit_of(call, self._run(call)))
            self._end_after_quit()
            return True
        batch = self._batches.setdefault(socket.queue, OpenBatch(socket.spec.batch))
        batch.add(call)
        while batch.is_full():
            self._run_batch(batch.take())
        return True

    def _run_batch(self, members: list[ActiveCall]) -> None:
        for member in members:
            if member.fetched is not None:  # another call with the same value may have deleted it
                self._runners[member.route.queue].values.prepare(member)
            if not member.started_at:
                member.start(self._clock.monotonic(), self._clock.now())
        batch = batch_of(members)
        ended, halves = divide(batch, self._run(batch), self._clock)
        self._ended += starmap(self._commit_of, ended)
        self._end_after_quit()
        for half in halves:
            self._run_batch(half)

    def _end_after_quit(self) -> None:
        """Start no further call if the user has quit the debugger."""
        if not prompts.has_quit:
            return

        if prompts.is_post_mortem:  # the call had failed by itself
            self._commit(self._ended)
        raise DebuggerQuit

    def _run(self, call: ActiveCall) -> CallEnd:
        if self._run_request.capture:  # the function may end this process
            now = self._clock.now()
            records = [member.running_record(now) for member in call.members or [call]]
            self._control.store.traffic.recorder.begin(records)
        return self._runners[call.route.queue].run(call)

    def _commit_of(self, call: ActiveCall, outcome: CallEnd) -> Commit:
        self._runners[call.route.queue].values.finish(call, outcome)
        return commit_of(call, outcome)

    def _commit(self, commits: list[Commit]) -> None:
        chosen = set(map(id, commits))
        self._ended = [commit for commit in self._ended if id(commit) not in chosen]
        self._record(commits)
        self._release([commit.call for commit in commits])

    def _record(self, commits: list[Commit]) -> None:
        for commit in stream_commits(self._control, commits):
            self._commit_stream(commit)
        committed = record(self._control, commits, [])
        outgoing: list[Outgoing] = []
        for finished in (commit.finished for commit in commits):
            if finished.call.id in committed.won or not finished.record:
                outgoing += finished.outgoing
                outgoing += committed.next_steps.get(finished.call.id, ())
        self._publish_committed(outgoing)

    def _commit_stream(self, commit: Commit) -> None:
        """Pass on the values of a stream, even a failed one; no other call ran before its end."""
        assignment = self._runners[commit.call.route.queue].assignment
        self._publish_committed(commit_values(self._control, assignment, [commit.call]).outgoing)
        end_stream(self._control, assignment, commit)

    def _publish_committed(self, outgoing: Sequence[Outgoing]) -> None:
        """Publish messages of the outbox; the others are timers or dead letters."""
        if self.sent is not None:
            self.sent += outgoing
        if due := [message for message in outgoing if message.is_for_broker]:
            self._control.store.traffic.outbox.mark_sent(due)
            self._broker.publish_when_room(due)


def _time_limit_text(run_request: LocalRunRequest) -> str:
    return f"stopped after {run_request.seconds:g} s, the time limit"
