"""Tags of runs in both databases: the search by tags and keys, and their deletion."""

import re
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.tags import Tag, TagRow
from flowctl.model.ids import keyed_call_id
from flowctl.state.db.drivers import Mode
from flowctl.state.records import tags as stored_tags
from flowctl.state.store import Store, open_store
from tests.support import stores

SAVE = "store.save"


def given(run: str, name: str, value: str, network: str = "shop") -> TagRow:
    return run, name, value, "", network, SAVE, run


def from_input(run: str, name: str, value: str) -> TagRow:
    return run, name, "", value, "shop", SAVE, run


def found(store: Store, *selector: str, network: str = "", limit: int = 10) -> list[str]:
    return [match.run_id for match in store.tags.matches(selector, network, limit)]


def record(store: Store, call_id: str, run: str) -> None:
    store.traffic.recorder.commit([Finished(call=stores.call(call_id, run_id=run))])


@pytest.mark.parametrize("few", [1, 500])
def test_a_selector_finds_the_runs_that_match_all_its_parts(
    store: Store, few: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stored_tags, "FEW", few)
    stores.apply(store, stores.shop())
    store.renaming.network("shop", "mail", [])  # tags of a network that exists stay in it
    runs = {
        "a": [given("a", "order", "1"), given("a", "shop", "ch")],
        "b": [from_input("b", "order", "1"), given("b", "shop", "de")],
        "c": [given("c", "user", "1"), from_input("c", "shop", "ch")],
        "d": [given("d", "order", "1", "post"), given("d", "shop", "ch", "post")],
    }
    for minutes, (run, rows) in enumerate(runs.items()):
        store.tags.add(rows * 2, stores.NOON + timedelta(minutes=minutes))
        record(store, f"{run}2", run)
    assert found(store, "1") == ["d", "c", "b", "a"]
    assert found(store, "1", limit=2) == ["d", "c"]
    assert found(store, "order=1", network="shop") == ["b", "a"]
    assert found(store, "order=1", "shop=ch") == ["d", "a"]
    assert found(store, "order=1", "shop=fr") == found(store, "order=01") == []
    assert found(store.limit_to(["post"]), "1") == ["d"]
    assert found(store.limit_to(["mail"]), "1") == ["c", "b", "a"]  # under its former name
    which = CallFilter(tags=("1", "ch"), network="shop", since=stores.NOON - timedelta(days=1))
    assert {call.id for call in store.traffic.calls.page(which)[0]} == {"a2", "c2", "d2"}


def test_runs_with_a_value_in_several_tags_are_all_found(store: Store) -> None:
    runs = [f"r{number:03}" for number in range(400)]
    rows = [given(run, name, "ann") for run in runs for name in ("buyer", "payer", "receiver")]
    store.tags.add(rows, stores.NOON)
    assert sorted(found(store, "ann", limit=401)) == runs


def test_sqlite_finds_the_calls_of_a_tag_without_reading_their_network(tmp_path: Path) -> None:
    with closing(open_store(f"sqlite:///{tmp_path}/state.db")) as store:
        stores.migrate(store)
        stores.apply(store, stores.shop())
        store.tags.add([given(f"r{number}", "order", "1") for number in range(50)], stores.NOON)
        database, statements = store.tags.database, list[str]()
        connection = database.run(lambda: database.cursor().connection, Mode.READ)
        connection.set_trace_callback(statements.append)
        for reader in (store, store.limit_to(["shop"])):
            reader.traffic.calls.page(CallFilter(tags=("1",), network="shop", status=("failed",)))
        connection.set_trace_callback(None)
        plans = [
            row[-1]
            for sql in statements
            if '"call"' in sql
            for row in connection.execute(f"EXPLAIN QUERY PLAN {sql}")
        ]
    assert any("call_run" in plan for plan in plans)
    assert not [plan for plan in plans if re.search("SCAN (t1|.*call)|call_(network|status)", plan)]


def test_a_tag_that_is_given_and_in_the_input_counts_as_given(store: Store) -> None:
    rows = [
        from_input("a", "order", "1"),
        given("a", "order", "1"),
        from_input("a", "city", "Bern"),
    ]
    store.tags.add(rows, stores.NOON)
    store.tags.copy({"a": {"b": {Tag("order", "1"): "b", Tag("city", "Bern"): "b"}}}, "shop", SAVE)
    expected = [Tag("city", "Bern", from_input=True), Tag("order", "1")]
    assert store.tags.of_run("a", 10) == store.tags.of_run("b", 10) == expected


def test_a_key_finds_its_run_also_after_a_renaming(store: Store) -> None:
    stores.apply(store, stores.shop())
    record(store, keyed_call_id(f"shop.{SAVE}", "k-1"), "a")
    store.tags.add([given("a", "order", "1"), given("b", "order", "1")], stores.NOON)
    assert found(store, "k-1") == found(store, "order=1", "k-1") == ["a"]
    assert found(store, "k-2") == []
    store.renaming.network("shop", "mall", [])
    assert [match.key for match in store.tags.matches(("k-1",), "", 10)] == ["k-1"]


def test_tags_follow_a_renamed_network(store: Store) -> None:
    stores.apply(store, stores.shop())
    record(store, "a", "a")
    in_future = stores.NOON + timedelta(days=36500)
    store.tags.add([given("a", "order", "1"), given("b", "order", "1")], in_future)
    store.renaming.network("shop", "mall", [])
    assert found(store, "1", network="mall") == ["b", "a"]
    assert "b" not in found(store, "1", network="shop")


def test_a_renaming_keeps_the_tags_of_networks_with_one_name_apart(store: Store) -> None:
    stores.apply(store, stores.shop())
    store.tags.add([given("first", "order", "1")], store.tags.database.clock.now())
    record(store, "first", "first")
    store.renaming.network("shop", "mall", [])
    store.tags.add([given("late", "order", "1")], store.tags.database.clock.now())
    stores.apply(store, stores.shop())
    store.tags.add([given("second", "order", "1")], store.tags.database.clock.now())
    store.renaming.network("mall", "market", [])
    store.renaming.network("shop", "mall", [])
    assert found(store.limit_to(["mall"]), "1") == ["second"]
    assert found(store.limit_to(["market"]), "1") == ["late", "first"]


def test_tags_are_deleted_with_the_last_call_of_their_run(store: Store) -> None:
    store.tags.add([given(run, "order", "1") for run in "abc"], stores.NOON)
    for call_id, run in ("a1", "a"), ("a2", "a"), ("b1", "b"):
        record(store, call_id, run)
    for call_id, left in ("a1", ["c", "b", "a"]), ("a2", ["c", "b"]):
        assert store.traffic.calls.delete(CallFilter(text=call_id)) == 1
        assert found(store, "1") == left
    later = stores.NOON + timedelta(days=1)
    store.tags.expire(later, "", ["shop.other.socket"])
    assert found(store, "1") == ["c", "b"]
    store.tags.expire(later, "", [f"shop.{SAVE}"])
    assert found(store, "1") == ["b"]


def test_runs_that_were_expected_to_be_new_may_have_their_tags_already(store: Store) -> None:
    rows = [from_input(f"r{number:03}", "order", "1") for number in range(230)]
    store.tags.add_new(rows[150:151], stores.NOON)
    store.tags.add_new(rows, stores.NOON)
    assert sorted(found(store, "1", limit=300)) == [row[0] for row in rows]
