"""Skips the time in which all threads wait, and decides when a flow is at rest.

Daemons poll, so they never rest, and a flow may wait for a month. So while no work moves, the clock skips ever longer
times, and the polls are late. It stops for the end of a call, a restart, and each time that a rule has declared.
"""

from collections.abc import Callable, Collection
from math import inf

from agentd.worker.commit.duplicates import LATER
from flowctl.model.calls.waits import FOR_A_TURN, Wait
from flowctl.services.control import Control
from flowctl.services.waits import waits
from flowctl.state.db.fields import micros
from tests.simulation.recipes import SIMULATED
from tests.simulation.workers.broker import BrokerFile
from tests.simulation.workers.crashes import RECOVERY
from tests.simulation.workers.due_work import IDLE_LIMIT
from tests.simulation.workers.scheduler import connection_of
from tests.simulation.workers.worker import WorkerProcess

_SHORTEST = 0.03
_LONGEST = 2.0
"""The bounds of the seconds by which polls are late, until `IDLE_LIMIT` is over."""
_LONGEST_WAIT = RECOVERY + 3 * SIMULATED["turn"]
"""Seconds after which work that has not moved has stopped; three workers share the slowest rate."""
_RENEWAL = 10.0
_NEXT_ATTEMPT = 1.0
"""Seconds after which a timer is due again if a full queue has refused it."""


class IdleTime:
    def __init__(
        self, control: Control, broker: BrokerFile, workers: Collection[WorkerProcess]
    ) -> None:
        self.on_waits: Callable[[list[Wait]], None] = lambda _waits: None
        self._control = control
        self._broker = broker
        self._workers = workers
        self._threads = broker.threads
        self._clock = broker.threads.clock
        self._renewed_at = self._clock.seconds
        self._listed: list[Wait] = []
        self._listed_after = -1
        """The number of changes of the database."""
        self._moves_at_attempt = -1
        """The number of moves when the clock last stopped for what may be such a timer."""

    def is_pause(self) -> bool:
        """Return whether no thread continues within a moment."""
        return (
            self._threads.next_due() > self._clock.seconds + _SHORTEST or self._quiet() > _SHORTEST
        )

    def _quiet(self) -> float:
        return self._clock.seconds - self._threads.moved_at

    def skip(self) -> bool:
        """Let time pass; return False if nothing will happen any more."""
        if self._quiet() < IDLE_LIMIT or self._has_just_closed():
            self.skip_briefly()
            return True
        is_refused = self._threads.moves == self._moves_at_attempt and self.due_work()
        due = min(self._next_turn(), self._next_listed_time(_NEXT_ATTEMPT if is_refused else 0.0))
        if due <= self._clock.seconds + _NEXT_ATTEMPT:
            self._moves_at_attempt = self._threads.moves
        if self._quiet() < _LONGEST_WAIT and self.due_work():
            self._skip_to(min(due, self._clock.seconds + self._quiet() / 2))
        elif due < inf:
            self._skip_to(due)
        else:
            return False
        if self._clock.seconds >= due:
            self._threads.moved_at = self._clock.seconds
        return True

    def skip_polls_of_duplicates(self) -> bool:
        """Skip to the end of a long wait if a duplicate polls for a sender; return whether it does.

        The sender of a full queue keeps its lease, so its duplicate returns each second, for hours.
        """
        query = """SELECT 1 FROM timer JOIN call_owner ON call_id = timer.message_id
            JOIN outbox ON owner = call_id"""
        has_debounce = any(wait.reason == "debounce" for wait in self._waits())
        if not (has_debounce and connection_of(self._control).execute(query).fetchone()):
            return False

        due = min(self._next_turn(), self._next_listed_time(LATER))
        is_far = self._clock.seconds + _LONGEST_WAIT < due < inf
        if is_far:
            self._skip_to(due)
        return is_far

    def _has_just_closed(self) -> bool:
        """Return whether a part was closed a moment ago; at a deadline, no work moves until workers confirm that."""
        since = micros(self._clock.now()) - IDLE_LIMIT * 1e6
        query = "SELECT 1 FROM dropped WHERE at > ?"
        return bool(connection_of(self._control).execute(query, (since,)).fetchone())

    def skip_briefly(self) -> None:
        late = self._clock.seconds + min(max(2 * self._quiet(), _SHORTEST), _LONGEST)
        self._skip_to(min(max(late, self._threads.next_due()), self._next_turn()))

    def _skip_to(self, seconds: float) -> None:
        self._clock.seconds = max(self._clock.seconds, seconds)
        if self._clock.seconds - self._renewed_at > _RENEWAL:
            self._renewed_at = self._clock.seconds
            for worker in self._workers:
                worker.renew_leases()

    def _next_turn(self) -> float:
        """Return when a punctual thread continues, or a rate lets a waiting call start."""
        now = micros(self._clock.now())
        query = "SELECT min(due_at) FROM held_call WHERE due_at > ?"
        # A turn that has come during the last steps is taken after the worker's next pause.
        recently = now - _SHORTEST * 1e6
        (due,) = connection_of(self._control).execute(query, (recently,)).fetchone()
        seconds = [worker.seconds_to_turn() for worker in self._workers]
        if due:
            seconds.append((due - now) / 1e6 if due > now else _SHORTEST)
        turn = self._clock.seconds + min(seconds, default=inf)
        return min(turn, self._threads.next_due(only_punctual=True))

    def _next_listed_time(self, after: float) -> float:
        """Return the next end of a delay, a debounce or a timeout, as `flowctl ls waits` shows them, or a deadline."""
        now = self._clock.now()
        left = [(wait.due_at - now).total_seconds() for wait in self._waits() if wait.due_at]
        left.append(self._control.store.traffic.deadlines.seconds_left())
        return self._clock.seconds + min(
            (seconds for seconds in left if seconds > after), default=inf
        )

    def _waits(self) -> list[Wait]:
        if self._listed_after != (changes := connection_of(self._control).total_changes):
            self._listed_after = changes
            self._listed = waits.list_waits(self._control, groups=0)
            self.on_waits(self._listed)
        return self._listed

    def due_work(self) -> dict[str, int]:
        """Return the number of messages in each queue, worker and the outbox, and of the calls that await their turn."""
        found = self._broker.unfinished()
        found |= {worker.identity.worker: len(worker.held_calls()) for worker in self._workers}
        found |= {wait.name: wait.count for wait in self._waits() if wait.reason in FOR_A_TURN}
        # With several workers, the scheduler needs two looks for a timeout.
        query = "SELECT count(*) FROM held_call WHERE reason IN ('event', 'kept') AND due_at <= ?"
        now = micros(self._clock.now())
        (found["timeouts"],) = connection_of(self._control).execute(query, (now,)).fetchone()
        query = "SELECT count(*) FROM outbox"
        (found["outbox"],) = connection_of(self._control).execute(query).fetchone()
        query = "SELECT count(*) FROM call_owner WHERE queue != ''"
        (found["claims"],) = connection_of(self._control).execute(query).fetchone()
        return {place: count for place, count in found.items() if count}
