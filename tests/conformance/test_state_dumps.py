"""Dumps move everything between databases, of the same system or another."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.errors import InvalidInput, Refused, SchemaMismatch
from flowctl.model.calls.messages import UNKNOWN_SENDER, Failure
from flowctl.model.cluster.retention import Age
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support import stores


@pytest.fixture
def dump(store: Store) -> list[str]:
    """The lines of a dump with every kind of value."""
    stores.apply(store, stores.shop())
    stores.beat(store, "h1")
    commit = partial(stores.finished_commit, sender=UNKNOWN_SENDER)  # as older schemas have it
    store.traffic.recorder.commit([commit(f"c{n}", result=b"\x00\xff") for n in range(5)])
    failure = Failure(type="ValueError", message="ü 😀\n")
    failed = commit("c9", status=CallStatus.FAILED, failure=failure)
    store.traffic.recorder.commit([failed])
    return dump_lines(store)


@pytest.fixture(params=["sqlite", "postgres"])
def other(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    """An empty database of either system."""
    is_file = request.param == "sqlite"
    url = (
        f"sqlite:///{tmp_path}/other.db"
        if is_file
        else request.getfixturevalue("postgres_empty_url")
    )
    with closing(open_store(url)) as opened:
        yield opened


def dump_lines(store: Store) -> list[str]:
    chunks: list[bytes] = []
    store.dumps.dump(chunks.append)
    return b"".join(chunks).decode().splitlines()


def rows_of(lines: list[str]) -> dict[str, list[str]]:
    """Return the rows by table; the systems differ in their order and in `false` for 0."""
    found: dict[str, list[str]] = {}
    for line in map(json.loads, lines[1:-1]):
        if isinstance(line, dict):
            rows = found.setdefault(line["table"], [])
        else:
            rows.append(json.dumps([int(value) if value in (0, 1) else value for value in line]))
    return {table: sorted(rows) for table, rows in found.items()}


@pytest.mark.slow
def test_a_loaded_database_equals_the_dumped_one(dump: list[str], other: Store) -> None:
    rows = other.dumps.load(iter(dump), "dump")
    assert (rows["call"], rows["processor"], rows["agent"]) == (6, 2, 1)
    assert rows_of(dump_lines(other)) == rows_of(dump)
    assert other.traffic.calls.result("c1").body == b"\x00\xff"
    other.check_schema()


@pytest.mark.slow
def test_new_rows_are_numbered_after_the_loaded_ones(
    dump: list[str], store: Store, other: Store
) -> None:
    last = store.events.list(newest=True, limit=1)[0].id
    other.dumps.load(iter(dump), "dump")
    other.traffic.recorder.commit([stores.finished_commit("later")])
    stores.beat(other, "h2")
    assert other.events.list(newest=True, limit=1)[0].id > last


@pytest.mark.slow
def test_a_dump_of_an_older_schema_is_migrated(dump: list[str], store: Store, other: Store) -> None:
    with closing(sqlite3.connect(":memory:")) as released:
        released.executescript((Path(__file__).parents[1] / "released/sqlite.sql").read_text())
        query = "SELECT t.name, c.name FROM sqlite_master AS t, pragma_table_info(t.name) AS c"
        known = set(released.execute(query))
    older, kept = [json.dumps(json.loads(dump[0]) | {"schema": 14})], list[int]()
    for line in dump[1:-1]:
        part = json.loads(line)
        if isinstance(part, dict):
            kept = [i for i, name in enumerate(part["columns"]) if (part["table"], name) in known]
            part["columns"] = [part["columns"][i] for i in kept]
            part["binary"] = [name for name in part.get("binary", ()) if name in part["columns"]]
        else:
            part = [part[i] for i in kept]
        older += [json.dumps(part)] if kept else []
    rows = sum(line.startswith("[") for line in older)  # without those of later tables
    older.append(json.dumps(json.loads(dump[-1]) | {"rows": rows}))
    other.dumps.load(iter(older), "dump")
    other.check_schema()
    loaded, dumped = rows_of(dump_lines(other)), rows_of(dump)
    derived = {"processor": [], "finished_count": [], "previous_queue": [], "retention": []}
    assert other.retention.ages() == store.retention.ages()
    assert loaded | derived == dumped | derived
    assert other.traffic.runs.state("run").finished == store.traffic.runs.state("run").finished == 5
    assert len(loaded["previous_queue"]) == len(loaded["socket"]) + len(loaded["plug"])
    # The fixture writes no history, from which the migration could take the versions.
    unnumbered = [structs.replace(item, network_version=0) for item in store.flows.processors()]
    assert other.flows.processors() == unnumbered


def test_a_database_with_content_is_refused(dump: list[str], store: Store) -> None:
    with pytest.raises(Refused, match="is not empty: its table network has rows"):
        store.dumps.load(iter(dump), "dump")
    assert rows_of(dump_lines(store)) == rows_of(dump)


@pytest.mark.slow
def test_settings_without_a_network_are_kept(dump: list[str], other: Store) -> None:
    other.migrate()
    other.retention.set_age(Age(kind="calls", seconds=5, who="ana"))
    with pytest.raises(Refused, match="its table retention has rows"):
        other.dumps.load(iter(dump), "dump")
    assert [age.who for age in other.retention.ages()] == ["ana"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda lines: [], "dump:1: it is empty"),
        (lambda lines: lines[:9], "dump:10: the dump ends too early"),
        (lambda lines: [line for line in lines if '"c2"' not in line], "were written"),
        (lambda lines: ["name,socket", *lines[1:]], "dump:1: not a line of `flowctl db dump`"),
        (lambda lines: [lines[0], '{"table":"x","columns":["a"]}', *lines[1:]], 'no table "x"'),
        (
            lambda lines: [lines[0], lines[1].replace('"value"', '"v\\" --"'), *lines[2:]],
            'table counter has no column "v" --"',
        ),
    ],
)
def test_a_damaged_dump_changes_nothing(
    change: object, message: str, dump: list[str], tmp_path: Path
) -> None:
    with closing(open_store(f"sqlite:///{tmp_path}/other.db")) as other:
        with pytest.raises(InvalidInput) as caught:
            other.dumps.load(iter(change(dump)), "dump")
        assert message in str(caught.value)
        assert other.schema()[0] == 0


def test_a_dump_of_a_newer_flowctl_is_refused(dump: list[str], tmp_path: Path) -> None:
    newer = json.dumps(json.loads(dump[0]) | {"schema": 999})
    url = f"sqlite:///{tmp_path}/other.db"
    with closing(open_store(url)) as other, pytest.raises(SchemaMismatch, match="version 999"):
        other.dumps.load(iter([newer, *dump[1:]]), "dump")
