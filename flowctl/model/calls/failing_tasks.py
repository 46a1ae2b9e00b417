"""The definition of a failing task, for `top`, the graph, `status`, alerts, metrics and canaries.

An attempt fails if it ends with an error, whether or not a retry or a handler follows. A call fails
if its last attempt does, and no composition catches that. A run with a failed call counts for the
task of that call. An exception that the task declares as expected counts for none of them.
"""

from datetime import timedelta

from msgspec import Struct

from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus

PERIOD = timedelta(minutes=1)
"""The time for which an attempt or a call is recent."""
_SEVERAL = 5
"""Retried or caught attempts that count although no call waits for a retry any more."""
_REPEATED = 1.5
"""The mean attempts of calls that wait for a retry, from which retries do not seem to help."""
_NOT_BY_THE_TASK = ("interrupted:", "expired:")


def is_judged(attempt: Attempt) -> bool:
    """Return whether an attempt has an outcome that its task is responsible for."""
    has_outcome = attempt.status in (CallStatus.FINISHED, CallStatus.FAILED, CallStatus.RETRYING)
    return has_outcome and not attempt.error.startswith(_NOT_BY_THE_TASK)


def has_failed(attempt: Attempt) -> bool:
    """Return whether an attempt has failed; a poll and an expected exception have not."""
    is_intended = attempt.is_poll or attempt.is_expected
    return attempt.status != CallStatus.FINISHED and not is_intended and is_judged(attempt)


class TaskFailures(Struct, frozen=True, kw_only=True):
    """What has failed at a task in the last `PERIOD`, and what waits for a retry now."""

    calls: int = 0
    """Failed calls, without those that a user has retried."""
    runs: int = 0
    """The runs of these calls."""
    last: Call | None = None
    """The newest of these calls, or else of those that wait for a retry."""
    attempts: int = 0
    """Failed attempts."""
    retried_or_caught: int = 0
    """Those of them that did not make their call fail."""
    successes: int | None = 0
    """The other attempts; None if the task does not record them."""
    retrying: int = 0
    """Calls that wait for a retry after a failed attempt, however long ago that was."""
    retried: int = 0
    """The attempts that these calls have used."""
    later_successes: int = 0
    """Without recent successes: the successful calls since `last` has failed, up to `retrying`."""

    @property
    def has_failing_attempts(self) -> bool:
        """Whether most attempts fail, although retries or handlers keep their calls from failing.

        >>> TaskFailures(retrying=20, retried=40).has_failing_attempts
        True
        >>> TaskFailures(attempts=9, retrying=2, successes=900).has_failing_attempts
        False
        >>> TaskFailures(attempts=900, successes=None, retrying=40, retried=43).has_failing_attempts
        False
        """
        if self.successes is None:  # without a share, only repeated failures show something
            return self.retrying > 0 and self.retried >= _REPEATED * self.retrying
        if self.retrying and not self.successes:
            return self.retrying > self.later_successes
        is_lasting = self.retrying > 0 or self.retried_or_caught >= _SEVERAL
        return is_lasting and self.attempts > self.successes

    def is_failing(self, dead_letters: int) -> bool:
        """Return whether a task with so many dead letters is failing."""
        return bool(dead_letters or self.calls or self.has_failing_attempts)


NO_FAILURES = TaskFailures()
