"""The list of waiting messages, which replaces queues, and the processing of each message.

Delays are simulated: time is a number here, and a delayed message is sorted after those due now.
"""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import count
from math import inf

from agentd.local.processor_runner import ProcessorRunner
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.canvas_steps import bind, reject, settle
from agentd.worker.call.joins import arrival, complete
from agentd.worker.call.routing import running, skip
from flowctl.broker.base import Delivery
from flowctl.errors import Malformed
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.local_run import Ending, LocalRunOrder
from flowctl.model.networks.naming import dead_queue
from flowctl.services.control import Control
from flowctl.text.formatting import plural

BATCH = 64
"""Maximum calls in one commit."""


class LocalQueue:
    """Processes messages one after the other until none is left."""

    def __init__(
        self, control: Control, runners: Iterable[ProcessorRunner], order: LocalRunOrder
    ) -> None:
        self._control = control
        self._runners = {queue: runner for runner in runners for queue in runner.triage.queues()}
        self._dead = {
            dead_queue(socket.queue)
            for runner in self._runners.values()
            for socket in runner.assignment.sockets
        }
        self._waiting: deque[Outgoing] = deque(order.begin)
        self._later: list[tuple[float, int, Outgoing]] = []
        self._numbers = count(1)
        self._now = 0.0
        self._buried = self._calls = 0
        self._order = order
        self._end = control.clock.monotonic() + order.seconds if order.seconds else inf
        for runner in self._runners.values():
            runner.end = self._end
        self._late = f"stopped after {order.seconds:g} s, the time limit"

    def run(self) -> None:
        """Run everything that waits, and everything that follows from it, within the limits."""
        most = 1 if self._order.capture else BATCH
        while (self._waiting or self._later) and not self._limit():
            batch: list[Finished] = []
            while self._waiting and len(batch) < most:
                batch += self._deliver(self._waiting.popleft())
            self._commit(batch)
            if not self._waiting and self._later:
                self._now, _, outgoing = heapq.heappop(self._later)
                self._waiting.append(outgoing)

    def ending(self) -> Ending:
        """Return the result of the run."""
        stopped = self._limit() if self._waiting or self._later else ""
        is_late = stopped == self._late
        return Ending(dead=self._buried, waited=self._now, stopped=stopped, is_late=is_late)

    def _limit(self) -> str:
        """Return which limit of the run was reached, or an empty text."""
        if 0 < self._order.calls <= self._calls:
            return f"stopped after {plural(self._calls, 'call')}, the limit of a run"
        if self._control.clock.monotonic() >= self._end:
            return self._late
        return ""

    def _deliver(self, outgoing: Outgoing) -> Iterator[Finished]:
        runner = self._runners.get(outgoing.queue)
        if runner is None:
            self._buried += outgoing.queue in self._dead
            return
        tag = (0, next(self._numbers))
        delivery = Delivery(
            tag=tag, queue=outgoing.queue, message=outgoing.message, redelivered=False, deliveries=0
        )
        found = runner.triage.sort([delivery], {})
        at = self._control.clock.now()
        yield from (skip(item.route, item.message, at) for item in found.absent)
        yield from (reject(item.route, item.message, why, at) for item, why in found.refused)
        for item in found.arrive:
            yield from self._arrive(runner, item)
        for item in (*found.look, *found.run):
            yield self._run(runner, item)

    def _arrive(self, runner: ProcessorRunner, item: ActiveCall) -> Iterator[Finished]:
        try:
            came = arrival(item, runner.arguments(item))
        except Malformed as error:
            failure = Failure(type="malformed", message=str(error))
            yield reject(item.route, item.message, failure, self._control.clock.now())
            return
        slots = self._control.store.traffic.joins.arrive([came])[came.call.id]
        if slots is not None:
            complete(item, slots)
            yield self._run(runner, item)

    def _run(self, runner: ProcessorRunner, item: ActiveCall) -> Finished:
        bind(item, runner.arguments(item))
        self._calls += 1
        if self._order.capture:  # the function may end this process
            now = self._control.clock.now()
            call = running(item.route, item.message, received_at=item.received_at, started_at=now)
            self._control.store.traffic.recorder.begin([call])
        outcome = runner.run(item)
        outcome.gathers = item.gathers
        jitter = random.random()  # jitter, not a secret
        finished = settle(item.route, item.message, outcome, item.received_at, jitter)
        finished.given = item.given()
        return finished

    def _commit(self, batch: list[Finished]) -> None:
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
