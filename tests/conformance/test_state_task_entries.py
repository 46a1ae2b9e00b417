"""The entries of the result backend for Celery, in both databases."""

from datetime import timedelta

from flowctl.base.clock import SystemClock
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.portable.celery.entries import BEAT, DELETED, SIZED, Entry, chord_id, sends_id
from flowctl.state.store import Store
from tests.support.stores import apply, call, finished_commit, outgoing, shop

CHORD = chord_id("group")


def part(name: str) -> Finished:
    finished = finished_commit(name)
    finished.entries = [Entry(f"{CHORD}/part/{name}", number=-1), Entry(f"{CHORD}/body")]
    joining = call(f"join-{name}", status=CallStatus.QUEUED), outgoing(f"join-{name}")
    finished.chord_call = {CHORD: joining}.__getitem__
    return finished


def states(store: Store, network: str, *ids: str) -> dict[str, str]:
    records = store.traffic.entries.records(network, ids, is_confined=True)
    return {record.id: record.state or record.result for record in records}


def test_only_the_commit_of_the_last_part_completes_a_chord(store: Store) -> None:
    entries, commit = store.traffic.entries, store.traffic.recorder.commit
    entries.write("shop", [Entry(f"{CHORD}/added/1", number=1)])
    assert not commit([part("a")]).next_steps  # the size is not known yet
    for _ in range(2):
        entries.write("shop", [Entry(f"{CHORD}/size", number=SIZED + 3)])
    assert not commit([part("a"), part("b")]).next_steps
    assert commit([part("c"), part("d")]).next_steps == {"d": (outgoing("join-d"),)}
    assert not commit([part("d")]).next_steps
    assert store.traffic.outbox.unsent_message("join-d") == outgoing("join-d")
    assert store.traffic.calls.get("join-d").status is CallStatus.QUEUED
    assert len(entries.members("shop", CHORD)) == 7
    entries.write("shop", [Entry(CHORD, DELETED)])
    assert not store.dump()["task_entry"]


def test_entries_belong_to_their_network(store: Store) -> None:
    apply(store, shop())
    finished = finished_commit("a")
    finished.result = Value(b"7")
    store.traffic.recorder.commit([finished])
    store.traffic.entries.write("shop", [Entry("b", "STARTED"), Entry("b", "PROGRESS")])
    assert states(store, "shop", "a", "b", "c") == {"a": "7", "b": "PROGRESS"}
    assert states(store, "mail", "a", "b") == {}
    store.renaming.network("shop", "store", [])
    assert states(store, "store", "b") == {"b": "PROGRESS"}


def test_only_the_first_send_of_a_task_gets_its_own_call_id(store: Store) -> None:
    apply(store, shop())
    store.traffic.recorder.commit([finished_commit("ended")])
    claim = store.traffic.entries.claim
    ids = claim("shop", [("a", True), ("a", True), ("ended", True), ("b", False)])
    ids += claim("shop", [("a", True)]) + claim("mail", [("a", True)])
    assert (ids[0], len({*ids, "ended", "b"})) == ("a", 8)
    assert len(store.traffic.entries.members("shop", sends_id("a"))) == 3


def test_retention_keeps_the_records_of_beat(store: Store) -> None:
    store.traffic.entries.write("shop", [Entry("old", "PROGRESS"), Entry("times", BEAT)])
    store.traffic.entries.expire(SystemClock().now() + timedelta(days=1))
    assert states(store, "shop", "old", "times") == {"times": BEAT}


def test_retention_keeps_the_old_parts_of_a_chord_that_advances(store: Store) -> None:
    entries = store.traffic.entries
    entries.write("shop", [Entry("old", "PROGRESS"), Entry(f"{CHORD}/part/a", number=-1)])
    between = SystemClock().now() + timedelta(microseconds=1)
    entries.write("shop", [Entry(f"{CHORD}/part/b", number=-1)])
    entries.expire(between)
    assert (states(store, "shop", "old"), len(entries.members("shop", CHORD))) == ({}, 2)
    entries.expire(between + timedelta(days=1), "shop")
    assert not store.dump()["task_entry"]
