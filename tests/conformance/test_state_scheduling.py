"""Leadership, schedules, samples and events, on both databases."""

import threading
from datetime import datetime, timedelta

import pytest

from flowctl.errors import Conflict
from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.reports import Fire, Sample
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import NOON, apply, call, outgoing, processor, wait_for_overlap

LATER = NOON + timedelta(days=300)


def fire(second: int, socket: str = "shop.parse.tick") -> Fire:
    due = NOON + timedelta(seconds=second)
    return Fire(socket=socket, due_at=due, call_id=CallId(f"f{second}"))


def sample(second: int, value: float, metric: str = "cpu", name: str = "host") -> Sample:
    at = NOON + timedelta(seconds=second)
    return Sample(at=at, kind="agent", object=name, metric=metric, value=value)


def test_leader_keeps_leadership_until_its_lease_expires(store: Store) -> None:
    assert store.scheduling.lease() is None
    first = store.scheduling.acquire("a", 60)
    assert first is not None
    assert (first.holder, first.term) == ("a", 1)
    assert store.scheduling.acquire("b", 60) is None
    again = store.scheduling.acquire("a", 60)
    assert again is not None
    assert again.term == 1
    assert again.expires_at >= first.expires_at
    assert store.scheduling.renew("a", 1, 0)
    second = store.scheduling.acquire("b", 60)
    assert second is not None
    assert (second.holder, second.term) == ("b", 2)
    assert not store.scheduling.renew("a", 1, 60)
    assert store.scheduling.lease() == second


def test_resigning_leader_is_replaced_immediately(store: Store) -> None:
    store.scheduling.acquire("a", 60)
    store.scheduling.yield_("b", 1)
    assert store.scheduling.acquire("b", 60) is None
    store.scheduling.yield_("a", 1)
    lease = store.scheduling.acquire("b", 60)
    assert lease is not None
    assert lease.term == 2
    reported = [(e.object, e.action) for e in store.events.list(kind="scheduler")]
    assert reported == [("a", "leads"), ("a", "yielded"), ("b", "leads")]


@pytest.mark.parametrize("before", [False, True])
def test_of_many_candidates_one_leads(store: Store, state_url: str, before: bool) -> None:
    if before:
        store.scheduling.acquire("old", 0)
    start = threading.Barrier(5)
    leaders: list[str] = []

    def stand(name: str) -> None:
        mine = open_store(state_url)
        start.wait()
        if mine.scheduling.acquire(name, 60):
            leaders.append(name)
        mine.close()

    threads = [threading.Thread(target=stand, args=(f"s{number}",)) for number in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    lease = store.scheduling.lease()
    assert lease is not None
    assert leaders == [lease.holder]


def test_a_due_time_is_fired_once(store: Store) -> None:
    store.scheduling.acquire("a", 60)
    assert (
        store.scheduling.fire([(fire(1), outgoing("f1")), (fire(2), outgoing("f2"))], term=1) == 2
    )
    assert (
        store.scheduling.fire([(fire(2), outgoing("f2")), (fire(3), outgoing("f3"))], term=1) == 1
    )
    assert store.scheduling.last_fire("shop.parse.tick") == NOON + timedelta(seconds=3)
    assert store.scheduling.last_fire("none") is None
    assert [item.message.id for item in store.traffic.outbox.list_unsent(LATER, 9)] == [
        "f1",
        "f2",
        "f3",
    ]


def test_a_waiting_due_time_is_sent_once_and_does_not_expire(store: Store) -> None:
    apply(store, NetworkSpec(name="shop", processors=(processor("parse", "tick"),)))
    scheduling, first = store.scheduling, fire(1)
    wait_for_overlap(store, first.socket, [first.due_at, fire(2).due_at])
    assert scheduling.expire(LATER) == 0
    assert [found.backfill for found in scheduling.waiting_fires()] == [True, True]
    assert scheduling.last_fire(first.socket, called=True) is None
    assert [scheduling.fire([(first, outgoing("f1"))], term=None) for _ in range(2)] == [1, 0]
    assert [found.due_at for found in scheduling.waiting_fires()] == [fire(2).due_at]
    assert scheduling.last_fire(first.socket, called=True) == first.due_at
    assert store.due_records.of_runs([first.call_id])[first.call_id].due_at == first.due_at


def test_a_deposed_leader_fires_nothing(store: Store) -> None:
    store.scheduling.acquire("a", 0)
    store.scheduling.acquire("b", 60)
    with pytest.raises(Conflict, match="term 1 of the leader is over, now it is 2"):
        store.scheduling.fire([(fire(1), outgoing("f1"))], term=1)
    assert store.traffic.outbox.list_unsent(LATER, 9) == []


def test_samples_are_kept_in_order_and_expire(store: Store) -> None:
    store.scheduling.sample([sample(2, 0.5), sample(1, 0.25), sample(1, 9.0, "memory")])
    store.scheduling.sample([])
    found = store.scheduling.samples("agent", "host", "cpu", NOON)
    assert found == [sample(1, 0.25), sample(2, 0.5)]
    assert (
        store.scheduling.samples("agent", "host", "cpu", NOON + timedelta(seconds=2)) == found[1:]
    )
    assert len(store.scheduling.samples("agent", "", "", NOON)) == 3
    assert store.retention.expire("samples", NOON + timedelta(seconds=2)) == 2
    assert store.scheduling.samples("agent", "host", "", NOON) == [sample(2, 0.5)]


def test_charts_read_traffic_joined_values_and_emitted_data(store: Store) -> None:
    traffic = Traffic(5.0, taken=3, durations={-40: 3})
    stored = Sample(
        at=NOON, kind="network", object="shop", metric="traffic", value=3, traffic=traffic
    )
    store.scheduling.sample([stored, sample(1, 0.25)])
    assert store.scheduling.samples_of("network", ["shop", "x"], ["traffic"], NOON) == [stored]
    waiting = call("c", status=CallStatus.WAITING, started_at=None, finished_at=None)
    store.traffic.recorder.begin([waiting])
    joined = store.traffic.rates.count_joined(NOON - timedelta(days=1), LATER)
    assert joined == [("shop", waiting.socket, waiting.plug, 1)]
    note = '{"socket":"parse.rows","data":1}'
    store.events.add([Event(id=0, at=NOON, kind="call", object="c", action="data", network="shop", note=note)])  # fmt: skip
    assert [found for _, found in store.events.emitted("shop", "parse", NOON, 9)] == [note]
    assert not store.events.emitted("shop", "store", NOON, 9)


def test_many_samples_expire_in_batches(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flowctl.state.db.rows.EXPIRE_CHUNK", 3)
    moments = [NOON + timedelta(seconds=number // 2) for number in range(20)]
    store.scheduling.sample(
        [Sample(at=at, kind="k", object="o", metric="m", value=1.0) for at in moments]
    )
    assert store.retention.expire("samples", NOON + timedelta(seconds=8)) == 16
    assert len(store.scheduling.samples("k", "o", "m", NOON)) == 4


def test_each_socket_keeps_its_last_due_time(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flowctl.state.fleet.scheduling.KEPT_RUNS", 1)
    processors = processor("parse", "tick"), processor("other", "x")
    apply(store, NetworkSpec(name="shop", processors=processors))
    fires = [(fire(n), outgoing(f"f{n}")) for n in range(3)]
    fires += [(fire(0, f"shop.{name}.x"), outgoing(name)) for name in ("other", "removed")]
    store.scheduling.fire(fires, term=None)
    assert store.scheduling.expire(LATER) == 3
    assert store.scheduling.last_fire("shop.removed.x") is None
    assert store.scheduling.last_fire("shop.parse.tick") == NOON + timedelta(seconds=2)
    assert store.scheduling.last_fire("shop.other.x") == NOON


def event(name: str, kind: str = "processor", at: datetime = NOON, network: str = "shop") -> Event:
    return Event(id=0, at=at, kind=kind, object=name, action="seen", note="", network=network)


def test_events_come_in_order(store: Store) -> None:
    store.events.add([event(name) for name in "abcde"])
    assert [e.object for e in store.events.list()] == list("abcde")
    assert [e.object for e in store.events.list(limit=2)] == ["a", "b"]
    last = store.events.list(limit=2, newest=True)
    assert [e.object for e in last] == ["d", "e"]
    assert [e.object for e in store.events.list(since_id=last[0].id)] == ["e"]


def test_events_can_be_filtered(store: Store) -> None:
    store.events.add([event("a"), event("a", "call"), event("b", "agent", network="")])
    assert [e.kind for e in store.events.list(object="a")] == ["processor", "call"]
    assert [e.object for e in store.events.list(kind="agent")] == ["b"]
    assert [e.object for e in store.events.list(kind="call")] == ["a"]
    assert len(store.events.list(network="shop")) == 2
    assert store.events.list(network="stock") == []


def test_old_events_expire(store: Store) -> None:
    store.events.add([event("old"), event("new", at=NOON + timedelta(seconds=1))])
    assert store.events.expire(NOON + timedelta(seconds=1)) == 1
    assert [e.object for e in store.events.list()] == ["new"]


def test_follower_misses_no_events(store: Store, state_url: str) -> None:
    """Ids are given before a commit, so a later commit may bring an earlier id."""
    from flowctl.state.db.drivers import Mode

    other = open_store(state_url)
    inside, seen = threading.Event(), threading.Event()

    def slow() -> None:
        other.events.add([event("slow")])
        inside.set()
        assert seen.wait(TIMEOUT)

    def work() -> None:
        other._database.run(slow, Mode.WRITE)

    if state_url.startswith("sqlite"):
        seen.set()
    thread = threading.Thread(target=work)
    other.revision()
    thread.start()
    assert inside.wait(TIMEOUT)
    store.events.add([event("quick")])
    first = store.events.stream(Mark())
    assert "quick" in [e.object for e in store.events.list()]
    seen.set()
    thread.join(TIMEOUT)
    other.close()
    rest = store.events.stream(first[-1][0] if first else Mark())
    assert sorted(e.object for _, e in [*first, *rest]) == ["quick", "slow"]
