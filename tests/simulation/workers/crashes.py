"""What docs/reference/guarantees.md allows after a crash: a function runs again only if its outcome was not recorded.

The attempts that may be repeated leave the ledger. So all other laws still find each call that runs twice without reason.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake.triage import Key, key_of
from flowctl.model.networks.flow import Track
from flowctl.services.control import Control
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial

RECOVERY = 85.0
"""Seconds after a restart in which work may wait for a lease of the dead process, and for the scheduler to notice its end."""
TWO_COPIES = "two copies of a message ran"
"""The law for a call that ran twice because a crashed sender's message was published again."""
_LAWS_OF_REPEATS = ("call ran again", "number of attempts", "retry before its backoff")
_UNSEEN = 2.0
"""Seconds after its start within which a call has a record or a lease."""


class _Start(NamedTuple):
    call: ActiveCall
    pid: int
    at: float
    monotonic: float
    is_repaired: bool


class Crashes:
    trial: Trial
    """Set when the flow begins."""

    def __init__(self, control: Control) -> None:
        self.count = 0
        self.starts = 0
        """The number of calls that executors have started."""
        self._control = control
        self._starts: dict[Key, _Start] = {}
        """The last one of each attempt, unless it was lost."""
        self._with_two_copies: set[str] = set()

    def note_outage(self, seconds: float) -> None:
        self.count += 1
        now = self._control.clock.now().timestamp()
        self.trial.outages.append((now, now + seconds + RECOVERY))

    def note_start(self, pid: int, call: ActiveCall) -> None:
        self.starts += 1
        clock = self._control.clock
        trial = self.trial
        start = _Start(call, pid, clock.now().timestamp(), clock.monotonic(), trial.is_repaired)
        earlier = self._starts.get(key_of(call.message))
        self._starts[key_of(call.message)] = start
        socket = trial.layout.node(trial.flow, call.route.socket.name).name
        if not (self.count and earlier and earlier.is_repaired == start.is_repaired):
            return
        if not _is_recorded(call):  # its `track` lets duplicates run after a crash
            trial.ledger.lose(call.message.id, earlier.at)
        elif _are_unaware(earlier, start):
            self._with_two_copies.add(socket)

    def lose_outcomes(self, pid: int, held: Sequence[Key]) -> None:
        """Take those attempts out of the ledger that a dead worker has run and not recorded."""
        started = [key for key in held if key in self._starts and self._starts[key].pid == pid]
        records = self._control.store.traffic.recorder.known_calls([call for call, _ in started])
        for key in started:
            call_id, attempt = key
            has_outcome = call_id in records and records[call_id].covers(attempt)
            if _is_recorded(self._starts[key].call) and not has_outcome:
                self.trial.ledger.lose(call_id, self._starts.pop(key).at)

    def with_causes(self, violations: Sequence[Violation]) -> Iterator[Violation]:
        """Yield violations. Those whose cause was seen get a law that names it, for `known_faults.py`."""
        for law, detail in violations:
            sockets = set(re.findall(r"(?:^|[;,] )(s\d+)\b", detail))
            if law.endswith(_LAWS_OF_REPEATS) and sockets and sockets <= self._with_two_copies:
                yield Violation(TWO_COPIES, f"{law}: {detail}")
            else:
                yield Violation(law, detail)


def _is_recorded(call: ActiveCall) -> bool:
    return call.route.processor.spec.track is Track.ALL


def _are_unaware(first: _Start, second: _Start) -> bool:
    """Return whether one worker had the original message, and another a repeat before the original left a trace."""
    if first.pid == second.pid or first.call.may_be_duplicate == second.call.may_be_duplicate:
        return False
    return first.call.may_be_duplicate or second.call.delivered < first.monotonic + _UNSEEN
