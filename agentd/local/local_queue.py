"""The list of waiting messages, which replaces queues, and the processing of each message.

Delays are simulated: time is a number here, and a delayed message is sorted after those due now.
The time that the admission of a call waits for is skipped, too.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterable
from itertools import count
from math import inf

from agentd.local.processor_runner import ProcessorRunner
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.joins import complete
from agentd.worker.call.routing import running_record
from agentd.worker.commit.batches import Commit, commit_of, unrun_commits
from agentd.worker.intake.admission import Admission, Decisions
from agentd.worker.intake.triage import local_delivery
from flowctl.model.calls.messages import Outgoing
from flowctl.model.local_run import Ending, LocalRunOrder
from flowctl.model.networks.naming import dead_queue
from flowctl.services.control import Control
from flowctl.text.formatting import plural

BATCH = 64
"""Maximum calls in one commit."""
_MIN_SKIP = 1e-6
"""Seconds that a wait takes at least, so that rounding cannot stop the simulated time."""


class LocalQueue:
    """Processes messages one after the other until none is left; the `Executors` of its admissions."""

    def __init__(
        self, control: Control, runners: Iterable[ProcessorRunner], order: LocalRunOrder
    ) -> None:
        self._control = control
        self._runners = {queue: runner for runner in runners for queue in runner.triage.queues()}
        self._admissions = {
            runner.assignment.processor.name: self._make_admission(runner)
            for runner in self._runners.values()
        }
        self._ended: list[Commit] = []
        self._dead = {
            dead_queue(socket.queue)
            for runner in self._runners.values()
            for socket in runner.assignment.sockets
        }
        self._waiting: deque[Outgoing] = deque(order.begin)
        self._later: list[tuple[float, int, Outgoing]] = []
        self._numbers = count(1)
        self._now = self._admission_time = 0.0
        self._dead_letters = self._calls = 0
        self._order = order
        self._end = control.clock.monotonic() + order.seconds if order.seconds else inf
        for runner in self._runners.values():
            runner.end = self._end
        self._late = f"stopped after {order.seconds:g} s, the time limit"

    def _make_admission(self, runner: ProcessorRunner) -> Admission:
        admission = Admission(self, self._control.clock)
        admission.assign(runner.assignment)
        admission.tasks = runner.tasks
        return admission

    def run(self) -> None:
        """Run everything that waits, and everything that follows from it, within the limits."""
        most = 1 if self._order.capture else BATCH
        while (self._waiting or self._later) and not self._limit():
            while self._waiting and len(self._ended) < most:
                self._deliver(self._waiting.popleft())
            self._commit()
            if not self._waiting and self._later:
                self._now, _, outgoing = heapq.heappop(self._later)
                self._waiting.append(outgoing)

    def ending(self) -> Ending:
        """Return the result of the run."""
        stopped = self._limit() if self._waiting or self._later else ""
        is_late = stopped == self._late
        return Ending(dead=self._dead_letters, waited=self._now, stopped=stopped, is_late=is_late)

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
        admission = self._admissions[runner.assignment.processor.name]
        calls = list(runner.triage.sort([local_delivery(outgoing)], {}).calls.values())
        while calls or admission.waiting or admission.held:
            self._admission_time += admission.next_start(self._admission_time) + _MIN_SKIP
            calls = self._carry_out(admission.admit(calls, self._admission_time))

    def _carry_out(self, decisions: Decisions) -> list[ActiveCall]:
        """Do what the committer of a worker does; return the calls that continue their admission."""
        now = self._control.clock.now()
        self._ended += unrun_commits(decisions.skipped, decisions.refused, now)
        self._ended += (commit_of(call, outcome) for call, outcome in decisions.ended)
        self._calls += len(decisions.ended)
        calls = [*decisions.lookups, *decisions.starts]  # no message is delivered twice here
        for call, arrival in decisions.arrivals:
            slots = self._control.store.traffic.joins.arrive([arrival])[arrival.call.id]
            if slots is not None:
                complete(call, slots)
                calls.append(call)
        return calls

    def has_loaded(self) -> bool:
        """Return True: all code is loaded before the run."""
        return True

    def has_room(self) -> bool:
        """Return True: no call runs while another is admitted."""
        return True

    def take(self, call: ActiveCall) -> bool:
        """Run a call to its end."""
        self._calls += 1
        if self._order.capture:  # the function may end this process
            now = self._control.clock.now()
            record = running_record(
                call.route, call.message, received_at=call.received_at, started_at=now
            )
            self._control.store.traffic.recorder.begin([record])
        outcome = self._runners[call.route.queue].run(call)
        self._ended.append(commit_of(call, outcome))
        return True

    def _commit(self) -> None:
        batch, self._ended = [commit.finished for commit in self._ended], []
        if not batch:
            return
        committed = self._control.store.traffic.recorder.commit(batch)
        outgoing = [message for finished in batch for message in finished.outgoing]
        outgoing += [step for steps in committed.next_steps.values() for step in steps]
        self._control.store.traffic.outbox.mark_sent(outgoing)
        for message in outgoing:
            if message.delay > 0:
                heapq.heappush(
                    self._later, (self._now + message.delay, next(self._numbers), message)
                )
            else:
                self._waiting.append(message)
