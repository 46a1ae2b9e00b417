"""Joins: exactly one firing for each complete set of values, on both databases."""

import threading
from collections import defaultdict, deque
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import structs

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import NOON, apply, call, empty, finished_commit, message, outgoing, shop

SOCKET = "shop.store.save"


def arrival(id_: str, argument: str, *needs: str, mode: str = "zip", **fields: Any) -> Arrival:
    slot = Slot(
        socket=fields.pop("socket", SOCKET),
        key=fields.pop("key", ""),
        argument=argument,
        message=message(id_, body=id_.encode()),
    )
    record = call(id_, socket="store.save", argument=argument, started_at=None, finished_at=None)
    return Arrival(slot=slot, call=record, mode=mode, needs=needs, **fields)


def arrive(store: Store, *args: Any, **fields: Any) -> list[str] | None:
    """The ids of the values that this arrival fires with."""
    made = arrival(*args, **fields)
    slots = store.traffic.joins.arrive([made])[made.call.id]
    return None if slots is None else [slot.message.id for slot in slots]


def status(store: Store, id_: str) -> CallStatus:
    return store.traffic.calls.get(id_).status


def test_zip_uses_each_value_once_in_order(store: Store) -> None:
    needs = ("left", "right")
    assert arrive(store, "l1", "left", *needs) is None
    assert arrive(store, "l2", "left", *needs) is None
    assert arrive(store, "r1", "right", *needs) == ["l1", "r1"]
    assert arrive(store, "r2", "right", *needs) == ["l2", "r2"]
    assert arrive(store, "r3", "right", *needs) is None
    assert status(store, "l1") is CallStatus.JOINED
    assert status(store, "r1") is CallStatus.RECEIVED
    assert status(store, "r3") is CallStatus.WAITING
    assert store.traffic.recorder.known_calls(["l1"])[CallId("l1")].status is CallStatus.JOINED
    assert store.traffic.recorder.known_calls(["r1", "r3"]) == {}


def test_values_come_in_the_order_of_the_signature_then_the_others(store: Store) -> None:
    assert arrive(store, "x", "extra", "a", "b") is None
    assert arrive(store, "b1", "b", "a", "b") is None
    assert arrive(store, "a1", "a", "a", "b") == ["a1", "b1", "x"]


def test_value_fires_immediately_without_required_arguments(store: Store) -> None:
    assert arrive(store, "x", "extra") == ["x"]
    assert status(store, "x") is CallStatus.RECEIVED


def test_keys_and_sockets_are_joined_separately(store: Store) -> None:
    needs = ("left", "right")
    assert arrive(store, "l1", "left", *needs, key="run1") is None
    assert arrive(store, "r1", "right", *needs, key="run2") is None
    assert arrive(store, "r2", "right", *needs, key="run1", socket="shop.other.x") is None
    assert arrive(store, "r3", "right", *needs, key="run1") == ["l1", "r3"]


def test_repeated_value_gets_the_same_result(store: Store) -> None:
    needs = ("left", "right")
    for _ in range(2):
        assert arrive(store, "l1", "left", *needs) is None
    for _ in range(3):
        assert arrive(store, "r1", "right", *needs) == ["l1", "r1"]
    assert arrive(store, "l1", "left", *needs) is None
    store.traffic.recorder.commit(
        [finished_commit("r1", outgoing("r1", attempt=2), status=CallStatus.RETRYING)]
    )
    assert arrive(store, "r1", "right", *needs) == ["l1", "r1"]
    store.traffic.recorder.commit([finished_commit("r1")])
    assert arrive(store, "r1", "right", *needs) is None
    assert arrive(store, "l1", "left", *needs) is None
    assert store.dump()["slot"] == store.dump()["firing"] == []


def test_an_unrecorded_firing_is_closed_too(store: Store) -> None:
    assert arrive(store, "x", "extra") == ["x"]
    item = finished_commit("x")
    item.record = False
    store.traffic.recorder.commit([item])
    assert status(store, "x") is CallStatus.FINISHED
    assert arrive(store, "x", "extra") is None


def test_latest_combines_the_newest(store: Store) -> None:
    needs = ("left", "right")
    latest = {"mode": "latest"}
    assert arrive(store, "l1", "left", *needs, **latest) is None
    assert arrive(store, "l2", "left", *needs, **latest) is None
    assert arrive(store, "r1", "right", *needs, **latest) == ["l2", "r1"]
    assert arrive(store, "r2", "right", *needs, **latest) == ["l2", "r2"]
    assert arrive(store, "l3", "left", *needs, **latest) == ["l3", "r2"]
    assert arrive(store, "r1", "right", *needs, **latest) == ["l2", "r1"]
    assert [status(store, item) for item in ("l1", "l2")] == [CallStatus.JOINED] * 2
    store.traffic.recorder.commit([finished_commit("r1"), finished_commit("r2")])
    assert arrive(store, "r1", "right", *needs, **latest) is None
    assert arrive(store, "l4", "left", *needs, **latest) == ["l4", "r2"]


def test_gather_waits_for_every_index_and_keeps_their_order(store: Store) -> None:
    order = [2, 0, 11, 1, 3, 10, 4, 9, 5, 8, 6]
    gather = {"mode": "gather", "total": 12, "key": "scatter"}
    for index in order:
        assert arrive(store, f"c{index}", str(index), **gather) is None
        assert arrive(store, f"c{index}", str(index), **gather) is None
    assert arrive(store, "c7", "7", **gather) == [f"c{index}" for index in range(12)]
    assert arrive(store, "c7", "7", **gather) == [f"c{index}" for index in range(12)]
    assert status(store, "c3") is CallStatus.JOINED
    assert store.dump()["gathering"] == []


def test_gathers_are_completed_by_batches_of_any_size(store: Store) -> None:
    """Also where one index has two values: the first counts, and the other is late."""
    indexes = [0, 1, 2, 1, 3, 4, 5]
    for size in (1, 3, 7):
        fields: dict[str, Any] = {"mode": "gather", "total": 6, "key": f"by {size}"}
        made = [arrival(f"{size}.{n}", str(index), **fields) for n, index in enumerate(indexes)]
        answers: dict[CallId, list[Slot] | None] = {}
        for start in range(0, len(made), size):
            batch = made[start : start + size]
            answers |= store.traffic.joins.arrive([*batch, batch[0]])
        (fired,) = [answer for answer in answers.values() if answer]
        assert [slot.argument for slot in fired] == ["0", "1", "2", "3", "4", "5"]
        again = store.traffic.joins.arrive(made)
        assert again == answers
        assert {status(store, f"{size}.{n}") for n in (0, 1, 2, 4, 5)} == {CallStatus.JOINED}
        assert status(store, f"{size}.3") is CallStatus.CANCELLED
        assert status(store, f"{size}.6") is CallStatus.RECEIVED
    assert store.dump()["gathering"] == []


def test_a_batch_may_complete_itself(store: Store) -> None:
    needs = ("left", "right")
    batch = [arrival("l1", "left", *needs), arrival("r1", "right", *needs)]
    answers = store.traffic.joins.arrive(batch)
    assert answers["l1"] is None
    assert [slot.message.body for slot in answers["r1"] or ()] == [b"l1", b"r1"]


def test_incomplete_joins_are_counted_by_socket(store: Store) -> None:
    arrive(store, "a1", "a", "a", "b", "c", key="r1")
    arrive(store, "b1", "b", "a", "b", "c", key="r1")
    arrive(store, "a2", "a", "a", "b", "c", key="r2")
    for name in ("x1", "x2", "x3"):
        arrive(store, name, "a", "a", "b", socket="shop.parse.rows")
    for name in ("a", "b"):  # complete, although its values stay
        arrive(store, f"last-{name}", name, "a", "b", mode="latest", socket="shop.parse.last")
    incomplete, later = store.traffic.joins.incomplete, NOON + timedelta(days=3650)
    counts = {found.socket: found.count for found in incomplete("shop", later)}
    assert counts == {SOCKET: 2, "shop.parse.rows": 3}
    assert incomplete("shop", NOON - timedelta(days=1)) == incomplete("other", later) == []
    assert incomplete("", later, runs="failed") == []


def test_a_join_is_reported_when_nothing_in_its_run_can_complete_it(store: Store) -> None:
    incomplete, later = store.traffic.joins.incomplete, NOON + timedelta(days=3650)
    branches = (outgoing(id_, run_id=RunId("r1"), parent="r1") for id_ in ("v1", "other"))
    first = finished_commit("r1", *branches, run_id=RunId("r1"))
    value = arrival("v1", "a", "a", "b", key="r1")
    record = structs.replace(value.call, run_id=RunId("r1"), parent="r1", started_at=None)
    store.traffic.recorder.commit([first])
    store.traffic.joins.arrive([structs.replace(value, call=record)])
    assert incomplete("shop", later, runs="ended") == []  # the other branch is queued
    other = finished_commit("other")
    other.call = structs.replace(other.call, run_id=RunId("r1"), parent="r1", outputs=0)
    store.traffic.recorder.commit([other])
    assert [found.count for found in incomplete("shop", later, runs="ended")] == [1]
    assert incomplete("shop", later, without=[SOCKET]) == []


def test_the_values_of_a_removed_socket_wait_for_its_return(store: Store) -> None:
    apply(store, shop())
    arrive(store, "l1", "left", "left", "right")
    arrive(store, "g1", "0", mode="gather", total=3, key="s")
    apply(store, shop(processors=shop().processors[:1], plugs=()))
    assert store.traffic.left_values.counts([SOCKET]) == {SOCKET: 2}
    assert status(store, "l1") is CallStatus.CANCELLED
    apply(store, shop())
    assert store.traffic.left_values.counts([SOCKET]) == {}
    assert status(store, "l1") is CallStatus.WAITING
    assert arrive(store, "r1", "right", "left", "right")


def test_postgres_looks_for_left_values_without_reading_the_waiting_ones(postgres_empty_url):
    store = open_store(postgres_empty_url)
    store.migrate()
    apply(store, shop())
    values = [arrival(f"v{number}", "a", "a", "b", key=str(number)) for number in range(2000)]
    store.traffic.joins.arrive(values)
    left_values = store.traffic.left_values
    database = left_values.database

    def rows_read() -> int:
        query = "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables"
        return database.execute(query).fetchone()[0]

    def cost() -> int:
        database.execute("ANALYZE")
        before = rows_read()
        assert left_values.counts([SOCKET, "shop.unroutable", "flowctl.lost"]) == {}
        return rows_read() - before

    rows = database.run(cost, Mode.WRITE)
    store.close()
    assert rows < 100


@pytest.mark.slow
def test_many_workers_fire_each_pair_once(store: Store, state_url: str) -> None:
    needs = ("left", "right")
    fired: list[tuple[str, ...]] = []
    start = threading.Barrier(4)

    def work(side: str, numbers: range) -> None:
        mine = open_store(state_url)
        start.wait()
        for number in numbers:
            for _ in range(2):
                answer = arrive(mine, f"{side}{number:02}", side, *needs)
            if answer is not None:
                fired.append(tuple(answer))
        mine.close()

    jobs = [
        ("left", range(12)),
        ("right", range(12)),
        ("left", range(12, 24)),
        ("right", range(12, 24)),
    ]
    threads = [threading.Thread(target=work, args=job) for job in jobs]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    assert len(fired) == 24
    assert len({left for left, _ in fired}) == len({right for _, right in fired}) == 24
    joined = store.traffic.calls.page(CallFilter(status=(CallStatus.JOINED,)))[1]
    assert joined == 24


@pytest.mark.slow
def test_many_workers_gather_once(store: Store, state_url: str) -> None:
    fired: list[list[str]] = []
    start = threading.Barrier(3)

    def work(indexes: range) -> None:
        mine = open_store(state_url)
        start.wait()
        for index in indexes:
            answer = arrive(mine, f"c{index}", str(index), mode="gather", total=30, key="k")
            if answer is not None:
                fired.append(answer)
        mine.close()

    threads = [threading.Thread(target=work, args=(range(n, 30, 3),)) for n in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    assert fired == [[f"c{index}" for index in range(30)]]


class Model:
    """What a join should do, in a few lines."""

    def __init__(self, mode: str, needs: tuple[str, ...]) -> None:
        self.mode, self.needs = mode, needs
        self.queues: defaultdict[str, deque[str]] = defaultdict(deque)
        self.answers: dict[str, list[str] | None] = {}

    def arrive(self, id_: str, argument: str) -> list[str] | None:
        if id_ not in self.answers:
            self.answers[id_] = self._first(id_, argument)
        return self.answers[id_]

    def finish(self, id_: str) -> None:
        self.answers[id_] = None

    def _first(self, id_: str, argument: str) -> list[str] | None:
        if self.mode == "latest":
            self.queues[argument].clear()
        self.queues[argument].append(id_)
        if not all(self.queues[name] for name in self.needs):
            return None
        others = sorted(n for n, queue in self.queues.items() if queue and n not in self.needs)
        names = [*self.needs, *others]
        if self.mode == "latest":
            return [self.queues[name][0] for name in names]
        return [self.queues[name].popleft() for name in names]


_STEPS = st.lists(
    st.tuples(
        st.sampled_from(["arrive", "arrive", "arrive", "repeat", "finish"]), st.integers(0, 5)
    ),
    max_size=25,
)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["zip", "latest"])
@settings(
    max_examples=25,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(steps=_STEPS)
def test_joins_match_the_reference_model(
    store: Store, mode: str, steps: list[tuple[str, int]]
) -> None:
    empty(store)
    needs = ("b", "a")
    model = Model(mode, needs)
    arguments: dict[str, str] = {}
    for number, (act, choice) in enumerate(steps):
        known = sorted(arguments)
        if act == "arrive" or not known:
            id_, argument = f"c{number:02}", "abc"[choice % 3]
            arguments[id_] = argument
        else:
            id_ = known[choice % len(known)]
            argument = arguments[id_]
        if act == "finish" and model.answers.get(id_) is not None:
            store.traffic.recorder.commit([finished_commit(id_)])
            model.finish(id_)
        assert arrive(store, id_, argument, *needs, mode=mode) == model.arrive(id_, argument)
    fired = {id_ for id_, answer in model.answers.items() if answer is not None}
    rows = {row["call_id"] for row in store.dump()["firing"]}
    assert rows == fired


_BATCHES = st.lists(
    st.lists(st.tuples(st.integers(0, 12), st.sampled_from("abcd")), min_size=1, max_size=8),
    max_size=8,
)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["zip", "latest"])
@settings(
    max_examples=40,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(batches=_BATCHES)
def test_batch_behaves_like_individual_values(
    store: Store, mode: str, batches: list[list[tuple[int, str]]]
) -> None:
    empty(store)
    models = {key: Model(mode, ("b", "a")) for key in ("", "k")}
    outcomes: dict[str, str] = {}
    for batch in batches:
        made: list[Arrival] = []
        for number, argument in batch:
            id_ = f"c{number:02}"
            argument = outcomes.setdefault(id_, argument)
            key = "k" if number % 3 == 0 else ""
            made.append(arrival(id_, argument, "b", "a", key=key, mode=mode))
        answers = store.traffic.joins.arrive(made)
        for item in made:
            model = models[item.slot.key]
            expected = model.arrive(item.call.id, item.slot.argument)
            found = answers[item.call.id]
            assert (found and [slot.message.id for slot in found]) == expected
    fired = {id_ for model in models.values() for id_, answer in model.answers.items() if answer}
    assert {row["call_id"] for row in store.dump()["firing"]} == fired


def test_a_replaced_call_keeps_its_record(store: Store) -> None:
    made = arrival("l1", "left", "left", "right")
    store.traffic.joins.arrive(
        [structs.replace(made, call=structs.replace(made.call, worker="w7"))]
    )
    assert store.traffic.calls.get("l1").worker == "w7"
    assert store.traffic.recorder.known_calls([CallId("l1")]) == {}


def test_waiting_values_are_counted_by_argument(store: Store) -> None:
    needs = ("left", "right")
    for id_ in ("l1", "l2"):
        arrive(store, id_, "left", *needs)
    arrive(store, "r1", "right", *needs, key="run9")
    arrive(store, "g1", "1", mode="gather", total=3, key="parse.rows-store.save:m")
    found = [(pile.key, pile.argument, pile.count) for pile in store.traffic.joins.piles("shop")]
    assert sorted(found) == [("", "left", 2), ("run9", "right", 1)]
    assert store.traffic.joins.piles("shop") == store.traffic.joins.piles(socket=SOCKET)
    assert store.traffic.joins.piles("sho") == []
    (gathering,) = store.traffic.joins.gatherings("shop")
    assert (gathering.arrived, gathering.key) == (1, "parse.rows-store.save:m")
    assert [
        slot.message.id for slot in store.traffic.joins.waiting_values(SOCKET, "", limit=1)
    ] == ["l1"]


def test_values_that_arrive_just_after_the_cancellation_of_their_run_end_too(store: Store) -> None:
    cancels = store.traffic.cancels
    cancels.cancel_run(RunId("run"))
    assert arrive(store, "l1", "left", "left", "right") is None
    assert arrive(store, "0", "0", mode="gather", key="run:c", total=2) is None
    assert cancels.end_late_values(["other", "mail:run", "call/run"]) == 0
    assert cancels.end_late_values(cancels.cancelled_after(0)[1]) == 2
    assert status(store, "l1") is CallStatus.CANCELLED
    assert store.dump()["slot"] == store.dump()["gathering"] == []


def test_values_of_a_cancelled_run_are_not_joined(store: Store) -> None:
    needs = ("left", "right")
    assert arrive(store, "l1", "left", *needs) is None
    assert arrive(store, "0", "0", mode="gather", key="run:c", total=2) is None
    gone = store.traffic.cancels.cancel_run(RunId("run"))
    assert (gone.calls, gone.values) == (0, 2)
    assert status(store, "l1") is CallStatus.CANCELLED
    assert store.dump()["slot"] == store.dump()["gathering"] == []
    assert arrive(store, "r1", "right", *needs) is None
