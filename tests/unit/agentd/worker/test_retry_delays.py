"""The jitter in the delay before a failed call runs again."""

import pytest

from agentd.worker.call.retries import next_attempt
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.limits import Retry
from tests.flows import message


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
