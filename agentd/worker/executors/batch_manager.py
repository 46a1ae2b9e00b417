"""Starts batches, halves those that fail, and reports the outcomes of their calls.

For a socket whose function takes lists, an open batch collects calls (`members`) until the batch is
full or due. An executor then gets the batch as one call. If that call fails, both halves of the
batch run again separately, and so on, until the faulty call has failed alone.

The calls of a batch count as running from its first start until they end, also while their half
waits for an executor. So they are recorded and claimed as other long calls are, and never returned
to their queue.
"""

import dataclasses
import logging
import selectors
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.routing import CallEnd
from agentd.worker.commit.commits import Commit
from agentd.worker.executors.batch_outcomes import divide, unfinished
from agentd.worker.executors.executor import EndedCall, Executor, ExecutorCallbacks, MakeOutcome
from agentd.worker.executors.executor_manager import ExecutorManager
from agentd.worker.executors.outcomes import from_cancellation
from agentd.worker.intake.batching import OpenBatch, batch_of
from agentd.worker.intake.pace import COMMIT_BATCH
from flowctl.base.clock import Clock
from flowctl.model.calls.messages import Message
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.limits import Batch

log = logging.getLogger(__name__)

OVERDUE = 5.0
"""Seconds for which a due batch waits behind long calls, before other workers get its calls."""
MAX_HELD = 4096
"""Deliveries of one socket, unless the running batches and two more need more."""
_MAX_PREFETCH = 0xFFFF
_ALONE = Batch(size=1)


class BatchManager(ExecutorManager):
    """The manager of a worker: its executors may get the calls of a socket in batches."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        make: Callable[[int], Executor | None],
        callbacks: ExecutorCallbacks,
        clock: Clock,
    ) -> None:
        self._worker = callbacks
        self.callbacks = dataclasses.replace(
            callbacks, ended=self._on_ended, returned=self._on_returned
        )
        """For its executors."""
        super().__init__(selector, make, self.callbacks, clock)
        self._sockets: Sequence[Socket] = ()
        self._functions: set[str] = set()
        self._open: dict[str, OpenBatch] = {}
        """By socket."""
        self._started: dict[int, ActiveCall] = {}
        """The batches that executors have, by the identity of their messages."""
        self._halves: deque[list[ActiveCall]] = deque()
        self._expired: list[ActiveCall] = []
        """Calls for the admission to refuse.

        `take` must not return them: it would change the line that is being read.
        """
        self.ending: dict[int, MakeOutcome] = {}
        """Outcomes of cancelled calls that keep their places until their batch ends, by `id`."""
        self._has_taken = False
        self._has_refused = False
        """Whether a call without a batch waits for an executor; it may have a higher priority."""

    def set_batches(
        self, sockets: Sequence[Socket] | None = None, tasks: list[dict[str, Any]] | None = None
    ) -> None:
        """Set the sockets, or the tasks of a READY frame, which include those that take lists.

        The two differ while the code of a new version is fetched; then the loaded code decides.
        """
        if sockets is not None:
            self._sockets = sockets
        if tasks is not None:
            self._functions = {task["name"] for task in tasks if task.get("is_batch")}
        chosen = [socket for socket in self._sockets if socket.spec.task in self._functions]
        rules = {socket.name: socket.spec.batch or _ALONE for socket in chosen}
        if rules != {socket: batch.rule for socket, batch in self._open.items()}:
            calls = self.withdraw_batches()
            self._open = {socket: OpenBatch(rule) for socket, rule in rules.items()}
            self._worker.returned(calls)

    @property
    def has_batches(self) -> bool:
        """Whether calls of batches have started and not ended, and may need further executors."""
        return bool(self._started or self._halves)

    def take(self, call: ActiveCall) -> bool:
        """Add a call to its batch, or give it to an executor after the batches that are due."""
        if not self._open:
            return ExecutorManager.take(self, call)  # `super` takes as long as three calls
        if (batch := self._open.get(call.route.socket.name)) is None:
            self._has_refused = not (self._start_due(call.route.rank) and super().take(call))
            return not self._has_refused

        # Calls that have waited are due at once, but must not start before those behind them join.
        if batch.is_full():
            self._start_due(call.route.rank)
        self._has_taken = True
        self._has_refused = False
        return batch.add(call)

    def flush(self) -> bool:
        """Send the calls and batches that can start; return whether any call was taken."""
        if self._open or self._halves:
            self._start_due()
        if expired := self._expired:
            self._expired = []
            self._worker.returned(expired)
        has_taken = self._has_taken
        self._has_taken = False
        return super().flush() or has_taken

    def supervise(self) -> float:
        """Also start the batches whose time is over."""
        if not (self._open or self._halves):
            return super().supervise()
        now = self._clock.monotonic()
        self.flush()
        waiting = (batch.due for batch in self._open.values() if batch.calls and batch.due > now)
        return min([super().supervise(), *waiting])

    def recorded_calls(self) -> list[ActiveCall]:
        """Return the calls that count as running, with those of batches instead of the batches."""
        running = self.running_calls()
        return self._with_members(running) if self.has_batches else running

    def calls(self) -> list[ActiveCall]:
        """Return the calls that run or are queued in executors, with members instead of batches."""
        return self._with_members(super().calls())

    def batch_size(self, socket: str) -> int:
        """Return how many calls of a socket share a slot; 1 if it has no batches."""
        batch = self._open.get(socket)
        return (batch.fitted or batch.rule.size) if batch else 1

    def batch_prefetch(self, socket: str, prefetch: int) -> tuple[int | None, int]:
        """Return how many calls of a socket make `prefetch` batches, and how many are in batches.

        One more batch is held, so that the next is full although the last is not acknowledged. The
        first number is None for a socket without batches.
        """
        if not (prefetch and (batch := self._open.get(socket))):
            return 0 if socket in self._open else None, 0
        started = sum(call.route.socket.name == socket for call in self._with_members(()))
        size = self.batch_size(socket)
        most = max(MAX_HELD, (len(self._started) + 2) * size)
        return min((prefetch + 1) * size, most, _MAX_PREFETCH), started + len(batch.calls)

    def withdraw_batches(self, *, only_overdue: bool = False) -> list[ActiveCall]:
        """Remove and return the calls of batches that have not started."""
        late = self._clock.monotonic() - OVERDUE
        chosen = [batch for batch in self._open.values() if not only_overdue or batch.due < late]
        return [call for batch in chosen for call in batch.withdraw()]

    def linger(self, ended: Sequence[Commit], waiting: Collection[ActiveCall]) -> float:
        """Let the outcomes of a large batch wait for no others."""
        return 0.0 if self._open and len(ended) >= COMMIT_BATCH else super().linger(ended, waiting)

    def cancel(
        self, matches: Callable[[Message], bool], outcome: MakeOutcome = from_cancellation
    ) -> None:
        """End the matching calls of batches at once, or with their batch if others wait for that.

        A batch is interrupted when all of its calls are cancelled.
        """
        self._worker.returned(self.withdraw_batches())
        for batch in self._started.values():
            for call in unfinished(batch):
                if call.ends_with_function and matches(call.message):
                    self.ending.setdefault(id(call), outcome)
        others = (call for call in self._with_members(()) if id(call) not in self.ending)
        ended = [call for call in others if matches(call.message)]
        for call in ended:
            call.move(CallState.ENDED)
        halves = ([call for call in half if not matches(call.message)] for half in self._halves)
        self._halves = deque(filter(None, halves))

        def is_cancelled(message: Message) -> bool:
            if batch := self._started.get(id(message)):
                return all(id(call) in self.ending for call in unfinished(batch))
            return matches(message)

        super().cancel(is_cancelled, outcome)
        if ended:
            self._worker.ended([(call, outcome(call, self._clock)) for call in ended])

    def _with_members(self, calls: Iterable[ActiveCall]) -> list[ActiveCall]:
        """Return those of the calls that are no batches, and the members of all started batches."""
        single = [call for call in calls if not call.members]
        groups = [*map(unfinished, self._started.values()), *self._halves]
        return single + [member for group in groups for member in group]

    def _start_due(self, rank: int = 2) -> bool:
        """Start halves, and due batches of at least this priority; return whether none is left."""
        while self._halves:
            if not self._start(self._halves[0]):
                return False
            self._halves.popleft()

        now = self._clock.monotonic()
        while due := [
            batch
            for batch in self._open.values()
            if batch.calls and batch.due <= now and batch.calls[0].route.rank <= rank
        ]:
            if not self.has_room():
                return False

            batch = min(due, key=lambda batch: (batch.calls[0].route.rank, batch.due))
            if expired := batch.withdraw_expired(self._clock.now()):
                self._expired += expired
                continue

            if not self._start(members := batch.take()):
                batch.extend(members)
                return False

            started_at = self._clock.now()
            for member in members:
                member.start(now, started_at)

        return True

    def _start(self, members: list[ActiveCall]) -> bool:
        """Give these calls to an executor as one batch; return whether one had room."""
        # Never behind another call: a batch could not be returned to its queue from there.
        if not (self.has_room() and super().take(batch := batch_of(members))):
            return False
        for member in members:
            member.version = batch.version
        self._started[id(batch.message)] = batch
        return True

    def _on_ended(self, ended: Sequence[EndedCall]) -> None:
        if self._started:
            # First, so that the executor does not wait while the outcomes are processed.
            if not (self._has_refused or any(outcome.failure for _, outcome in ended)):
                self.flush()
            ended = [end for call, outcome in ended for end in self._ends_of(call, outcome)]
        if ended:
            self._worker.ended(ended)

    def _ends_of(self, call: ActiveCall, outcome: CallEnd) -> list[EndedCall]:
        """Return the calls that end with this outcome; the halves of a failed batch must wait."""
        if not self._started.pop(id(call.message), None):
            return [(call, outcome)]
        cancelled = self._end_cancelled(call)
        ends, halves = divide(call, outcome, self._clock)
        if halves and outcome.failure:
            count = len(call.members)
            socket = call.route.socket.name
            log.info("halving a batch of %d calls of %s: %s", count, socket, outcome.failure.type)
        self._halves.extendleft(reversed(halves))
        return cancelled + ends

    def _end_cancelled(self, batch: ActiveCall) -> list[EndedCall]:
        """End the calls that were cancelled while an executor had this batch."""
        calls = [call for call in batch.members if id(call) in self.ending]
        for call in calls:
            call.move(CallState.ENDED)
        return [(call, self.ending.pop(id(call))(call, self._clock)) for call in calls]

    def _on_returned(self, calls: Sequence[ActiveCall]) -> None:
        batches = [call for call in calls if self._started.pop(id(call.message), None)]
        if ended := [end for batch in batches for end in self._end_cancelled(batch)]:
            self._worker.ended(ended)
        self._halves.extendleft(filter(None, map(unfinished, reversed(batches))))
        self._worker.returned([call for call in calls if not call.members])
