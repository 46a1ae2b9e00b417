"""Which held call runs next, on both databases; the time is given."""

import json
from collections.abc import Iterable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.errors import Denied
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason, TakenCall
from flowctl.model.calls.messages import DEFAULT_OPTIONS, Failure, Message, Outgoing, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.limits import Debounce, Fairness, PartitionLimit, Rate
from flowctl.model.states import CallStatus, Desired
from flowctl.planning.partitions import limit_field
from flowctl.planning.unrun_calls import Destination, UnrunCall
from flowctl.state.db.database import Mode
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

SOCKET = "shop.p.sync"
ONE = PartitionLimit(by="key", concurrency=1)


class Line:
    """A socket as its workers use it.

    The partition of the call `a1` is `a`. That of `x.a1` is `x` for the limit, and `a` for `fair`.
    """

    def __init__(self, store: Store, socket: str = SOCKET, **keys: object) -> None:
        self.store, self.socket, self.partitions = store, socket, store.traffic.partitions
        self.spec = SocketSpec(name="sync", **keys)  # type: ignore[arg-type]
        self.now = datetime.now(UTC)
        self.taken: dict[str, TakenCall] = {}

    @property
    def sockets(self) -> dict[str, SocketSpec]:
        return {self.socket: self.spec}

    def send(self, names: str, *, is_repeat: bool = False, **options: object) -> set[CallId]:
        calls = [self.held(name, SendOptions(**options)) for name in names.split()]  # type: ignore[arg-type]
        repeats = [call.message.id for call in calls] if is_repeat else []
        return self.partitions.hold(self.sockets, calls, repeats, self.now)

    def held(self, name: str, options: SendOptions = DEFAULT_OPTIONS) -> HeldCall:
        spec, key = self.spec, name.rstrip("0123456789")
        limited, _, fair = key.partition(".")
        limited = "" if spec.limit and not spec.limit.by else limited
        reason = HoldReason.LIMIT if spec.limit else HoldReason.FAIR
        message = Message.first(CallId(name), Value(b"1"), options, sent_at=self.now)
        return HeldCall(
            message=message, socket=self.socket,
            queue=self.socket, reason=HoldReason.DEBOUNCE if spec.debounce else reason, since=self.now,
            due_at=self.now + timedelta(seconds=spec.debounce.wait) if spec.debounce else message.expires,
            partition=key, limit_name=spec.limit_name(self.socket), limit_partition=limited, fair_partition=fair or key,
        )  # fmt: skip

    def take(self, most: int = 100, *, after: float = 0.0, lease: str = "w") -> str:
        self.now += timedelta(seconds=after)
        rooms = [([self.socket], most)]
        calls = self.partitions.take(self.sockets, lease, rooms, self.now).calls
        self.taken |= {call.message.id: call for call in calls}
        return " ".join(call.message.id for call in calls)

    def end(self, names: str, status: CallStatus = CallStatus.FINISHED) -> None:
        self.store.traffic.recorder.commit([self._outcome(name, status) for name in names.split()])

    def _outcome(self, name: str, status: CallStatus) -> Finished:
        message = self.taken[name].message
        call = call_of(
            message, network="shop", socket="p.sync", status=status, worker="w", agent="a", outputs=0
        )  # fmt: skip
        again = Outgoing(queue=self.socket, message=structs.replace(message, attempt=2), delay=60)
        retry = again if status is CallStatus.RETRYING else None
        return Finished(call=call, place=self.taken[name].place, retry=retry)

    def run(self, count: int) -> str:
        """Run calls on one executor."""
        names = []
        for _ in range(count):
            names.append(self.take(1))
            self.end(names[-1])
        return " ".join(names)


def many(key: str, numbers: Iterable[int]) -> str:
    return " ".join(f"{key}{number}" for number in numbers)


def test_a_busy_partition_keeps_its_order_and_blocks_no_other(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2 a3 b1")
    assert (line.take(), line.take()) == ("a1 b1", "")
    line.end("a1", CallStatus.FAILED)
    assert line.take() == "a2"
    line.end("a2 b1")
    assert (line.run(1), line.take()) == ("a3", "")
    assert store.dump()["held_call"] == []


@pytest.mark.parametrize("reason", ["purged", "expired"])
def test_the_end_of_a_copy_ends_no_held_or_taken_call(store: Store, reason: str) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2")
    assert line.take() == "a1"
    names = ["a1", "a2", "a3"]
    destination = Destination(queue=SOCKET, network="shop", socket="p.sync")
    failure = Failure(type=reason, message="")
    messages = [line.held(name).message for name in names]
    store.traffic.unrun_calls.end_unrun(
        [UnrunCall(message=copy, destination=destination, failure=failure) for copy in messages]
    )
    assert [call.id for call in store.traffic.calls.find(names)] == ["a3"]


def test_running_calls_are_counted_whatever_comes_before_them(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", concurrency=2))
    line.send("a1 a2 a3")
    assert line.take() == "a1 a2"
    line.send("a4 a5", priority="high")
    assert line.take(lease="other") == ""
    line.end("a2")
    assert line.take() == "a4"


@pytest.mark.parametrize(
    "keys",
    [{"fair": Fairness(by="key")}, {"limit": ONE}, {"limit": structs.replace(ONE, concurrency=9)}],
)
def test_a_new_partition_goes_next_and_then_takes_turns(
    store: Store, keys: dict[str, object]
) -> None:
    line = Line(store, **keys)  # type: ignore[arg-type]
    line.send(many("a", range(1, 30)))
    assert (line.run(2), line.take(1)) == ("a1 a2", "a3")
    line.send("b1 b2")
    line.end("a3")
    assert line.run(5) == "b1 a4 b2 a5 a6"


def fair_line(store: Store, socket: str = SOCKET, **limit: object) -> Line:
    return Line(store, socket, fair=Fairness(by="customer"), limit=PartitionLimit(**limit))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("concurrency", "order"),
    [(1, "a3 a4 b1 a5 b2 a6 a7"), (2, "a3 b1 a4 b2 a5 a6 a7"), (9, "a3 b1 a4 b2 a5 a6 a7")],
)
@pytest.mark.slow
def test_partitions_take_turns_under_a_limit_for_the_whole_task(
    store: Store, concurrency: int, order: str
) -> None:
    line = fair_line(store, concurrency=concurrency)
    line.send(many("a", range(1, 30)))
    assert line.run(2) == "a1 a2"

    line.send("b1 b2")
    assert line.run(7) == order


def test_partitions_take_turns_under_a_rate(store: Store) -> None:
    line = fair_line(store, rate=Rate(calls=1, per=10))
    line.send(many("a", range(1, 30)))
    assert line.run(1) == "a1"

    line.send("b1 b2")
    assert [line.take(after=10) for _ in range(6)] == ["a2", "b1", "a3", "b2", "a4", "a5"]


def test_each_partition_of_a_limit_has_its_own_rounds(store: Store) -> None:
    line = fair_line(store, by="key", rate=Rate(calls=1, per=10))
    line.send(many("x.a", range(1, 30)) + " " + many("y.b", range(1, 30)))
    assert line.take() == "x.a1 y.b1"

    line.send("x.b1 y.a1")
    started = [set(line.take(after=10).split()) for _ in range(3)]
    assert started == [{"x.a2", "y.b2"}, {"x.b1", "y.a1"}, {"x.a3", "y.b3"}]


def test_fair_keeps_the_order_of_a_field_whose_calls_run_one_at_a_time(store: Store) -> None:
    line = fair_line(store, by="key", concurrency=1)
    line.send("x.a1 x.a2 x.a3 x.a4 x.b1")
    assert line.run(5) == "x.a1 x.a2 x.a3 x.a4 x.b1"


def test_partitions_take_turns_over_the_sockets_that_share_a_limit(store: Store) -> None:
    one = fair_line(store, concurrency=1, name="crm")
    other = fair_line(store, "shop.q.push", concurrency=1, name="crm")
    one.send(many("a", range(1, 30)))
    assert one.run(4) == "a1 a2 a3 a4"

    other.send("b1 b2")
    assert (one.run(2), other.run(1), one.run(1), other.run(1)) == ("a5 a6", "b1", "a7", "b2")


def test_a_stream_of_new_partitions_starves_no_other_under_a_limit(store: Store) -> None:
    line = fair_line(store, concurrency=1)
    line.send(many("a", range(1, 30)))
    started = []
    for key in "bcdefghijk":
        line.send(f"{key}1")
        started.append(line.run(1))
    assert {"a1", "a2", "a3", "a4"} <= set(started)


def test_an_overtaken_call_stays_first_of_the_calls_that_take_turns(store: Store) -> None:
    line = fair_line(store, concurrency=1)
    line.send("a1 a2 a3 a4 a5 b1 b2")
    assert line.run(2) == "a1 a2"

    line.send("c1", priority="high")  # takes the place of b1
    line.send("d1 d2")
    assert line.run(8) == "c1 b1 a3 b2 d1 a4 d2 a5"


def test_a_retry_stays_first_of_the_calls_that_take_turns(store: Store) -> None:
    line = fair_line(store, concurrency=1, rate=Rate(calls=1, per=10))
    line.send("a1 a2 a3 b1 b2")
    assert (line.run(1), line.take(after=10)) == ("a1", "a2")
    line.end("a2")
    assert line.take(after=10) == "b1"

    line.end("b1", CallStatus.RETRYING)
    assert (line.take(after=10), line.take(after=60)) == ("", "b1")


def test_debounced_calls_take_turns_under_a_limit(store: Store) -> None:
    line = fair_line(store, concurrency=1)
    line.spec = structs.replace(line.spec, debounce=Debounce(by="key", wait=5))
    line.send("w.a1 x.a2 y.a3 z.b1")
    assert line.take(after=5) == "w.a1"

    line.end("w.a1")
    assert line.run(3) == "z.b1 x.a2 y.a3"


@pytest.mark.slow
def test_turns_for_a_place_read_no_backlog(tmp_path: Path) -> None:
    def steps(backlog: int) -> int:
        """Return the work of SQLite for some calls, in hundreds of instructions."""
        with closing(open_store(f"sqlite:///{tmp_path}/{backlog}.db")) as store:
            stores.migrate(store)
            line = fair_line(store, by="key", concurrency=2)
            line.send(" ".join(many(key, range(backlog)) for key in ("x.a", "x.b", "y.a")))

            counted: list[None] = []
            database = line.partitions.database
            connection = database.run(lambda: database.cursor().connection, Mode.READ)
            connection.set_progress_handler(lambda: counted.append(None), 100)
            line.send("x.c1 y.b1 y.b2 z.a1 z.a2 z.a3")
            line.run(12)
            return len(counted)

    assert 0 < steps(2000) < 1.2 * steps(20)


def test_a_stream_of_new_partitions_starves_no_other(store: Store) -> None:
    line = Line(store, fair=Fairness(by="key"))
    line.send(many("a", range(1, 30)))
    started = []
    for key in "bcdefghijk":
        started.append(line.take(1))
        line.send(f"{key}1")
        line.end(started[-1])
    assert sum(name.startswith("a") for name in started) >= 3


def test_the_calls_of_a_dead_worker_run_again_before_those_behind(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2 b1")
    store.traffic.owners.lease("living", [CallId("kept")], 60)
    assert (line.take(1, lease="lost"), line.take(1, lease="kept")) == ("a1", "b1")
    late = line.taken["a1"]
    assert line.partitions.lapsed_leases([SOCKET]) == {"lost": None}
    line.partitions.recover([SOCKET], ["lost", "kept"])
    assert (line.take(), line.taken["a1"].starts) == ("a1", 2)
    line.partitions.end([late.place])
    assert line.take() == ""
    line.partitions.give_back(line.sockets, "w", [])
    assert (line.run(1), line.take()) == ("a1", "a2")


def test_a_redelivered_message_runs_once(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2 a3")
    assert (line.run(1), line.take()) == ("a1", "a2")
    assert line.send("a1 a2 a3 a4", is_repeat=True) == {"a1"}
    line.end("a2")
    assert (line.run(2), line.take()) == ("a3 a4", "")


def test_a_repeat_with_another_partition_blocks_no_call_behind_it(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1")
    repeat = structs.replace(line.held("b1"), message=line.held("a1").message)
    line.partitions.hold({SOCKET: line.spec}, [repeat, line.held("b2")])
    assert line.take() == "a1 b2"


def test_a_retry_is_held_although_a_copy_of_its_failed_attempt_arrives_with_it(
    store: Store,
) -> None:
    line = Line(store, limit=ONE)
    failed = stores.finished_commit("a1", status=CallStatus.RETRYING, result=None)
    store.traffic.recorder.commit([failed])
    copy = line.held("a1")
    retry = structs.replace(copy, message=structs.replace(copy.message, attempt=2))
    assert not line.partitions.hold(line.sockets, [copy, retry], ["a1"])
    assert (line.take(), line.taken["a1"].message.attempt) == ("a1", 2)


def test_a_retry_keeps_the_place_of_an_ordered_partition(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2")
    line.end(line.take(), CallStatus.RETRYING)
    assert (line.take(after=1), store.timers.counts([SOCKET])) == ("", {})
    assert (line.take(after=3600), line.taken["a1"].message.attempt) == ("a1", 2)
    line.end("a1", CallStatus.FAILED)
    assert line.take() == "a2"


def test_a_retry_goes_before_an_older_call_whose_debounce_has_ended(store: Store) -> None:
    line = Line(store, limit=ONE, debounce=Debounce(wait=10, by="key"))
    line.send("a1")
    step = structs.replace(line.held("a2"), reason=HoldReason.LIMIT, due_at=None)
    line.partitions.hold(line.sockets, [step], [], line.now)
    assert line.take() == "a2"
    line.end("a2", CallStatus.RETRYING)
    assert line.take(after=3600) == "a2"
    line.end("a2")
    assert line.take() == "a1"


def test_a_rate_counts_starts_and_needs_no_living_worker(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", concurrency=5, rate=Rate(calls=2)))
    line.send("a1 a2 a3 a4 b1")
    assert line.take(after=100) == "a1 b1"  # no burst, though all executors were busy
    line.end("a1 b1")
    assert line.take(after=0.4) == ""
    assert line.take(after=0.15, lease="restarted") == "a2"
    assert line.take(after=0.45) == "a3"  # the lateness of the last start is made up for
    line.end("a2 a3")
    assert (line.take(after=10), line.take()) == ("a4", "")


@pytest.mark.parametrize("concurrency", [0, 1])
def test_the_call_of_a_dead_worker_waits_for_the_rate(store: Store, concurrency: int) -> None:
    rate = Rate(calls=1, per=100)
    line = Line(store, limit=PartitionLimit(by="key", concurrency=concurrency, rate=rate))
    line.send("a1 a2")
    assert line.take(lease="lost") == "a1"
    line.partitions.recover([SOCKET], ["lost"])
    line.send("b1")
    assert (line.take(after=10), line.take(after=89)) == ("b1", "")
    assert (line.take(after=1), line.taken["a1"].starts) == ("a1", 2)
    line.end("a1")
    assert (line.take(), line.take(after=99), line.take(after=1)) == ("", "", "a2")


def test_the_calls_of_a_dead_worker_start_again_one_by_one(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", rate=Rate(calls=1)))
    line.send("a1 a2 a3")
    assert [line.take(after=1, lease="lost") for _ in range(3)] == ["a1", "a2", "a3"]
    line.partitions.recover([SOCKET], ["lost"])
    assert line.take(after=80) == "a1"
    line.send("a4")
    assert [line.take(after=0.5) for _ in range(6)] == ["", "a2", "", "a3", "", "a4"]


def test_a_call_that_is_given_back_counts_once_for_the_rate(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", rate=Rate(calls=1, per=100)))
    line.send("a1 a2")
    assert line.take() == "a1"
    line.partitions.give_back(line.sockets, "w", [])
    assert line.take(after=10) == "a1"
    line.end("a1")
    assert (line.take(), line.take(after=99), line.take(after=1)) == ("", "", "a2")


def test_calls_taken_with_one_that_is_given_back_still_count_for_the_rate(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", concurrency=3))
    line.send("a1 a2 a3")
    line.spec = SocketSpec(name="sync", limit=PartitionLimit(by="key", rate=Rate(calls=20)))
    assert line.take() == "a1 a2 a3"
    running = [line.taken[name].place.seq for name in ("a1", "a2")]
    line.partitions.give_back(line.sockets, "w", running)
    line.send("a4 a5")
    assert (line.take(), line.take(after=0.06), line.take(after=0.1)) == ("a3", "", "a4")


def test_a_changed_or_removed_limit_applies_to_held_calls(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", rate=Rate(calls=1, per=3600)))
    line.send("a1 a2 a3 a4 a5")
    assert (line.run(1), line.take()) == ("a1", "")
    for limit, expected in (
        (PartitionLimit(by="key", rate=Rate(calls=1)), "a2"),
        (None, "a3 a4 a5"),
    ):
        line.spec = SocketSpec(name="sync", limit=limit)
        line.partitions.apply_changes([SOCKET])
        assert (line.take(), line.take()) == (expected, "")


def send_orders(line: Line, customers: dict[str, str]) -> None:
    """Send calls whose inputs have the fields `key` and `customer`."""
    calls = []
    for name, customer in customers.items():
        call = line.held(name)
        body = json.dumps({"key": call.limit_partition, "customer": customer}).encode()
        is_by_customer = line.spec.limit and line.spec.limit.by == "customer"
        calls.append(
            structs.replace(
                call,
                message=structs.replace(call.message, body=body),
                limit_partition=customer if is_by_customer else call.limit_partition,
                limit_by=limit_field(line.spec.limit),
            )
        )
    line.partitions.hold(line.sockets, calls, (), line.now)


def change_limit(line: Line, **keys: object) -> None:
    line.spec = structs.replace(line.spec, limit=structs.replace(ONE, **keys))
    line.partitions.regroup(line.sockets, {}, line.now)


@pytest.mark.parametrize("keys", [{"limit": ONE}, {"fair": Fairness(by="key")}], ids=["by", "new"])
def test_later_calls_wait_for_those_of_another_limit(
    store: Store, keys: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.calls.changed_limits.MOST_MOVED", 2)
    line = Line(store, **keys)  # type: ignore[arg-type]
    send_orders(line, {"a1": "ann"})
    assert line.take() == "a1"
    send_orders(line, {"a2": "bob", "b1": "ann", "c1": "ann"})

    change_limit(line, by="customer")
    send_orders(line, {"d1": "ann", "e1": "bob"})
    assert line.take() == "a2"
    line.end("a1")
    assert (line.run(3), line.take()) == ("b1 c1 d1", "")
    line.end("a2")
    assert (line.run(1), line.take()) == ("e1", "")
    assert store.dump()["held_call"] == []


def test_calls_that_lack_a_renamed_field_keep_their_partitions(store: Store) -> None:
    line = Line(store, limit=ONE)
    send_orders(line, {"a1": "", "b1": ""})
    change_limit(line, by="renamed")
    line.send("a2")
    assert (line.take(), line.take()) == ("a1 b1", "")


def test_calls_follow_their_limit_to_another_name(store: Store) -> None:
    shared = structs.replace(ONE, name="account")
    line = Line(store, limit=shared)
    partner = Line(store, "shop.p.refund", limit=shared)
    line.send("a1")  # as a worker of 0.9.0 stores it
    partner.send("a2")
    assert (line.take(), partner.take()) == ("a1", "")

    change_limit(line, name="card")
    line.send("a3")
    assert (line.take(), partner.take()) == ("", "a2")
    line.end("a1")
    assert line.take() == "a3"


def test_a_lowered_concurrency_applies_when_the_calls_with_places_have_ended(store: Store) -> None:
    line = Line(store, limit=structs.replace(ONE, concurrency=3))
    line.send("a1 a2 a3 a4 a5")
    line.spec = SocketSpec(name="sync", limit=ONE)
    assert line.take() == "a1 a2 a3"
    line.end("a1")
    assert line.take() == ""
    line.end("a2 a3")
    assert line.take() == "a4"


def test_sockets_share_a_limit_even_if_one_is_stopped_after_its_outcome(store: Store) -> None:
    limit = structs.replace(ONE, name="crm")
    one, other = Line(store, limit=limit), Line(store, "shop.q.push", limit=limit)
    one.send("a1")
    other.send("a2 b1")
    assert (one.take(), other.take()) == ("a1", "b1")
    one.end("a1")
    assert other.take() == "a2"


def test_a_shared_limit_goes_by_priority_and_arrival_over_all_sockets(store: Store) -> None:
    limit = PartitionLimit(by="key", concurrency=2, name="crm")
    one, other = Line(store, limit=limit), Line(store, "shop.q.push", limit=limit)
    one.send("a1 a2")
    assert one.take() == "a1 a2"
    other.send("a3 a4 a5")
    one.send("a6")
    one.send("a7", priority="high")
    one.end("a1 a2")
    assert (one.take(), other.take()) == ("a7", "a3")
    one.end("a7")
    other.end("a3")
    assert (one.take(), other.take()) == ("", "a4 a5")


def test_a_paused_processor_has_no_places_in_a_shared_limit(store: Store) -> None:
    limit = structs.replace(ONE, name="crm")
    paused, other = Line(store, limit=limit), Line(store, "shop.q.sync", limit=limit)
    both = (structs.replace(stores.processor(name, "sync"), sockets=(other.spec,)) for name in "pq")
    stores.apply(store, NetworkSpec(name="shop", processors=tuple(both)))
    other.send("a1")
    paused.send("a2 a3 a4 b1 b2")
    other.send("a5 b3")
    assert (other.take(), other.partitions.paused_partners(other.sockets)) == ("a1", set())
    store.flows.request("shop", "p", Desired.PAUSED)
    other.end("a1")
    assert other.take() == "a5"  # a freed place
    other.partitions.free_places_of(other.partitions.paused_partners(other.sockets), other.sockets)
    assert other.take() == "b3"  # a place that it had before the pause
    other.end("a5 b3")
    store.traffic.waits.take_out(["a2"], None)
    assert other.take() == ""
    other.send("a6")
    assert (other.run(1), other.take()) == ("a6", "")
    store.traffic.waits.take_out(["a3"], None)
    store.flows.request("shop", "p", Desired.RUNNING)
    assert (paused.take(), paused.taken["a4"].has_expired) == ("a4 b1", False)
    paused.end("a4 b1")
    assert (paused.run(1), paused.take(), store.dump()["held_call"]) == ("b2", "", [])


def test_a_higher_call_takes_the_place_of_one_that_has_not_started(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2")
    line.send("b1", priority="low")
    line.send("a3", priority="high")
    line.send("b2")
    assert line.run(5) == "a3 a1 b2 a2 b1"


def test_removed_and_expired_calls_let_the_others_continue(store: Store) -> None:
    line = Line(store, limit=ONE)
    line.send("a1 a2")
    line.send("a3", lifetime=5)
    store.traffic.waits.take_out(["a1"], None)
    assert (line.take(), line.take(after=6)) == ("a2", "a3")
    assert [call.has_expired for call in line.taken.values()] == [False, True]
    line.send("a4")
    line.end("a3", CallStatus.FAILED)
    assert line.take() == ""


@pytest.mark.parametrize("is_renamed", [False, True])
def test_the_calls_of_a_missing_socket_stay_held_unless_it_was_renamed(store, is_renamed):
    line = Line(store, limit=ONE)
    held = store.traffic.held
    line.send("a1 a2")
    line.take(lease="lost")
    assert (held.missing_sockets(), held.depths([SOCKET])) == ([SOCKET], {SOCKET: (1, 1)})
    released = held.tidy_missing(SOCKET, is_renamed=is_renamed)
    unsent = store.traffic.outbox.unsent_owners([SOCKET]).keys()
    assert held.tidy_missing(SOCKET, is_renamed=is_renamed) == 0
    if is_renamed:
        assert (released, unsent, store.dump()["held_call"]) == (2, {"a1", "a2"}, [])
    else:
        assert (released, unsent, held.depths([SOCKET])) == (0, set(), {SOCKET: (2, 0)})
        assert line.take() == "a1"


def test_a_retry_leaves_a_shared_limit_of_a_missing_socket_after_its_backoff(store: Store) -> None:
    line = Line(store, limit=PartitionLimit(by="key", concurrency=1, name="shared"))
    line.send("a1 a2")
    line.end(line.take(), CallStatus.RETRYING)
    line.send("b1")
    assert store.traffic.held.tidy_missing(SOCKET, is_renamed=False) == 1
    assert store.traffic.outbox.unsent_owners([SOCKET]).keys() == {"b1"}


def test_the_last_value_runs_and_a_later_one_begins_a_new_wait(store: Store) -> None:
    line = Line(store, debounce=Debounce(by="key", wait=5), limit=ONE)
    line.send("a1 a2 b1")
    assert line.take(after=4) == ""
    line.send("a3 a4")
    store.traffic.waits.take_out(["a4"], None)
    assert (line.take(after=1), line.take(after=3.9), line.take(after=0.1)) == ("b1", "", "a3")
    line.send("a5")
    assert line.take(after=5) == ""
    for name in ("a1", "a2"):
        call = store.traffic.calls.get(name)
        assert (call.status, call.failure and call.failure.call_id) == ("superseded", "a3")
    assert line.send("a1", is_repeat=True) == {"a1"}
    assert [call.reason for call in store.traffic.held.calls(HeldQuery())] == ["debounce"]
    line.end("a3")
    assert line.take(after=1) == "a5"


def test_the_value_sent_last_runs_in_whatever_order_its_queues_are_read(store: Store) -> None:
    line, calls = Line(store, debounce=Debounce(by="key", wait=5)), {}
    for name, priority in (("a1", "high"), ("a2", ""), ("a3", "low"), ("b1", ""), ("b2", "")):
        line.now += timedelta(milliseconds=1)
        calls[name] = line.held(name, SendOptions(priority=priority))
    parent = call_of(
        line.held("parent").message, network="shop", socket="p.other", status=CallStatus.FINISHED,
        worker="w", agent="a", outputs=1, finished_at=calls["b1"].since,
    )  # fmt: skip
    store.traffic.recorder.commit([Finished(call=parent)])
    output = structs.replace(calls["b1"].message, sent_at=None, parent="parent")
    calls["b1"] = structs.replace(calls["b1"], queue="shop.plug", message=output)
    line.partitions.hold({SOCKET: line.spec}, list(calls.values())[::-1], now=line.now)
    assert line.take(after=5) == "b2 a3"
    assert {store.traffic.calls.get(name).status for name in ("a1", "a2", "b1")} == {"superseded"}


def test_a_call_that_is_sent_again_supersedes_only_earlier_ones(store: Store) -> None:
    line = Line(store, debounce=Debounce(by="key", wait=5))
    earlier, letters = line.held("b1"), []
    for name in ("a1", "b2"):
        line.now += timedelta(seconds=1)
        letters.append(line.held(name))
        line.send(name)
        assert line.take(after=5) == name
        line.end(name, CallStatus.FAILED)
    assert store.traffic.retries.reopen(["a1", "b2"]) == 2
    line.partitions.hold(line.sockets, [line.held("a2"), earlier, *letters], now=line.now)
    assert line.take(after=5) == "a2 b2"
    assert {store.traffic.calls.get(name).status for name in ("a1", "b1")} == {"superseded"}


def test_a_debounced_call_waits_for_the_one_that_a_dead_worker_has_left(store: Store) -> None:
    line = Line(store, debounce=Debounce(by="key", wait=5))
    line.send("a1")
    assert line.take(after=5, lease="dead") == "a1"
    line.send("a2 b1")
    assert line.take(after=5) == "b1"

    line.partitions.recover([SOCKET], ["dead"])
    assert line.take(after=5) == "a1"
    line.end("a1")
    assert line.take(after=5) == "a2"


@pytest.mark.parametrize(("longest", "last"), [(6, 1), (0, 12)])
def test_a_busy_partition_runs_after_the_maximum(store: Store, longest: float, last: int) -> None:
    line = Line(store, debounce=Debounce(by="key", wait=5, max=longest))
    for number in range(last + 1):
        assert line.take() == ""
        line.send(f"a{number}")
        line.now += timedelta(seconds=4)
    assert line.take() == f"a{last}"


@pytest.mark.slow
def test_places_and_order_follow_new_names_and_a_restore(store: Store, tmp_path: Path) -> None:
    stores.apply(store, NetworkSpec(name="shop", processors=(stores.processor("p", "sync"),)))
    line = Line(store, limit=ONE)
    line.send("a1 a2 a3")
    line.take()
    store.renaming.processor("shop", "p", "q")
    store.renaming.network("shop", "store", [])
    assert store.traffic.held.missing_sockets() == []
    chunks: list[bytes] = []
    store.sent_messages.keep_sent("ana")
    with closing(MessageSpool(line.now)) as spool:
        spool.take([Outgoing(queue="store.q.sync", message=line.held("a3").message)])
        store.dumps.back_up(chunks.append, spool, "0.1")
    store.sent_messages.forget_sent("ana")
    with closing(open_store(f"sqlite:///{tmp_path}/other.db")) as other:
        other.dumps.restore(iter(b"".join(chunks).decode().splitlines()), "backup")
        line = Line(other, "store.q.sync", limit=ONE)
        line.send("a4")
        line.partitions.recover([line.socket], ["w"])
        assert (line.run(4), other.traffic.outbox.unsent_message("a3")) == ("a1 a2 a3 a4", None)


def test_only_agents_let_calls_run_and_partitions_are_payloads(
    shared_postgres: PostgresServer,
) -> None:
    with closing(Team(shared_postgres)) as team:
        team.add("held_agent", Role.AGENT)
        team.add("held_operator", Role.OPERATOR)
        team.add("held_blind", hides_payloads=True)
        team.add("held_stranger", networks=("other",))
        with team.store("held_agent") as agent, team.store("held_operator") as operator:
            line = Line(agent, limit=ONE, debounce=Debounce(wait=1))
            output = structs.replace(line.held("a0").message, sent_at=None, parent="unknown")
            early = structs.replace(line.held("a0"), queue="shop.plug", message=output)
            line.partitions.hold({SOCKET: line.spec}, [early], now=line.now)
            line.send("a1 a2 b1")
            assert (line.take(0, after=1), line.take(0)) == ("", "")
            assert agent.traffic.calls.get("a1").status == "superseded"
            with pytest.raises(Denied):
                Line(operator, limit=ONE).take()
            assert len(operator.traffic.waits.take_out(["b1"], None)) == 1
            with team.store("held_blind") as blind, team.store("held_stranger") as stranger:
                assert blind.traffic.held.depths([SOCKET]) == {SOCKET: (1, 0)}
                assert stranger.traffic.held.depths([SOCKET]) == {}
                with pytest.raises(Denied):
                    blind.traffic.held.counts(HeldQuery(), by_partition=True)
            assert line.run(1) == "a2"
