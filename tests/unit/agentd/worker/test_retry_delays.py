"""Whether a failed call runs again, and the delay before that."""

import pytest

import flowctl
from agentd.runtime.failures import failure_of
from agentd.worker.call.retries import next_attempt
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.limits import Retry
from tests.support.flows import message


@pytest.mark.parametrize(
    ("attempt", "cap", "jitter", "delay"),
    [(4, 300, 0.0, 8.0), (4, 300, 1.0, 8.5), (1, 300, 0.5, 1.125), (4, 8.25, 1.0, 8.25)],
)
def test_jitter_adds_up_to_a_quarter_or_half_a_second_and_never_exceeds_the_cap(
    attempt: int, cap: float, jitter: float, delay: float
) -> None:
    rule = Retry(max=9, backoff=1.0, cap=cap)
    failure = Failure(type="ValueError", message="boom")
    assert next_attempt(rule, message(attempt=attempt), failure, (), jitter) == delay


@pytest.mark.parametrize(
    ("error", "rule", "attempt", "delay"),
    [
        (flowctl.Retry(after="3d"), Retry(max=2, on=("OSError",)), 2, 3 * 86400),
        (flowctl.Retry(after=0.5), Retry(max=9), 9, 0.5),
        (flowctl.Retry(after=1), Retry(max=2), 3, None),
        (flowctl.Retry(), Retry(), 3, 4),
        (flowctl.Retry(after=1), Retry(), 20, 1),
        (flowctl.Retry(after=1), Retry(), 21, None),
        (type("Declined", (flowctl.Fail,), {})(), Retry(max=9, on=("Declined",)), 1, None),
        (type("Busy", (OSError,), {"retry_after": 1e9})(), Retry(max=1), 1, 86400),
        (type("Busy", (OSError,), {"retry_after": 0.5})(), Retry(max=1), 1, 1),
        (type("Retry", (OSError,), {"retry_after": 5})(), Retry(), 1, None),
    ],
)
def test_exceptions_choose_the_next_attempt(
    error: Exception, rule: Retry, attempt: int, delay: float | None
) -> None:
    head = failure_of(error)
    failure, given = Failure(type=head["type"], message=""), message(attempt=attempt)
    assert next_attempt(rule, given, failure, head["classes"], 0, head["retry_after"]) == delay
