"""What docs/reference/guarantees.md allows after a crash: a function runs again only if its outcome was not recorded.

The attempts that may be repeated leave the ledger. So all other laws still find each call that runs twice without reason.

An outage of one server excuses no recorded call. But a worker that loses the message of a call, and cannot write its lease
either, looks dead to its peers.

With `at_most_once`, an attempt starts once before the retry of all failures, and once after it. One whose outcome was lost fails.
"""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.duplicates import LATER, RENEWED_WITHIN
from agentd.worker.intake.triage import Key, key_of
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Track
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial

RECOVERY = 85.0
"""Seconds after a restart in which work may wait for a lease of the dead process, and for the scheduler to notice its end."""
RESUMPTION = 5.0
"""Seconds after the return of a server within which each daemon has tried again."""


class _Start(NamedTuple):
    call: ActiveCall
    pid: int
    at: float
    is_repaired: bool


class Crashes:
    trial: Trial
    """Set when the flow begins."""

    def __init__(self, control: Control) -> None:
        self.count = 0
        self.outages = 0
        """Those of servers."""
        self.starts = 0
        """The number of calls that executors have started."""
        self.violations: list[Violation] = []
        self._control = control
        self._single_starts: set[tuple[Key, bool]] = set()
        self._lost_single_starts: set[CallId] = set()
        self._starts: dict[Key, _Start] = {}
        """The last one of each attempt, unless it was lost."""
        self._disconnected_at: dict[Key, float] = {}
        """When the worker of each start without an outcome has lost its connection to the broker."""
        self._database_resumes_at = 0.0
        self._broker_lost_at = self._broker_back_at = -inf

    def note_outage(self, seconds: float) -> None:
        self.count += 1
        now = self._control.clock.now().timestamp()
        self.trial.outages.append((now, now + seconds + RECOVERY))

    def note_database_outage(self, seconds: float) -> None:
        now, self._database_resumes_at = self._note_server_outage(seconds)
        if self.count:  # the leases of a dead worker get as much time as those of living ones
            self.trial.outages.append((now, self._database_resumes_at + RENEWED_WITHIN + LATER))
        self._note_apparent_deaths()

    def note_broker_outage(self, seconds: float) -> None:
        self._broker_lost_at, _ = self._note_server_outage(seconds)
        self._broker_back_at = self._broker_lost_at + seconds
        self._note_lost_messages(self._without_outcome(list(self._starts)))

    def _note_lost_messages(self, keys: Sequence[Key]) -> None:
        for key in keys:
            self._disconnected_at.setdefault(key, self._broker_lost_at)
            if not _is_recorded(self._starts[key].call):
                self.trial.unacknowledged.add(key[0])
        self._note_apparent_deaths()

    def _note_apparent_deaths(self) -> None:
        keys = filter(self._has_looked_dead, self._disconnected_at)
        self.trial.looked_dead |= {call_id for call_id, _attempt in keys}

    def _note_server_outage(self, seconds: float) -> tuple[float, float]:
        self.outages += 1
        now = self._control.clock.now().timestamp()
        self.trial.outages.append((now, now + seconds + RESUMPTION))
        return self.trial.outages[-1]

    def _has_looked_dead(self, key: Key) -> bool:
        return self._disconnected_at.get(key, inf) < self._database_resumes_at

    def _without_outcome(self, keys: Sequence[Key]) -> list[Key]:
        records = self._control.store.traffic.recorder.known_calls([call for call, _ in keys])
        return [key for key in keys if not (key[0] in records and records[key[0]].covers(key[1]))]

    def note_start(self, pid: int, call: ActiveCall) -> None:
        self.starts += 1
        clock = self._control.clock
        trial = self.trial
        start = _Start(call, pid, clock.now().timestamp(), trial.is_repaired)
        earlier = self._starts.get(key_of(call.message)) or self._lost_claim(pid, call)
        self._starts[key_of(call.message)] = start
        if call.received_at.timestamp() < self._broker_back_at:  # over the former connection
            self._note_lost_messages([key_of(call.message)])
        if call.route.socket.spec.at_most_once:
            self._note_single_start(call)
        if not ((self.count or self.outages) and earlier):
            return
        # Without a record, its `track` lets duplicates run after a crash or an outage.
        is_elsewhere = earlier.pid != pid and self._has_looked_dead(key_of(call.message))
        if _is_recorded(call) and not is_elsewhere:
            return
        if earlier.is_repaired == start.is_repaired or self._is_restored_copy(call):
            trial.ledger.lose(call.message.id, earlier.at)

    def _lost_claim(self, pid: int, call: ActiveCall) -> _Start | None:
        """Return the start of a call without a record whose claim has returned as the next attempt."""
        start = self._starts.get((call.message.id, call.message.attempt - 1))
        if start is None or start.pid == pid or _is_recorded(call):
            return None

        is_reissued = start.call.was_claimed and call.message.polls > start.call.message.polls
        return start if is_reissued else None

    def _note_single_start(self, call: ActiveCall) -> None:
        start = key_of(call.message), self.trial.is_repaired
        if start in self._single_starts:
            self.violations.append(Violation("call started twice", call.route.socket.name))
        self._single_starts.add(start)

    def check_interruptions(self) -> None:
        """At rest, a lost start is a failure that says so, unless its composition has dropped it; only a crash causes one."""
        interrupted = {call.id for call in self.trial.interrupted_calls()}
        if interrupted and not self.count:
            self.violations.append(Violation("interrupted without a crash", min(interrupted)))
        unreported = self._lost_single_starts - interrupted
        records = self._control.store.traffic.calls.find(sorted(unreported))
        unreported -= {call.id for call in records if call.status is CallStatus.CANCELLED}
        if unreported:
            self.violations.append(Violation("lost start is no failure", min(unreported)))
        self._lost_single_starts.clear()

    def _is_restored_copy(self, call: ActiveCall) -> bool:
        """Return whether a start after the repair is no retry: the undo of a purge may return a duplicate."""
        attempts = self.trial.ledger.read()
        has_succeeded = any(a.succeeded and a.call == call.message.id for a in attempts)
        return has_succeeded and call.message.again and bool(self.trial.flow.disturbances)

    def lose_outcomes(self, pid: int, held: Sequence[Key]) -> None:
        """Take those attempts out of the ledger that a dead worker has run and not recorded."""
        started = [key for key in held if key in self._starts and self._starts[key].pid == pid]
        # An attempt that a user has retried has the key of its earlier start.
        started = [k for k in started if self._starts[k].is_repaired == self.trial.is_repaired]
        unfinished = self._without_outcome(started)
        now = self._control.clock.now().timestamp()
        for key in unfinished:
            call_id, _attempt = key
            if _is_recorded(self._starts[key].call):
                if self._starts[key].call.starts_once:
                    self._lost_single_starts.add(call_id)
                self.trial.ledger.lose(call_id, self._starts.pop(key).at, killed_at=now)
            else:
                self.trial.unacknowledged.add(call_id)


def _is_recorded(call: ActiveCall) -> bool:
    return call.route.processor.spec.track is Track.ALL or call.starts_once
