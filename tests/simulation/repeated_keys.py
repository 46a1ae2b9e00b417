"""Repeats the sends with a key at drawn steps: while their calls are held, wait for steps or handlers, or have ended.

A repeat must return the first call. The laws of the ledger notice if anything runs again.
"""

from random import Random

from flowctl.errors import Refused
from flowctl.model.states import CallStatus
from tests.simulation.graph import Send
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial

_MOST_REPEATS = 4


class RepeatedKeys:
    def __init__(self, trial: Trial, violations: list[Violation]) -> None:
        self._trial = trial
        self._violations = violations
        self._random = Random(f"repeats/{trial.flow.seed}")
        self._left = _MOST_REPEATS if trial.flow.repeats_keys else 0

    def stop(self) -> None:
        self._left = 0

    def after_step(self) -> bool:
        trial = self._trial
        if not self._left or self._random.random() > (0.03 if trial.flow.cluster else 0.2):
            return False
        sends = [item for item in trial.sends_by_run().items() if self._has_used_key(*item)]
        if not sends:
            return False
        self._left -= 1
        run, send = self._random.choice(sends)
        try:
            if trial.send_once(send) != run:
                self._violations.append(Violation("a used key makes another call", send.target))
        except Refused as error:
            cancelled = {call.id for call in trial.calls_with(CallStatus.CANCELLED)}
            if not (trial.flow.disturbances or run in cancelled):
                self._violations.append(Violation("a used key is refused", str(error)))
        return True

    def _has_used_key(self, run: str, send: Send) -> bool:
        """A call that is cancelled, purged or superseded before its start frees its key."""
        flow = self._trial.flow
        if send.form != "twice":
            return False
        if flow.disturbances or "debounce" in flow.nodes[send.target].keys:
            return any(a.run == run and a.call != run for a in self._trial.ledger.read())
        return True
