from datetime import timedelta

import pytest

from flowctl.errors import BrokerUnavailable, Conflict
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.model.states import Desired
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.schedules.cron import LONGEST, SHORTEST, Cron

QUEUE = "shop.parse.tick"


def tick(**schedule):
    return (SocketSpec(name="tick", task="tick", schedule=Schedule(**schedule)),)


@pytest.fixture
def cron(control, term):
    control.broker.declare([])
    return Cron(control, FlowCache(control), term)


def count_waiting(control):
    depth = control.broker.depth([QUEUE])
    return depth[QUEUE].ready if QUEUE in depth else 0


@pytest.fixture
def queue(control):
    from flowctl.broker.base import QueueSpec

    control.broker.declare([QueueSpec(name=QUEUE)])


@pytest.mark.usefixtures("queue")
def test_a_due_time_fires_once_with_its_payload(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10, payload='{"a": 1}')})
    assert cron.fire(clock.now()) == 0
    clock.pass_(10)
    assert cron.fire(clock.now()) == 1
    assert cron.fire(clock.now()) == 0
    (message,) = control.broker.peek(QUEUE)
    assert message.body == b'{"a": 1}'
    assert message.run_id == message.id
    assert control.store.traffic.outbox.list_unsent(clock.now() + timedelta(days=1), 10) == []


@pytest.mark.usefixtures("queue")
def test_new_leader_continues_from_the_previous_position(control, clock, declare, cron, term):
    declare(parse={"sockets": tick(cron="*/5 * * * *", catchup=Catchup.ALL)})
    cron.fire(clock.now())
    clock.pass_(300)
    assert cron.fire(clock.now()) == 1
    clock.pass_(900)
    successor = Cron(control, FlowCache(control), term)
    assert successor.fire(clock.now()) == 3
    assert cron.fire(clock.now()) == 0
    assert count_waiting(control) == 4


@pytest.mark.usefixtures("queue")
def test_paused_schedule_neither_fires_nor_catches_up(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10, catchup=Catchup.ALL)})
    cron.fire(clock.now())
    declare(parse={"sockets": tick(every=10, catchup=Catchup.ALL, paused=True)})
    clock.pass_(95)
    assert cron.fire(clock.now()) == 0
    declare(parse={"sockets": tick(every=10, catchup=Catchup.ALL)})
    assert cron.fire(clock.now()) == 0
    clock.pass_(10)
    assert cron.fire(clock.now()) == 1


@pytest.mark.usefixtures("queue")
def test_a_paused_socket_does_not_fire_and_catches_up_once(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10)})
    cron.fire(clock.now())
    control.store.flows.pause_socket("shop", "parse.tick", paused=True)
    clock.pass_(95)
    assert cron.fire(clock.now()) == 0
    control.store.flows.pause_socket("shop", "parse.tick", paused=False)
    assert cron.fire(clock.now()) == 1


@pytest.mark.usefixtures("queue")
def test_processors_that_do_not_run_do_not_fire_and_catch_up_once(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10)})
    cron.fire(clock.now())
    control.store.flows.request("shop", "parse", Desired.PAUSED)
    clock.pass_(95)
    assert cron.fire(clock.now()) == 0
    control.store.flows.request("shop", "parse", Desired.RUNNING)
    assert cron.fire(clock.now()) == 1
    assert cron.fire(clock.now()) == 0
    clock.pass_(5)
    assert cron.fire(clock.now()) == 1


@pytest.mark.usefixtures("queue")
def test_disabled_processors_do_not_fire(clock, declare, cron):
    declare(parse={"sockets": tick(every=10), "enabled": False})
    cron.fire(clock.now())
    clock.pass_(20)
    assert cron.fire(clock.now()) == 0


@pytest.mark.usefixtures("queue")
def test_a_changed_schedule_counts_from_the_change(clock, declare, cron):
    declare(parse={"sockets": tick(cron="0 0 * * *")})
    cron.fire(clock.now())
    clock.pass_(3600)
    declare(parse={"sockets": tick(every=10)})
    assert cron.fire(clock.now()) == 0
    clock.pass_(10)
    assert cron.fire(clock.now()) == 1
    declare(parse={"sockets": ()})
    clock.pass_(10)
    assert cron.fire(clock.now()) == 0


@pytest.mark.usefixtures("queue")
def test_time_that_passes_before_the_first_check_is_not_lost(clock, declare, cron):
    declare(parse={"sockets": tick(at="2040-01-01T00:00:00Z")})
    assert cron.fire(clock.now()) == 0
    soon = clock.now() + timedelta(seconds=2)
    declare(parse={"sockets": tick(at=soon.isoformat())})
    clock.pass_(3)
    assert cron.fire(clock.now()) == 1


@pytest.mark.usefixtures("queue")
def test_changed_payload_keeps_the_interval_alignment(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10)})
    cron.fire(clock.now())
    clock.pass_(6)
    declare(parse={"sockets": tick(every=10, payload="7")})
    assert cron.fire(clock.now()) == 0
    clock.pass_(4)
    assert cron.fire(clock.now()) == 1
    assert [message.body for message in control.broker.peek(QUEUE)] == [b"7"]


@pytest.mark.parametrize("fired", [False, True], ids=["before-its-first-fire", "later"])
def test_new_leader_keeps_the_alignment_after_a_payload_change(
    clock, control, declare, cron, term, fired
):
    declare(parse={"sockets": tick(every=100, payload="1")})
    cron.fire(clock.now())
    if fired:
        clock.pass_(100)
        assert cron.fire(clock.now()) == 1
    clock.pass_(70)
    declare(parse={"sockets": tick(every=100, payload="2")})
    successor = Cron(control, FlowCache(control), term)
    assert successor.fire(clock.now()) == 0
    clock.pass_(30)
    assert successor.fire(clock.now()) == 1, "not a hundred seconds after the change"
    clock.pass_(70)
    declare(parse={"sockets": tick(every=40, payload="2")})
    third = Cron(control, FlowCache(control), term)
    clock.pass_(39)
    assert third.fire(clock.now()) == 0, "other times count from the change"
    clock.pass_(1)
    assert third.fire(clock.now()) == 1


@pytest.mark.slow
@pytest.mark.usefixtures("queue")
def test_long_outage_is_caught_up_in_batches(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=1, catchup=Catchup.ALL)})
    cron.fire(clock.now())
    clock.pass_(1500)
    assert [cron.fire(clock.now()) for _ in range(3)] == [1000, 500, 0]
    assert count_waiting(control) == 1500


@pytest.mark.usefixtures("queue")
def test_clock_steps_cause_no_duplicate_firing(control, clock, declare, cron):
    declare(parse={"sockets": tick(cron="0 * * * *")})
    cron.fire(clock.now())
    fired = 0
    for seconds in (3600, -3600, 3600, 1800, -1800, 1800, 1800):
        clock.pass_(seconds)
        fired += cron.fire(clock.now())
    assert fired == count_waiting(control) == 2


def test_a_fire_whose_queue_is_missing_stays_in_the_outbox(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10)})
    cron.fire(clock.now())
    clock.pass_(10)
    assert cron.fire(clock.now()) == 1
    assert len(control.store.traffic.outbox.list_unsent(clock.now() + timedelta(days=1), 10)) == 1


def test_outage_of_the_broker_loses_no_firing(control, clock, declare, cron):
    declare(parse={"sockets": tick(every=10)})
    cron.fire(clock.now())
    clock.pass_(10)
    control.lazy_broker.close()
    control.lazy_broker._opener = _nobody
    with pytest.raises(BrokerUnavailable):
        cron.fire(clock.now())
    assert len(control.store.traffic.outbox.list_unsent(clock.now() + timedelta(days=1), 10)) == 1
    assert cron.fire(clock.now()) == 0
    assert len(control.store.traffic.outbox.list_unsent(clock.now() + timedelta(days=1), 10)) == 1


def _nobody():
    raise BrokerUnavailable("the broker is away")


def test_a_deposed_leader_fires_nothing(control, clock, declare, term):
    stale = Cron(control, FlowCache(control), term)
    declare(parse={"sockets": tick(every=10)})
    stale.fire(clock.now())
    control.store.scheduling.yield_("test", term)
    assert control.store.scheduling.acquire("next", 1e6)
    clock.pass_(10)
    with pytest.raises(Conflict):
        stale.fire(clock.now())
    assert control.store.scheduling.last_fire(QUEUE) is None


def test_unparsable_schedule_affects_no_other(control, clock, declare, cron):
    bad, good = (
        tick(cron="61 * * * *")[0],
        SocketSpec(name="ok", task="t", schedule=Schedule(every=5)),
    )
    declare(parse={"sockets": (good, bad)})
    cron.fire(clock.now())
    clock.pass_(5)
    assert cron.fire(clock.now()) == 1


@pytest.mark.usefixtures("queue")
def test_scheduler_sleeps_until_the_next_due_time(clock, declare, cron):
    cron.fire(clock.now())
    assert cron.rest(clock.now()) == LONGEST
    declare(parse={"sockets": tick(every=3)})
    cron.fire(clock.now())
    assert cron.rest(clock.now()) == 3
    clock.pass_(2.5)
    assert cron.rest(clock.now()) == 0.5
    clock.pass_(1)
    assert cron.rest(clock.now()) == SHORTEST
    cron.fire(clock.now())
    assert cron.seconds_to_due_time(clock.now()) == 2.5
    assert SHORTEST < cron.rest(clock.now()) < 1  # it watches the open run


@pytest.mark.usefixtures("queue")
def test_a_schedule_continues_after_a_wrong_clock_is_set_back(control, clock, declare, cron, term):
    declare(parse={"sockets": tick(every=10)})
    right = clock.now()
    assert cron.fire(right + timedelta(days=30)) == 1
    for leader, seconds in ((cron, 1), (Cron(control, FlowCache(control), term), 20)):
        assert leader.fire(right + timedelta(seconds=seconds)) == 0
        assert leader.fire(right + timedelta(seconds=seconds + 10)) == 1
