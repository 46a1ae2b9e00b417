"""How many calls may start."""

import pytest

from agentd.worker.intake.rate import TokenBucket
from flowctl.model.networks.limits import Rate, RateScope


def count_starts(bucket: TokenBucket, until: float, step: float = 0.01) -> int:
    """Return how many calls start until then, when there is always one waiting."""
    count, now = 0, 0.0
    while now < until:
        while bucket.wait(now) == 0.0:
            bucket.take()
            count += 1
        now += step
    return count


def test_unlimited_rate_never_waits() -> None:
    assert TokenBucket(None).wait(0.0) == 0.0


@pytest.mark.parametrize(
    ("scope", "workers", "expected"),
    [(RateScope.WORKER, 4, 100), (RateScope.PROCESSOR, 4, 25), (RateScope.PROCESSOR, 1, 100)],
)
def test_rate_is_shared_according_to_its_scope(
    scope: RateScope, workers: int, expected: int
) -> None:
    count = count_starts(TokenBucket(Rate(calls=600, per=60, scope=scope), workers), until=10)
    assert count == pytest.approx(expected, abs=3)


def test_limiter_returns_the_wait_time() -> None:
    bucket = TokenBucket(Rate(calls=1, per=2))
    assert bucket.wait(0.0) == 0.0
    bucket.take()
    assert bucket.wait(0.5) == pytest.approx(1.5)


def test_limiter_prefetches_calls_that_may_start_soon() -> None:
    """The window changes seldom, though the number of running calls changes at every look."""
    slow = TokenBucket(Rate(calls=1, per=1))
    assert [slow.max_prefetch(running, 0.5) for running in (0, 1, 0, 1, 8, 5, 0)] == [
        1,
        2,
        2,
        2,
        9,
        9,
        1,
    ]
    fast = TokenBucket(Rate(calls=100, per=1))
    assert fast.max_prefetch(0, 0.5) == 51
    assert TokenBucket(None).max_prefetch(0, 0.5) > 1_000_000


def test_a_reserved_token_neither_stops_other_calls_nor_enlarges_a_burst() -> None:
    bucket = TokenBucket(Rate(calls=1))
    assert bucket.wait(0.0) == 0.0
    bucket.reserve()
    assert (bucket.wait(0.0), bucket.wait(100.0)) == (1.0, 0.0)
    bucket.reserve()
    bucket.take()
    assert bucket.wait(100.0) == 1.0
    assert (bucket.release(), bucket.release(), bucket.wait(100.0)) == (True, False, 0.0)
    bucket.take()
    assert bucket.wait(100.0) == 1.0
