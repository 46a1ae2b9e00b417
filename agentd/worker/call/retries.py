"""Decides whether and when a failed call runs again. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from agentd.worker.call.exceptions import classes_of, is_covered
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.networks.limits import Retry
from flowctl.portable.tasks import attempts
from flowctl.portable.tasks.durations import LONGEST_DELAY
from flowctl.system.backoff import Backoff

CRASH_ATTEMPTS = 3
"""Number of times that a call may crash its executor before it fails."""
_JITTER = 0.25
"""Largest share added to a delay, so that calls that failed together are retried apart."""
_MAX_JITTER = 0.5
"""Most seconds added in this way."""
_FINAL = frozenset({"malformed", "schema", "rejected"})
"""Failures that another attempt would repeat."""
_CRASHES = frozenset({"killed", "memory"})
_RETRY, _FAIL = (f"{attempts.__name__}.{name}" for name in ("Retry", "Fail"))
_LONGEST_WAIT = 86400.0
"""Most seconds that `retry_after` adds for exceptions other than `Retry`: a server may set them."""


def next_attempt(
    rule: Retry,
    message: Message,
    failure: Failure,
    classes: Sequence[str],
    jitter: float,
    retry_after: float = 0.0,
) -> float | None:
    """Return the seconds until the next attempt, or None where there is none."""
    if failure.type == "interrupted":  # by a forced stop, which is no fault of the call
        return 0.0
    if failure.type in _CRASHES and message.attempt < CRASH_ATTEMPTS:
        return 0.0
    is_requested = _RETRY in classes
    most = rule.max or (attempts.DEFAULT_RETRIES if is_requested else 0)
    if message.attempt > most or failure.type in _FINAL or _FAIL in classes:
        return None
    if is_requested:
        if retry_after:
            return min(retry_after, LONGEST_DELAY)
    elif rule.on and not is_covered(failure.type, classes or classes_of(failure.type), rule.on):
        return None
    delay = Backoff(rule.backoff, rule.cap).delay(message.attempt)
    jittered = min(rule.cap, delay + min(_JITTER * delay, _MAX_JITTER) * jitter)
    return max(jittered, min(retry_after, _LONGEST_WAIT))
