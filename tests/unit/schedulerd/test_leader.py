from datetime import timedelta

import pytest

from flowctl.errors import Conflict, StateUnavailable
from flowctl.model.states import AgentStatus
from schedulerd.election.leader import Leadership
from schedulerd.policy import Policy

POLICY = Policy(lease_ttl=10, lease_renew=3)


@pytest.fixture
def pair(control):
    return Leadership(control, POLICY, "one"), Leadership(control, POLICY, "two")


def test_one_scheduler_leads_and_the_other_waits(pair, clock):
    one, two = pair
    for _ in range(40):
        one.step()
        two.step()
        clock.pass_(1)
    assert one.term() == 1
    assert two.term() is None
    assert two.seen.lease.holder == one.holder


def test_dead_leader_is_replaced_within_twelve_seconds(pair, clock):
    one, two = pair
    one.step()
    passed = 0.0
    while two.term() is None:
        two.step()
        clock.pass_(0.5)
        passed += 0.5
    assert 10 <= passed <= 12
    assert two.term() == 2


def test_dead_leader_is_replaced_after_the_clock_is_set_back(pair, clock):
    one, two = pair
    one.step()
    clock.moment -= timedelta(days=1)
    passed = 0
    while two.term() is None and passed < 3600:
        two.step()
        clock.pass_(1)
        passed += 1
    assert two.term() == 2


def test_stopped_leader_is_replaced_immediately(pair):
    one, two = pair
    one.step()
    two.step()
    one.close()
    two.step()
    assert two.term() == 2
    one.step()
    assert one.term() is None


def test_a_leader_that_hung_does_not_act_and_cannot_write(control, pair, clock, beat):
    one, two = pair
    beat()
    one.step()
    clock.pass_(60)
    assert one.term() is None
    two.step()
    one.step()
    assert (one.term(), two.term()) == (None, 2)
    with pytest.raises(Conflict):
        control.store.fleet.mark_agents(["h1"], AgentStatus.LOST, term=1)


def test_hung_leader_resumes_if_not_replaced(pair, clock):
    one, _ = pair
    one.step()
    clock.pass_(60)
    one.step()
    one.step()
    assert one.term() == 1


def test_leader_reports_the_database_time(pair, clock):
    one, _ = pair
    one.step()
    believed = one.now()
    clock.moment += timedelta(hours=1)
    assert one.now() == believed
    clock.seconds += 3
    one.step()
    assert one.now() == clock.now()


def test_stepping_down_is_immediate(pair):
    one, _ = pair
    one.step()
    one.step_down("another leads")
    one.step_down("another leads")
    assert one.term() is None


def test_the_next_step_is_a_renewal_or_another_try(control, pair, clock, monkeypatch):
    one, two = pair
    one.step()
    two.step()
    assert (one.rest(), two.rest()) == (3, 1)
    clock.pass_(2)
    assert one.rest() == 1

    def away(*_):
        raise StateUnavailable("the database is away")

    monkeypatch.setattr(control.store.scheduling, "renew", away)
    clock.pass_(1)
    with pytest.raises(StateUnavailable):
        one.step()
    assert one.rest() == 1
