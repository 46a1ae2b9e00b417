"""The list of waiting messages, which replaces queues, and the processing of each message.

Delays are simulated: time is a number here, and a delayed message is sorted after those due now.
The time that the admission of a call waits for is skipped, too.
"""

from __future__ import annotations

import heapq
from bisect import insort
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import count, starmap
from math import inf
from typing import NamedTuple

from agentd.local.local_partitions import LocalPartitions
from agentd.local.processor_runner import ProcessorRunner
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import complete
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.approvals import store_approvals
from agentd.worker.commit.batches import Commit, commit_of, delay_commits, unrun_commits
from agentd.worker.commit.recording import record_keyed_tags, record_tags
from agentd.worker.commit.streams import commit_values, end_stream
from agentd.worker.executors.batch_outcomes import divide
from agentd.worker.intake.admission import Admission, Decisions
from agentd.worker.intake.batching import OpenBatch, batch_of
from agentd.worker.intake.cancellations import Cancellations
from agentd.worker.intake.partition_demand import taken_calls
from agentd.worker.intake.triage import Key, key_of, local_delivery
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing, rank_of
from flowctl.model.local_run import Ending, LocalRunOrder
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.naming import dead_queue
from flowctl.services.control import Control
from flowctl.services.queues import unrun_calls
from flowctl.text.formatting import plural

BATCH = 64
"""Maximum calls in one commit."""
_MIN_SKIP = 1e-6
"""Seconds that a wait takes at least, so that rounding cannot stop the simulated time."""


class _Timeout(NamedTuple):
    """The end of the time for which a value may wait in a join, or a call for its approval."""

    socket: Socket
    call: str
    approval: int = 0
    """The attempt that waits for a decision."""


class LocalQueue:
    """Processes messages one after the other until none is left; the `Executors` of its admissions."""

    def __init__(
        self, control: Control, runners: Iterable[ProcessorRunner], order: LocalRunOrder
    ) -> None:
        self._control = control
        self._order = order
        self._runners: dict[str, ProcessorRunner] = {}
        self._admissions: dict[str, Admission] = {}
        self._ended: list[Commit] = []
        self._batches: dict[str, OpenBatch] = {}
        """By the queue of their socket; they start when they are full, or no other message is due."""
        self._partitions = LocalPartitions(control)
        self._dead: set[str] = set()
        self._waiting: deque[Outgoing] = deque()
        self._later: list[tuple[float, int, Outgoing | _Timeout]] = []
        self.cancellations = Cancellations()
        self._expiries: dict[str, float] = {}
        """The simulated time at which each call with `expires` does so."""
        self._keyed: set[Key] = set()
        self._numbers = count(1)
        self.now = self._admission_time = 0.0
        """Simulated seconds."""
        self.sent: list[Outgoing] | None = None
        """If it is a list, it gets each message but retries."""
        self._dead_letters = self._calls = 0
        self._late = f"stopped after {order.seconds:g} s, the time limit"
        self.serve(runners)
        self.add(order.begin)

    def serve(self, runners: Iterable[ProcessorRunner]) -> None:
        """Add processors; the time limit begins."""
        seconds = self._order.seconds
        self._end = self._control.clock.monotonic() + seconds if seconds else inf
        for runner in runners:
            runner.end, queues = self._end, runner.triage.queues()
            runner.publish = self._add_committed
            self._runners |= dict.fromkeys(queues, runner)
            self._admissions |= dict.fromkeys(queues, self._make_admission(runner))
            self._dead |= {dead_queue(socket.queue) for socket in runner.assignment.sockets}

    def add(self, messages: Iterable[Outgoing]) -> None:
        """Add messages, except repeats of a key."""
        for outgoing in messages:
            message = outgoing.message
            if message.keyed and outgoing.queue not in self._dead:
                if key_of(message) in self._keyed:
                    continue
                self._keyed.add(key_of(message))
            if self.sent is not None and message.attempt == 1:
                self.sent.append(outgoing)
            self._note_expiry(message)
            if outgoing.delay > 0:
                self._add_later(outgoing.delay, outgoing)
            elif self._waiting and self._rank(outgoing) < self._rank(self._waiting[-1]):
                insort(self._waiting, outgoing, key=self._rank)
            else:
                self._waiting.append(outgoing)

    def _note_expiry(self, message: Message) -> None:
        if message.expires and message.sent_at:
            lifetime = (message.expires - message.sent_at).total_seconds()
            self._expiries.setdefault(message.id, self.now + lifetime)

    def _rank(self, outgoing: Outgoing) -> int:
        if priority := outgoing.message.priority:
            return rank_of(priority)
        runner = self._runners.get(outgoing.queue)
        return runner.triage.routes[outgoing.queue].rank if runner else rank_of("")

    def _add_later(self, seconds: float, item: Outgoing | _Timeout) -> None:
        heapq.heappush(self._later, (self.now + seconds, next(self._numbers), item))

    def _add_committed(self, outgoing: Sequence[Outgoing]) -> None:
        if outgoing:
            self._control.store.traffic.outbox.mark_sent(outgoing)
            self.add(outgoing)

    @property
    def next_due(self) -> float:
        """The simulated time of the next message; infinity if there is none."""
        delayed = self._later[0][0] if self._later else inf
        return self.now if self._waiting else min(delayed, max(self.now, self._partitions.due))

    def _make_admission(self, runner: ProcessorRunner) -> Admission:
        admission = Admission(self, self._control.clock)
        admission.assign(runner.assignment)
        admission.tasks, admission.cancellations = runner.tasks, self.cancellations
        return admission

    def run(self, until: float = inf) -> None:
        """Run what is due up to a simulated time, and everything that follows from it, within the limits."""
        most = 1 if self._order.capture else BATCH
        while (due := self.next_due) < inf and due <= until and not self._limit():
            if not self._waiting and self._later and self._later[0][0] <= due:
                outgoing = heapq.heappop(self._later)[2]
                if isinstance(outgoing, _Timeout):
                    self._time_out(due, outgoing)
                    continue
                self._waiting.append(outgoing)
            self.now = max(self.now, due)
            if not self._waiting:  # all calls that are due are held, so they can take turns
                self._take_held()
            while self._waiting and len(self._ended) < most:
                self._deliver(self._waiting.popleft())
            for batch in () if self._waiting else self._batches.values():
                while batch.calls:
                    self._run_batch(batch.take())
            self._commit()

    def ending(self) -> Ending:
        """Return the result of the run."""
        stopped = self._limit() if self.next_due < inf else ""
        is_late = stopped == self._late
        return Ending(dead=self._dead_letters, waited=self.now, stopped=stopped, is_late=is_late)

    def _limit(self) -> str:
        """Return which limit of the run was reached, or an empty text."""
        if 0 < self._order.calls <= self._calls:
            return f"stopped after {plural(self._calls, 'call')}, the limit of a run"
        if self._control.clock.monotonic() >= self._end:
            return self._late
        return ""

    def _deliver(self, outgoing: Outgoing) -> None:
        runner = self._runners.get(outgoing.queue)
        if runner is None:
            self._dead_letters += outgoing.queue in self._dead
            return
        calls = list(runner.triage.sort([local_delivery(outgoing)], {}).calls.values())
        for call in calls:
            call.has_expired = self.now >= self._expiries.get(call.message.id, inf)
        self._admit(self._admissions[outgoing.queue], calls)

    def _take_held(self) -> None:
        for held in self._partitions.take(self.now):
            calls, _ = taken_calls(self._runners[held.queue].triage, [held], inf)
            self._admit(self._admissions[held.queue], calls)

    def _admit(self, admission: Admission, calls: list[ActiveCall]) -> None:
        while calls or admission.waiting or admission.held or admission.reading.entries:
            self._admission_time += admission.next_start(self._admission_time) + _MIN_SKIP
            calls = self._carry_out(admission.admit(calls, self._admission_time))

    def _carry_out(self, decisions: Decisions) -> list[ActiveCall]:
        """Do what the committer of a worker does; return the calls that continue their admission."""
        now = self._control.clock.now()
        record_tags(self._control, decisions.tags)
        record_keyed_tags(self._control, (call for call, _ in decisions.holds))
        self._ended += unrun_commits(decisions.skipped, decisions.refused, now)
        self._ended += starmap(self._commit_of, decisions.ended)
        self._calls += len(decisions.ended)
        calls = [*decisions.lookups, *decisions.starts]  # no message is delivered twice here
        self._ended += delay_commits(decisions.early)
        for call in decisions.reads:
            self._runners[call.route.queue].values.add_fields(call)
        for call in decisions.fetches[:1]:
            self._runners[call.route.queue].values.prepare(call)
        for call, held in decisions.holds:
            if held.reason is HoldReason.APPROVAL:
                self._hold_approval(call, held)
            else:
                self._partitions.hold([(call, held)], self.now)
        for call, arrival in decisions.arrivals:
            joins, socket = self._control.store.traffic.joins, call.route.socket
            slots = joins.arrive([arrival])[arrival.call.id]
            if timeout := socket.spec.join.timeout:
                self._add_later(timeout, _Timeout(socket, arrival.call.id))
            if slots is None:
                self._add_committed(joins.continuations([arrival]))
            else:
                complete(call, slots)
                calls.append(call)
        return calls

    def _hold_approval(self, call: ActiveCall, held: HeldCall) -> None:
        requests, decided = store_approvals(self._control, [(call, held)])
        self._ended += decided
        for request in requests:
            self._add_committed(request.outgoing)
            if held.due_at:
                timeout = _Timeout(call.route.socket, call.message.id, call.message.attempt)
                self._add_later((held.due_at - held.since).total_seconds(), timeout)

    def continue_decided(self) -> bool:
        """Queue the calls of approvals that have a new decision; return whether there are any."""
        approvals = self._control.store.traffic.approvals
        return self._put_back(approvals.release(approvals.unreleased()))

    def follow_cancellations(self) -> bool:
        """Read what was cancelled; return whether calls of approvals were queued, which then end."""
        traffic = self._control.store.traffic
        self.cancellations.take(traffic.cancels.cancelled_after(0)[1])
        held = traffic.held.calls(HeldQuery(reason=HoldReason.APPROVAL), limit=1 << 30)
        ids = [call.message.id for call in held if self.cancellations.covers(call.message)]
        return self._put_back(traffic.waits.take_out(ids))

    def _put_back(self, messages: Sequence[Outgoing]) -> bool:
        self._control.store.traffic.outbox.mark_sent(messages)
        self._waiting += messages
        return bool(messages)

    def _time_out(self, due: float, timeout: _Timeout) -> None:
        """End a value or a call that still waits; otherwise no time passes."""
        if timeout.approval:
            traffic = self._control.store.traffic
            held = traffic.held.calls(HeldQuery(ids=[timeout.call]))
            traffic.approvals.expire(
                [timeout.call for call in held if call.message.attempt == timeout.approval]
            )
            if self.continue_decided():
                self.now = max(self.now, due)
            return
        outgoing, answers = unrun_calls.end_values(self._control, timeout.socket, [timeout.call])
        if answers:
            self.now = max(self.now, due)
            self._add_committed(outgoing)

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
        if socket.spec.batch is None:
            self._ended.append(self._commit_of(call, self._run(call)))
            return True
        batch = self._batches.setdefault(socket.queue, OpenBatch(socket.spec.batch))
        batch.add(call)
        while batch.is_full():
            self._run_batch(batch.take())
        return True

    def _run_batch(self, members: list[ActiveCall]) -> None:
        clock = self._control.clock
        for member in members:
            if not member.started_at:
                member.start(clock.monotonic(), clock.now())
        batch = batch_of(members)
        ended, halves = divide(batch, self._run(batch), clock)
        self._ended += starmap(self._commit_of, ended)
        for half in halves:
            self._run_batch(half)

    def _run(self, call: ActiveCall) -> CallEnd:
        if self._order.capture:  # the function may end this process
            now = self._control.clock.now()
            records = [own.running_record(now) for own in call.members or [call]]
            self._control.store.traffic.recorder.begin(records)
        return self._runners[call.route.queue].run(call)

    def _commit_of(self, call: ActiveCall, outcome: CallEnd) -> Commit:
        self._runners[call.route.queue].values.finish(call, outcome)
        return commit_of(call, outcome)

    def _commit(self) -> None:
        for commit in self._ended:
            if commit.item.stream:
                self._commit_stream(commit)
        batch, self._ended = [commit.finished for commit in self._ended], []
        if not batch:
            return
        self._partitions.prepare(batch, self.now)
        committed = self._control.store.traffic.recorder.commit(batch)
        outgoing = [message for finished in batch for message in finished.outgoing]
        outgoing += [step for steps in committed.next_steps.values() for step in steps]
        self._add_committed(outgoing)

    def _commit_stream(self, commit: Commit) -> None:
        """Pass on the values of a stream, also of one that failed; no other call could run before its end."""
        assignment = self._runners[commit.item.route.queue].assignment
        self._add_committed(commit_values(self._control, assignment, [commit.item]).outgoing)
        end_stream(self._control, assignment, commit)
