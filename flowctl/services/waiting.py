"""Waits for a condition, with a description of the current state."""

import math
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context

from msgspec import Struct

from flowctl.base.clock import Clock, until_deadline, within
from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.base.system.progress_lines import ProgressLines
from flowctl.errors import FlowError, Refused, TimedOut

LONGER = "increase --timeout"
PAUSES = Backoff(0.005, 0.1, factor=1.5)
_REMEDY_TIMEOUT = 2.0
GRACE = 5.0
"""Seconds that an obstacle must last.

Daemons may be starting, and may not have seen a change yet.
"""


class ConditionState(Struct, frozen=True):
    """The result of one check of a condition."""

    done: bool
    sentence: str
    """The current state."""
    remedy: str = LONGER
    """The remedy for a timeout, or for the obstacle."""
    grace: float = math.inf
    """If it is finite, an obstacle prevents the condition.

    Waiting then ends after so many seconds without a change.
    """
    find_remedy: Callable[[], str] | None = None
    """Looks for a better remedy, which is too slow for each check."""

    def best_remedy(self) -> str:
        """Return the remedy for a wait that ends in this state, also after its deadline."""

        def find() -> str:
            with suppress(FlowError), within(_REMEDY_TIMEOUT):
                return self.find_remedy() if self.find_remedy else ""
            return ""

        return Context().run(find) or self.remedy

    @property
    def is_blocked(self) -> bool:
        """Whether an obstacle prevents the condition."""
        return self.grace < math.inf


def until(
    probe: Callable[[], ConditionState],
    clock: Clock,
    *,
    timeout: float = 0.0,
    on_change: Callable[[str], None] = lambda _sentence: None,
    longest: float = PAUSES.cap,
) -> str:
    """Call `probe` until its condition is true, with growing pauses; return its last sentence.

    `on_change` is called with new sentences, at the rate of `ProgressLines`. A timeout of 0 waits
    for ever, or until the deadline of `clock.within`.

    Raises:
        TimedOut: the time is up; the message contains the last sentence.
        Refused: an obstacle prevents the condition.
    """
    began = clock.monotonic()
    sentence = ""
    blocked_at = math.inf
    lines = ProgressLines(on_change, clock.monotonic)

    for _ in poll(PAUSES._replace(cap=longest)):
        state = probe()
        now = clock.monotonic()
        if state.done:
            return state.sentence

        if state.sentence != sentence:
            sentence = state.sentence
            blocked_at = math.inf
        lines.show(sentence)

        blocked_at = min(blocked_at, now) if state.is_blocked else math.inf
        if now - blocked_at >= state.grace:
            raise Refused(sentence, remedy=state.best_remedy())

        if (timeout and now - began >= timeout) or not until_deadline():
            spent = timeout or round(now - began, 1)
            raise TimedOut(f"after {spent:g} s: {sentence}", remedy=state.best_remedy())

    raise AssertionError
