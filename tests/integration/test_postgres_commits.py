"""What a worker commits is one statement to Postgres, as long as nothing of it is known."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from msgspec.structs import replace

from flowctl.features.reports.services.opened_reports import StoppedClock
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import CallNotes, Committed, Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.states import CallStatus
from flowctl.state.calls import commit
from flowctl.state.db.bulk_sql import delete_rows, insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.drivers import Mode
from flowctl.state.db.postgres_commit import MANY_CALLS, MAX_FAILURES
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support.accounts import Team
from tests.support.canvases import launch_commit, pipeline, step, success_commit
from tests.support.stores import NOON, apply, call, empty, finished_commit, outgoing, shop
from tests.support.transactions import recorded_transactions


@pytest.fixture
def url(postgres_server: PostgresServer) -> str:
    return postgres_server.migrated_database()


@pytest.fixture
def store(url: str) -> Iterator[Store]:
    opened = open_store(url, clock=StoppedClock(NOON))
    opened.migrate()
    yield opened
    opened.close()


@pytest.fixture
def transactions(store: Store) -> list[Mode]:
    return recorded_transactions(store)


def state_of(store: Store) -> tuple[int, list[str], list[str]]:
    ids = [item["id"] for item in store.dump()["call"]]
    return (
        len(store.dump()["event"]),
        sorted(ids),
        [m["message_id"] for m in store.dump()["outbox"]],
    )


def test_new_calls_take_one_statement(store: Store, transactions: list[Mode]) -> None:
    batch: list[Finished] = [finished_commit("c1", outgoing("o1")), finished_commit("c2")]
    assert store.traffic.recorder.commit(batch).won == {"c1", "c2"}
    assert store.traffic.recorder.commit([finished_commit("c3")], sent=batch[0].outgoing).won == {
        "c3"
    }
    assert transactions == []
    assert state_of(store) == (2, ["c1", "c2", "c3"], [])


def test_recorded_calls_use_the_multi_statement_path(
    store: Store, transactions: list[Mode]
) -> None:
    store.traffic.recorder.commit([finished_commit("c1", worker="a")])
    later = [
        finished_commit("c1", outgoing("o1"), worker="b"),
        finished_commit("c2", outgoing("o2")),
    ]
    assert store.traffic.recorder.commit(later).won == {"c2"}
    assert transactions == [Mode.HOT]
    assert state_of(store) == (2, ["c1", "c2"], ["o2"])


def test_a_call_that_a_full_worker_has_returned_takes_one_statement(
    store: Store, transactions: list[Mode]
) -> None:
    recorder = store.traffic.recorder
    recorder.begin([call("child", parent="sender")])
    transactions.clear()

    recorder.commit([replace(finished_commit("returned"), may_have_sent=True)])
    assert transactions == []

    recorder.commit([replace(finished_commit("sender"), may_have_sent=True)])
    assert transactions == [Mode.HOT]
    assert [store.traffic.calls.get(id_).outputs for id_ in ("returned", "sender")] == [0, 1]


def execute(url: str, statement: str) -> int:
    with closing(psycopg2.connect(url)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.rowcount


DEPENDENTS = {
    "call_owner": "INSERT INTO call_owner VALUES ('old', 'w1', 0, 'q', '{}')",
    "firing": "INSERT INTO firing VALUES ('old', 0, 'p.f', '', 'x', '{}', 'application/json')",
}
"""What a long call, a cancellation and a failed join leave in the database."""


@pytest.mark.parametrize("count", [1, MANY_CALLS])
@pytest.mark.parametrize("table", DEPENDENTS)
def test_rows_of_a_call_slow_down_only_its_own_commit(
    url: str, store: Store, transactions: list[Mode], table: str, count: int
) -> None:
    def batch(prefix: str) -> list[Finished]:
        return [finished_commit(f"{prefix}{number}") for number in range(count)]

    execute(url, DEPENDENTS[table])
    assert len(store.traffic.recorder.commit(batch("a")).won) == count
    assert transactions == []
    assert "old" in store.traffic.recorder.commit([*batch("b"), finished_commit("old")]).won
    assert len(store.traffic.recorder.commit(batch("c")).won) == count
    assert transactions == [Mode.HOT]
    assert [row for row in store.dump()[table] if row.get("queue") != ""] == []  # a lease remains


def test_the_commits_of_claimed_calls_do_not_pause_single_statements(
    url: str, store: Store, transactions: list[Mode]
) -> None:
    for number in range(MAX_FAILURES):
        execute(url, DEPENDENTS["call_owner"].replace("old", f"c{number}"))
        store.traffic.recorder.commit([replace(finished_commit(f"c{number}"), has_claim=True)])

    transactions.clear()
    store.traffic.recorder.commit([finished_commit("next")])
    assert transactions == []


def test_a_step_within_a_pipeline_takes_one_statement(
    store: Store, transactions: list[Mode]
) -> None:
    (first,) = store.traffic.recorder.commit(
        [launch_commit(pipeline(*[step()] * 4), 5)]
    ).next_steps["root"]
    (second,) = store.traffic.recorder.commit([success_commit(first)], sent=[first]).next_steps[
        first.message.id
    ]
    transactions.clear()
    (third,) = store.traffic.recorder.commit([success_commit(second)], sent=[second]).next_steps[
        second.message.id
    ]
    assert transactions == []
    assert state_of(store)[2] == [third.message.id]
    store.traffic.cancels.cancel_canvas("root")
    assert store.traffic.recorder.commit([success_commit(third)], sent=[third]).next_steps == {
        third.message.id: ()
    }
    assert state_of(store)[2] == []


def varied_outcomes(count: int) -> list[Finished]:
    """Return outcomes with all that one statement can write."""
    batch = []
    for number in range(count):
        id_, is_failed = f"c{number:03}", number % 2 == 1
        outcome = finished_commit(
            id_, outgoing(f"o{number}"), result=None if is_failed else bytes(range(number)),
            status=CallStatus.FAILED if is_failed else CallStatus.FINISHED,
            failure=Failure(type="Error", message="it's \0") if is_failed else None,
            output=f"%s {number}\0", duration=number / 3, sent_at=None,
        )  # fmt: skip
        outcome.given = keep(Value(b'{"a": "\\u0000"}'))
        outcome.events = (Event(id=0, at=NOON, kind="call", object=id_, action="log", note="{}"),)
        batch.append(outcome)
    return batch


def after_a_call(store: Store, count: int) -> Callable[[], Committed]:
    earlier = finished_commit("earlier", outgoing("sent"), outgoing("unsent"))
    store.traffic.recorder.commit([earlier])
    return lambda: store.traffic.recorder.commit(varied_outcomes(count), sent=earlier.outgoing[:1])


def within_a_pipeline(store: Store) -> Callable[[], Committed]:
    recorder = store.traffic.recorder
    (first,) = recorder.commit([launch_commit(pipeline(*[step()] * 4), 5)]).next_steps["root"]
    (second,) = recorder.commit([success_commit(first)], sent=[first]).next_steps[first.message.id]
    return lambda: recorder.commit([success_commit(second)], sent=[second])


def running(id_: str, worker: str = "w1", attempt: int = 1) -> Call:
    return call(id_, status=CallStatus.RUNNING, finished_at=None, worker=worker, attempt=attempt)


def with_long_calls(store: Store) -> Callable[[], Committed]:
    """One long call ends, one goes on, and two begin; a bystander is leased to another worker."""
    recorder = store.traffic.recorder
    store.traffic.owners.lease("w2", ["bystander"], 60)
    earlier = [running("ends"), running("goes on")]
    ids = [record.id for record in earlier]
    recorder.commit((), notes=CallNotes(worker="w1", running=earlier, leased=ids, lease_seconds=60))

    notes = CallNotes(
        worker="w1", running=[running("small"), running("large")],
        inputs={"small": keep(Value(b"7"))}, leased=["small", "large", "waits"], lease_seconds=60,
        released=["ends"],
    )  # fmt: skip
    batch = [finished_commit("ends", outgoing("o1"), worker="w1"), finished_commit("short")]
    return lambda: recorder.commit(batch, notes=notes)


def test_notes_of_long_calls_take_one_statement(store: Store, transactions: list[Mode]) -> None:
    record = with_long_calls(store)
    assert transactions == [Mode.HOT]  # the bystander
    assert record() == Committed({"ends", "short"}, leased={"small", "large", "waits"})
    assert transactions == [Mode.HOT]

    leases = ["bystander", "ends", "goes on", "small", "large", "waits"]
    assert store.traffic.owners.lease("w3", leases, 60) == {"ends"}


@pytest.mark.parametrize("later", [running("c1", "w2"), running("c1", attempt=2)])
def test_the_record_of_another_start_takes_a_transaction(
    store: Store, transactions: list[Mode], later: Call
) -> None:
    recorder = store.traffic.recorder
    recorder.commit((), notes=CallNotes(worker=later.worker, running=[later]))
    assert transactions == []

    retry = finished_commit("c1", worker="w1", status=CallStatus.RETRYING)
    committed = recorder.commit([retry], notes=CallNotes(worker="w1", released=["c1"]))
    assert transactions == [Mode.HOT]
    assert committed.won == ({"c1"} if later.attempt == 1 else set())


def test_notes_take_one_statement_with_the_account_of_an_agent(
    shared_postgres: PostgresServer,
) -> None:
    with closing(Team(shared_postgres)) as team:
        apply(team.owner, shop())
        team.add("noting_agent", Role.AGENT)
        with team.store("noting_agent") as agent:
            record = with_long_calls(agent)
            transactions = recorded_transactions(agent)
            assert record() == Committed({"ends", "short"}, leased={"small", "large", "waits"})
            assert transactions == []


def test_a_statement_takes_no_lease_of_another_worker(store: Store) -> None:
    store.traffic.owners.lease("w2", ["taken"], 60)
    notes = CallNotes(worker="w1", leased=["free", "taken"], lease_seconds=60)
    for _ in range(2):  # the answer to the first may be lost
        assert store.traffic.recorder.commit((), notes=notes).leased == {"free"}


_ASSIGNED = (
    ("call", "seq"),
    ("event", "id"),
    ("event", "written_by"),
    ("call_owner", "expires_at"),
)


def content(store: Store) -> dict[str, list[Any]]:
    """Return all rows without the numbers that the server assigns."""
    tables = store.dump()
    for table, column in _ASSIGNED:
        for row in tables[table]:
            del row[column]
    return {table: sorted(rows, key=repr) for table, rows in tables.items()}


@pytest.mark.parametrize(
    "prepare",
    [
        partial(after_a_call, count=2),
        partial(after_a_call, count=MANY_CALLS),
        within_a_pipeline,
        with_long_calls,
    ],
    ids=["procedure", "columns", "canvas", "notes"],
)
def test_one_statement_writes_the_same_as_a_transaction(
    store: Store,
    transactions: list[Mode],
    monkeypatch: pytest.MonkeyPatch,
    prepare: Callable[[Store], Callable[[], Committed]],
) -> None:
    results = []
    for limit, expected in ((commit.MAX_ONE_STATEMENT, []), (-1, [Mode.HOT])):
        monkeypatch.setattr(commit, "MAX_ONE_STATEMENT", limit)
        empty(store)
        record = prepare(store)
        transactions.clear()
        committed = record()
        assert transactions == expected
        results.append((committed, content(store)))
    assert results[0] == results[1]


EVENT = {"at": 0, "kind": "k", "object": "", "action": "", "note": "", "network": "", "run_id": ""}
FEATURES: dict[str, tuple[Callable[[Database], object], str]] = {
    "another table": (
        lambda database: insert_new(database, "counter", ("name", "value"), [("new", 7)]),
        "SELECT FROM counter WHERE name = 'new'",
    ),
    "another column": (
        lambda database: insert_new(database, "event", (*EVENT, "id"), [(*EVENT.values(), 777)]),
        "SELECT FROM event WHERE id = 777",
    ),
    "an update": (
        lambda database: database.execute("UPDATE counter SET value = 777"),
        "SELECT FROM counter WHERE value = 777",
    ),
    "a deletion": (
        lambda database: delete_rows(database, "outbox", ("owner",), [("c000",)]),
        "SELECT WHERE NOT EXISTS (SELECT FROM outbox WHERE owner = 'c000')",
    ),
}
"""Code that a feature adds to the commit, and a query that returns a row if it has taken effect."""


@pytest.mark.parametrize("feature", FEATURES)
def test_a_new_kind_of_content_takes_a_transaction(
    url: str, store: Store, transactions: list[Mode], monkeypatch: pytest.MonkeyPatch, feature: str
) -> None:
    addition, effect = FEATURES[feature]
    write_commit = commit.write_commit

    def write_and_extend(database: Database, *args: Any, **options: Any) -> Committed:
        committed = write_commit(database, *args, **options)
        addition(database)
        return committed

    monkeypatch.setattr(commit, "write_commit", write_and_extend)
    assert store.traffic.recorder.commit(varied_outcomes(1)).won == {"c000"}
    assert transactions == [Mode.HOT]
    assert execute(url, effect) > 0


def test_an_upgrade_replaces_the_procedure(postgres_server: PostgresServer) -> None:
    url = postgres_server.database()
    execute(url, (Path(__file__).parents[1] / "released" / "postgres.sql").read_text())
    with closing(open_store(url)) as store:
        store.migrate()
        execute(url, DEPENDENTS["call_owner"])
        begun = recorded_transactions(store)
        assert store.traffic.recorder.commit([finished_commit("new")]).won == {"new"}
    assert begun == []
