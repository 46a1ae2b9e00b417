"""Calls, results, outbox and claims, on both databases."""

import threading
from datetime import UTC, datetime, timedelta

import pytest
from msgspec import structs

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.calls.call_queries import SORTED_AT_ONCE, SORTED_IF_FEW, CallFilter, RunCount
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Claim, Finished, Known
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, RunId, alone
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support.cancellation_keys import stored_keys
from tests.support.inbox import TIMEOUT
from tests.support.stores import NOON, call, finished_commit, ids, message, outgoing

LATER = NOON + timedelta(days=300)


def event(call_id: str, action: str) -> Event:
    return Event(id=0, at=NOON, kind="call", object=call_id, action=action, note="", network="shop")


def list_unsent(store: Store) -> list[tuple[str, int]]:
    return sorted(
        (item.message.id, item.message.attempt)
        for item in store.traffic.outbox.list_unsent(LATER, 99)
    )


def test_a_commit_keeps_everything_of_a_call(store: Store) -> None:
    failure = Failure(type="ValueError", message="bad row", traceback="...", input={"a": [1]})
    kept = call(
        "c1", parent="p", plug="x-y", argument="left", failure=failure, output="hello\n", size=3
    )
    item = Finished(
        call=kept,
        result=Value(b"\x00\xff1", "application/octet-stream"),
        outgoing=(outgoing("d1"),),
        events=(event("c1", "received"), event("c1", "postrun")),
    )
    assert store.traffic.recorder.commit([item]).won == {"c1"}
    assert store.traffic.calls.get("c1") == kept
    result = store.traffic.calls.result("c1")
    assert (result.body, result.content_type) == (b"\x00\xff1", "application/octet-stream")
    assert store.traffic.outbox.list_unsent(LATER, 9) == [outgoing("d1")]
    recorded = store.events.list(kind="call", object="c1")
    assert [event.action for event in recorded] == ["received", "postrun"]
    assert store.traffic.calls.get("c1").received_at == NOON


def test_a_count_may_be_bounded(store: Store) -> None:
    store.traffic.recorder.commit([finished_commit(f"c{number}") for number in range(7)])
    for most, count in ((None, 7), (3, 4), (6, 7), (7, 7), (9, 7), (0, 1)):
        page, seen = store.traffic.calls.page(CallFilter(network="shop", limit=2, most=most))
        assert (len(page), seen) == (2, count)


def test_first_outcome_wins(store: Store) -> None:
    assert store.traffic.recorder.commit(
        [finished_commit("c1", outgoing("d1"), result=b"1")]
    ).won == {"c1"}
    later = finished_commit(
        "c1", outgoing("d2"), result=b"2", worker="late", status=CallStatus.FAILED
    )
    later.events = (event("c1", "failed"),)
    assert store.traffic.recorder.commit([later, finished_commit("c2")]).won == {"c2"}
    assert store.traffic.calls.result("c1").body == b"1"
    assert store.traffic.calls.get("c1").status is CallStatus.FINISHED
    assert list_unsent(store) == [("d1", 1)]
    assert store.events.list(object="c1") == []


def test_committing_the_same_batch_twice_is_idempotent(store: Store) -> None:
    item = finished_commit("c1", outgoing("d1"))
    item.events = (event("c1", "postrun"),)
    assert (
        store.traffic.recorder.commit([item]).won
        == store.traffic.recorder.commit([item]).won
        == {"c1"}
    )
    assert list_unsent(store) == [("d1", 1)]
    assert len(store.events.list(object="c1")) == 1


def test_one_batch_may_hold_a_call_twice(store: Store) -> None:
    won = store.traffic.recorder.commit(
        [finished_commit("c1", result=b"1"), finished_commit("c1", result=b"2")]
    ).won
    assert won == {"c1"}
    assert store.traffic.calls.result("c1").body == b"1"


def test_empty_commit_only_clears_sent_outbox_entries(store: Store) -> None:
    store.traffic.recorder.commit(
        [finished_commit("c1", outgoing("d1"), outgoing("d2"), outgoing("d3"))]
    )
    others = [outgoing("d2", attempt=2), outgoing("d3", "elsewhere")]
    assert store.traffic.recorder.commit([], sent=[outgoing("d1"), *others]).won == set()
    assert list_unsent(store) == [("d2", 1), ("d3", 1)]
    store.traffic.outbox.mark_sent([outgoing("d2"), outgoing("d3"), outgoing("none")])
    assert list_unsent(store) == []


@pytest.mark.parametrize(
    "status",
    [CallStatus.RECEIVED, CallStatus.RUNNING, CallStatus.RETRYING, CallStatus.WAITING],
)
def test_an_open_call_is_overwritten(store: Store, status: CallStatus) -> None:
    unstarted = {"started_at": None} if status is CallStatus.WAITING else {}
    store.traffic.recorder.begin([call("c1", status=status, worker="before", **unstarted)])
    assert store.traffic.recorder.commit([finished_commit("c1")]).won == {"c1"}
    assert store.traffic.calls.get("c1").worker != "before"


def test_a_call_that_waits_for_its_canvas_is_not_overwritten(store: Store) -> None:
    recorder = store.traffic.recorder
    recorder.begin([call("c1", status=CallStatus.WAITING)])
    recorder.begin([call("c1", status=CallStatus.RUNNING)])
    assert recorder.commit([finished_commit("c1")]).won == set()
    assert recorder.known_calls(["c1"])["c1"].covers(1)


@pytest.mark.parametrize(
    "status",
    [CallStatus.FINISHED, CallStatus.FAILED, CallStatus.CANCELLED, CallStatus.JOINED],
)
def test_terminal_call_is_not_overwritten(store: Store, status: CallStatus) -> None:
    store.traffic.recorder.commit([finished_commit("c1", status=status, worker="before")])
    store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING)])
    assert store.traffic.recorder.commit([finished_commit("c1")]).won == set()
    assert store.traffic.calls.get("c1").status is status


def test_retry_reuses_the_message(store: Store) -> None:
    again = outgoing("c1", "shop.parse.rows", attempt=2)
    retry = finished_commit("c1", again, result=None, status=CallStatus.RETRYING)
    assert store.traffic.recorder.commit([retry]).won == {"c1"}
    assert store.traffic.outbox.list_unsent(LATER, 9) == [again]
    known = Known(status=CallStatus.RETRYING, attempt=1, outgoing=(again,))
    assert store.traffic.recorder.known_calls(["c1"]) == {"c1": known}
    store.traffic.recorder.commit([finished_commit("c1", attempt=2)], sent=[again])
    assert store.traffic.calls.get("c1").attempt == 2
    with pytest.raises(NotFound):
        store.traffic.calls.result("c2")


def test_a_late_retry_does_not_undo_a_later_attempt(store: Store) -> None:
    store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING, attempt=3)])
    late = finished_commit("c1", outgoing("c1", attempt=2), status=CallStatus.RETRYING, attempt=1)
    assert store.traffic.recorder.commit([late]).won == set()
    assert store.traffic.calls.get("c1").attempt == 3
    assert list_unsent(store) == []


def test_the_outbox_of_one_attempt_does_not_hide_another(store: Store) -> None:
    store.traffic.recorder.commit([finished_commit("p", outgoing("c1"))])
    retry = finished_commit("c1", outgoing("c1", attempt=2), status=CallStatus.RETRYING)
    store.traffic.recorder.commit([retry], sent=[])
    store.traffic.recorder.commit([], sent=[outgoing("c1")])
    assert list_unsent(store) == [("c1", 2)]


def test_unrecorded_calls_only_leave_their_messages(store: Store) -> None:
    item = finished_commit("c1", outgoing("d1"))
    item.record = False
    item.events = (event("c1", "postrun"),)
    assert store.traffic.recorder.commit([item]).won == set()
    assert list_unsent(store) == [("d1", 1)]
    assert store.traffic.calls.page(CallFilter()) == ([], 0)
    assert store.events.list() == []


def test_an_unrecorded_call_that_has_a_row_gets_its_outcome(store: Store) -> None:
    store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING)])
    item = finished_commit("c1")
    item.record = False
    store.traffic.recorder.commit([item])
    assert store.traffic.calls.get("c1").status is CallStatus.FINISHED


def test_unstorable_text_is_sanitised(store: Store) -> None:
    failure = Failure(type="E", message="half \ud800 pair", input={"k\ud800": ["\ud800"]})
    item = finished_commit(
        "c1", failure=failure, output="nul \x00 half \udfff", status=CallStatus.FAILED
    )
    item.events = (structs.replace(event("c1", "failed"), note="\x00\ud800"),)
    assert store.traffic.recorder.commit([item]).won == {"c1"}
    found = store.traffic.calls.get("c1")
    assert found.output == "nul \N{REPLACEMENT CHARACTER} half ?"
    assert found.failure is not None
    assert found.failure.message == "half ? pair"
    assert found.failure.input == {"k?": ["?"]}


def test_finished_returns_outcomes_and_unsent_messages(store: Store) -> None:
    store.traffic.recorder.commit(
        [finished_commit("c1", outgoing("d1"), outgoing("d2")), finished_commit("c2")]
    )
    store.traffic.recorder.commit(
        [finished_commit("c3", status=CallStatus.JOINED)], sent=[outgoing("d2")]
    )
    store.traffic.recorder.begin([call("c4", status=CallStatus.RUNNING)])
    known = store.traffic.recorder.known_calls(["c1", "c2", "c3", "c4", "c5"])
    assert known == {
        "c1": Known(status=CallStatus.FINISHED, attempt=1, outgoing=(outgoing("d1"),)),
        "c2": Known(status=CallStatus.FINISHED, attempt=1, outgoing=()),
        "c3": Known(status=CallStatus.JOINED, attempt=1, outgoing=()),
        "c4": Known(status=CallStatus.RUNNING, attempt=1, outgoing=()),
    }
    assert store.traffic.recorder.known_calls([]) == {}


def test_two_workers_race_and_one_wins(store: Store, state_url: str) -> None:
    names = [f"c{number}" for number in range(30)]
    start = threading.Barrier(3)
    won: list[set[CallId]] = []

    def work(worker: str) -> None:
        mine = open_store(state_url)
        start.wait()
        got: set[CallId] = set()
        for some in (names[:10], names[20:], names[10:20]):
            batch = [finished_commit(n, outgoing(f"{n}.{worker}"), worker=worker) for n in some]
            got |= mine.traffic.recorder.commit(batch if worker == "w1" else batch[::-1]).won
        won.append(got)
        mine.close()

    threads = [threading.Thread(target=work, args=(f"w{n}",)) for n in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    assert sorted(id_ for got in won for id_ in got) == sorted(names)
    assert len(list_unsent(store)) == 30


def test_call_is_found_by_id_prefix(store: Store) -> None:
    store.traffic.recorder.commit(
        [finished_commit("abc1"), finished_commit("abd2"), finished_commit("ab")]
    )
    assert store.traffic.calls.get("abc").id == "abc1"
    assert store.traffic.calls.get("ab").id == "ab"
    with pytest.raises(InvalidInput, match="several calls"):
        store.traffic.calls.get("a")
    for missing in ("", "zz"):
        with pytest.raises(NotFound):
            store.traffic.calls.get(missing)


def many(store: Store) -> None:
    store.traffic.recorder.commit(
        [
            finished_commit(
                f"c{n}",
                received_at=NOON + timedelta(seconds=n),
                socket="parse.rows" if n % 2 else "store.save",
                parent="" if n < 4 else "c1",
                status=CallStatus.FAILED if n == 3 else CallStatus.FINISHED,
                failure=Failure(type="KeyError", message="100%_A") if n == 3 else None,
                run_id=RunId(f"r{n // 3}"),
                output="long",
            )
            for n in range(6)
        ]
    )
    store.traffic.recorder.begin(
        [call("open", status=CallStatus.RUNNING, network="stock", run_id="r9")]
    )


@pytest.mark.parametrize(
    ("call_filter", "found"),
    [
        (CallFilter(network="shop"), ["c5", "c4", "c3", "c2", "c1", "c0"]),
        (CallFilter(network="shop", ascending=True, limit=2), ["c0", "c1"]),
        (CallFilter(network="shop", limit=2, offset=1), ["c4", "c3"]),
        (CallFilter(processor="store"), ["c4", "c2", "c0"]),
        (CallFilter(socket="parse.rows", network="shop"), ["c5", "c3", "c1"]),
        (CallFilter(status=(CallStatus.FAILED,)), ["c3"]),
        (CallFilter(status=(CallStatus.FAILED, CallStatus.RUNNING)), ["c3", "open"]),
        (CallFilter(status=(CallStatus.FINISHED,), limit=1), ["c5"]),
        (CallFilter(run_id="r1"), ["c5", "c4", "c3"]),
        (CallFilter(parent="c1"), ["c5", "c4"]),
        (CallFilter(since=NOON + timedelta(seconds=4)), ["c5", "c4"]),
        (CallFilter(until=NOON + timedelta(seconds=1), network="shop"), ["c0"]),
        (CallFilter(text="C4"), ["c4"]),
        (CallFilter(text="100%_a"), ["c3"]),
        (CallFilter(text="keyerror"), ["c3"]),
        (CallFilter(text="1000"), []),
    ],
)
@pytest.mark.slow
def test_listings(store: Store, call_filter: CallFilter, found: list[str]) -> None:
    many(store)
    calls, number = store.traffic.calls.page(call_filter)
    assert ids(calls) == found
    assert store.traffic.calls.count(call_filter) == number
    assert {item.output for item in calls} <= {""}


def test_a_listing_counts_all_of_its_pages(store: Store) -> None:
    many(store)
    assert store.traffic.calls.page(CallFilter(limit=2))[1] == 7
    assert store.traffic.calls.page(CallFilter(processor="store", limit=1, offset=1))[1] == 3


def test_a_run_is_counted(store: Store) -> None:
    store.traffic.recorder.commit(
        [
            finished_commit("a", outgoing("b"), outgoing("c"), outgoing("d")),
            finished_commit("b", status=CallStatus.FAILED),
            finished_commit("c", status=CallStatus.JOINED),
        ]
    )
    store.traffic.recorder.begin([call("d", status=CallStatus.RUNNING)])
    count = RunCount.of(store.traffic.calls.run("run"))
    assert (count.calls, count.outputs, count.failed, count.running) == (3, 3, 1, 1)
    assert not store.traffic.runs.state("run").has_ended
    store.traffic.recorder.commit([finished_commit("d")])
    assert store.traffic.runs.state("run").has_ended
    assert len(store.traffic.calls.run("none")) == 0
    assert ids(store.traffic.calls.run("run")) == ["a", "b", "c", "d"]


def test_network_throughput_is_summed_by_entry(store: Store) -> None:
    over = {"socket": "parse.rows", "plug": "a-b", "duration": 0.5}
    failed = {"status": CallStatus.FAILED, "duration": None}
    store.traffic.recorder.commit([finished_commit("c1", **over), finished_commit("c2", **over)])
    store.traffic.recorder.commit(
        [finished_commit("c3", **over | failed), finished_commit("c4", network="other")]
    )
    found = {(pace.plug, pace.status): pace for pace in store.traffic.rates.pace("shop", NOON)}
    assert found["a-b", CallStatus.FINISHED].calls == 2
    assert found["a-b", CallStatus.FINISHED].seconds == pytest.approx(1.0)
    assert found["a-b", CallStatus.FAILED].seconds == 0
    assert len(found) == 2
    assert store.traffic.rates.pace("shop", LATER) == []


def test_results_of_sockets_in_a_run(store: Store) -> None:
    store.traffic.recorder.commit(
        [
            finished_commit("a", result=b"1"),
            finished_commit("b", result=None),
            finished_commit("c", run_id=RunId("x")),
        ]
    )
    ((found, result),) = store.traffic.calls.results_of("run", ["parse.rows", "none"])
    assert (found.id, result.body, result.call_id) == ("a", b"1", "a")
    assert store.traffic.calls.results_of("run", []) == []


def test_deleting_calls_deletes_dependent_rows(store: Store) -> None:
    many(store)
    store.events.add([event("c3", "failed"), event("c4", "postrun")])
    assert store.traffic.calls.delete(CallFilter(status=(CallStatus.FAILED,))) == 1
    assert [event.object for event in store.events.list(kind="call")] == ["c4"]
    assert store.traffic.calls.delete(CallFilter(limit=1)) == 5
    assert ids(store.traffic.calls.page(CallFilter())[0]) == ["open"]
    assert store.dump()["result"] == []


def test_old_calls_expire_and_open_ones_do_not(store: Store) -> None:
    many(store)
    assert store.traffic.calls.expire(NOON + timedelta(seconds=4), 3) == 3
    assert store.traffic.calls.expire(NOON + timedelta(seconds=4), 99) == 1
    assert ids(store.traffic.calls.page(CallFilter())[0]) == ["c5", "c4", "open"]


FAR = NOON.replace(year=9999)


def claim(id_: str, seconds: int, worker: str = "w1") -> Claim:
    until = NOON + timedelta(seconds=seconds)
    return Claim(
        call_id=CallId(id_), queue="q", message=message(id_), worker=worker, expires_at=until
    )


def test_claims_are_held_and_renewed(store: Store) -> None:
    store.traffic.owners.claim([claim("a", 1), claim("b", 2, "w2")])
    store.traffic.owners.claim([claim("a", 3)])
    assert store.traffic.owners.expired_claims(NOON + timedelta(seconds=9), 9) == [
        claim("b", 2, "w2"),
        claim("a", 3),
    ]
    assert store.traffic.owners.expired_claims(NOON + timedelta(seconds=9), 1) == [
        claim("b", 2, "w2")
    ]
    assert store.traffic.owners.renew("w2", 20) == 1
    assert store.traffic.owners.expired_claims(NOON + timedelta(seconds=9), 9) == [claim("a", 3)]
    store.traffic.recorder.commit([finished_commit("a")])
    assert [found.call_id for found in store.traffic.owners.expired_claims(FAR, 9)] == ["b"]


def test_an_outcome_ends_the_claim(store: Store) -> None:
    store.traffic.owners.claim([claim("a", 1), claim("b", 1)])
    store.traffic.recorder.commit(
        [finished_commit("a"), finished_commit("b", status=CallStatus.RETRYING)]
    )
    assert store.traffic.owners.expired_claims(LATER, 9) == []


def test_expired_claims_are_requeued_once(store: Store) -> None:
    store.traffic.owners.claim([claim("a", 1), claim("b", 1)])
    store.traffic.recorder.commit([finished_commit("b")])
    back = store.traffic.outbox.reissue([claim("a", 1), claim("b", 1)])
    assert store.traffic.outbox.reissue([claim("a", 1)]) == []
    assert back == [outgoing("a", "q", attempt=2, polls=1, again=True)]
    assert store.traffic.outbox.list_unsent(LATER, 9) == back


def test_claim_renewed_meanwhile_is_kept(store: Store) -> None:
    store.traffic.owners.claim([claim("a", 1)])
    stale = store.traffic.owners.expired_claims(LATER, 9)
    store.traffic.owners.renew("w1", 50)
    assert store.traffic.outbox.reissue(stale) == []
    assert list_unsent(store) == []


def test_unsent_begins_with_the_oldest_and_obeys_its_limit(store: Store) -> None:
    for number in range(5):
        store.traffic.recorder.commit([finished_commit(f"c{number}", outgoing(f"d{number}"))])
    found = [item.message.id for item in store.traffic.outbox.list_unsent(LATER, 3)]
    assert found == ["d0", "d1", "d2"]
    assert store.traffic.outbox.list_unsent(NOON, 3) == []


@pytest.mark.slow
def test_large_batches(store: Store) -> None:
    batch = [finished_commit(f"c{n:05}", outgoing(f"d{n}"), result=b"x" * 100) for n in range(3000)]
    assert len(store.traffic.recorder.commit(batch).won) == 3000
    assert (
        store.traffic.recorder.commit([], sent=[outgoing(f"d{n}") for n in range(3000)]).won
        == set()
    )
    assert list_unsent(store) == []


def test_calls_are_sorted_over_all_pages(store: Store) -> None:
    for number, seconds in enumerate((3.0, None, 1.0, 2.0, 1.0)):
        at = NOON + timedelta(seconds=number)
        one = call(f"c{number}", duration=seconds, received_at=at)
        store.traffic.recorder.commit([Finished(call=one)])

    def page(sort: str, offset: int = 0) -> list[str]:
        call_filter = CallFilter(run_id="run", sort=sort, limit=3, offset=offset)
        return ids(store.traffic.calls.page(call_filter)[0])

    assert page("duration") + page("duration", 3) == ["c2", "c4", "c3", "c0", "c1"]
    assert page("-duration") + page("-duration", 3) == ["c0", "c3", "c4", "c2", "c1"]
    assert page("received_at") == ["c0", "c1", "c2"]
    assert page("-received_at") == page("") == ["c4", "c3", "c2"]
    for key in (*SORTED_AT_ONCE, *SORTED_IF_FEW):
        assert len(page(key) + page(key, 3)) == 5


@pytest.mark.parametrize(
    "status", [CallStatus.RUNNING, CallStatus.RETRYING, CallStatus.RECEIVED, None]
)
def test_every_worker_reads_that_a_call_was_cancelled(
    store: Store, status: CallStatus | None
) -> None:
    if status:
        store.traffic.recorder.begin([call("c1", status=status)])
    revision = store.revision()
    store.traffic.cancels.cancel(CallId("c1"))
    store.traffic.cancels.cancel(CallId("c1"))
    assert store.revision() > revision
    assert store.traffic.cancels.cancelled_after(0)[1] == [alone("c1")]
    store.traffic.recorder.commit([finished_commit("c1", status=CallStatus.CANCELLED)])
    with pytest.raises(Refused, match="is cancelled"):
        store.traffic.cancels.cancel(CallId("c1"))


def test_cancelled_run_is_visible_to_workers_until_deleted(store: Store) -> None:
    store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING)])
    store.traffic.recorder.commit(
        [finished_commit("c2"), finished_commit("other", run_id=RunId("goes on"))]
    )
    gone = store.traffic.cancels.cancel_run(RunId("run"))
    assert (gone.calls, gone.values, gone.canvases) == (1, 0, 0)
    assert store.traffic.cancels.cancel_run(RunId("run")) == gone
    place, ended = store.traffic.cancels.cancelled_after(0)
    assert ended == ["run"]
    assert store.traffic.cancels.cancelled_after(place)[1] == []
    assert stored_keys(store, ["goes on", "run"]) == {"run"}
    assert store.traffic.calls.get("c2").status is CallStatus.FINISHED
    assert store.traffic.cancels.forget_dropped(NOON) == 0
    assert store.traffic.cancels.forget_dropped(datetime.max.replace(tzinfo=UTC)) == 1
    assert stored_keys(store, ["run"]) == set()


@pytest.mark.parametrize("release", ["one", "all", "by its agent"])
def test_a_released_claim_keeps_its_message(store: Store, release: str) -> None:
    owners = store.traffic.owners
    owners.claim([claim("a", 50), claim("b", 50, "w2")])
    {
        "one": lambda: owners.release("w1", [CallId("a"), CallId("b")]),
        "all": lambda: owners.release_all("w1"),
        "by its agent": lambda: store.fleet.forget_worker("w1"),
    }[release]()
    found = {found.worker: found.message for found in owners.expired_claims(FAR, 9)}
    assert found == {"": message("a"), "w2": message("b")}
    assert owners.renew("w1", 60) == 0


def test_the_lease_of_a_claimed_call_outlasts_its_outcome(store: Store) -> None:
    """It keeps the scheduler from sending the outputs that the worker is sending."""
    owners = store.traffic.owners
    owners.claim([claim("a", 1)])
    owners.renew("w1", 3600)
    store.traffic.recorder.commit([finished_commit("a")])
    assert owners.lease("w2", [CallId("a")], 60) == set()
    owners.release("w1", [CallId("a")])
    assert store.dump()["call_owner"] == []


def test_pace_counts_a_composing_call_when_its_function_has_ended(store: Store) -> None:
    before = NOON - timedelta(seconds=30)

    def composing(id_: str, **fields: object):
        return finished_commit(id_, outgoing(f"after {id_}"), duration=0.5, **fields)

    store.traffic.recorder.commit([
        composing("open", status=CallStatus.WAITING, started_at=NOON, finished_at=None),
        composing("early", started_at=before, finished_at=LATER),
        composing("batch", socket="store.save", started_at=before, finished_at=LATER),
    ])  # fmt: skip
    paces = store.traffic.rates.pace("shop", NOON, batched=["store.save"])
    assert sorted((pace.status, pace.calls, pace.first) for pace in paces) == [
        (CallStatus.FINISHED, 1, NOON + timedelta(seconds=0.5)),
        (CallStatus.FINISHED, 1, LATER),
    ]
