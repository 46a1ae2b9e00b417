from datetime import timedelta

import pytest

from flowctl.model.cluster.fleet import Lease
from schedulerd.election.lease import (
    HeldLease,
    LeaseStep,
    ObservedLease,
    decide,
    may_be_free,
    observe,
)
from tests.support.fleets import START

HELD = HeldLease(term=4, renewed_at=100.0, until=109.0)
LEASE = Lease(holder="other", term=3, expires_at=START + timedelta(seconds=10))


@pytest.mark.parametrize(
    ("held", "now", "move"),
    [
        (None, 0, LeaseStep.ACQUIRE),
        (HELD, 100, LeaseStep.REST),
        (HELD, 102.9, LeaseStep.REST),
        (HELD, 103, LeaseStep.RENEW),
        (HELD, 108.9, LeaseStep.RENEW),
        (HELD, 109, LeaseStep.STEP_DOWN),
        (HELD, 999, LeaseStep.STEP_DOWN),
    ],
)
def test_next_lease_action(held, now, move):
    assert decide(held, now, 3.0) is move


def test_a_lease_is_watched_from_its_last_change_on():
    first = observe(None, LEASE, 5.0)
    assert observe(first, LEASE, 9.0) == ObservedLease(lease=LEASE, since=5.0)
    renewed = Lease(holder="other", term=3, expires_at=START + timedelta(seconds=13))
    assert observe(first, renewed, 9.0) == ObservedLease(lease=renewed, since=9.0)
    assert observe(first, None, 9.0) is None


@pytest.mark.parametrize(
    ("seen", "now", "wall", "worth"),
    [
        (None, 0, START, True),
        (ObservedLease(lease=LEASE, since=5), 6, START, False),
        (ObservedLease(lease=LEASE, since=5), 6, START + timedelta(seconds=10), True),
        (ObservedLease(lease=LEASE, since=5), 11, START - timedelta(hours=1), True),
    ],
)
def test_lease_is_requested_only_when_it_may_be_free(seen, now, wall, worth):
    assert may_be_free(seen, now, wall, 3.0) is worth
