"""What a worker commits is one statement to Postgres, as long as nothing of it is known."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from flowctl.model.calls.commits import Finished
from flowctl.state.db.drivers import Mode
from flowctl.state.db.postgres_commit import MANY_CALLS
from flowctl.state.store import Store, open_store
from tests.canvases import done, launched, pipeline, step
from tests.servers.postgres import PostgresServer
from tests.stores import finished, outgoing

pytestmark = pytest.mark.postgres


@pytest.fixture
def url(postgres_server: PostgresServer) -> str:
    return postgres_server.database()


@pytest.fixture
def store(url: str) -> Iterator[Store]:
    opened = open_store(url)
    opened.migrate()
    yield opened
    opened.close()


@pytest.fixture
def transactions(store: Store) -> list[Mode]:
    return recorded_transactions(store)


def recorded_transactions(store: Store) -> list[Mode]:
    """Return a list of the transactions that are made of several statements, as they begin."""
    begun: list[Mode] = []
    driver = store._database.driver
    begin = driver.begin

    def noted(cursor: Any, mode: Mode) -> str:
        begun.append(mode)
        return begin(cursor, mode)

    driver.begin = noted
    return begun


def state_of(store: Store) -> tuple[int, list[str], list[str]]:
    ids = [each["id"] for each in store.dump()["call"]]
    return (
        len(store.dump()["event"]),
        sorted(ids),
        [m["message_id"] for m in store.dump()["outbox"]],
    )


def test_new_calls_take_one_statement(store: Store, transactions: list[Mode]) -> None:
    batch: list[Finished] = [finished("c1", outgoing("o1")), finished("c2")]
    assert store.traffic.recorder.commit(batch).won == {"c1", "c2"}
    assert store.traffic.recorder.commit([finished("c3")], sent=batch[0].outgoing).won == {"c3"}
    assert transactions == []
    assert state_of(store) == (2, ["c1", "c2", "c3"], [])


def test_what_is_on_record_takes_the_way_of_many_statements(
    store: Store, transactions: list[Mode]
) -> None:
    store.traffic.recorder.commit([finished("c1", worker="a")])
    later = [finished("c1", outgoing("o1"), worker="b"), finished("c2", outgoing("o2"))]
    assert store.traffic.recorder.commit(later).won == {"c2"}
    assert transactions == [Mode.HOT]
    assert state_of(store) == (2, ["c1", "c2"], ["o2"])


def execute(url: str, statement: str) -> None:
    with closing(psycopg2.connect(url)) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement)


DEPENDENTS = {
    "claim": "INSERT INTO claim VALUES ('old', 'q', '{}', 'w1', 0)",
    "cancel": "INSERT INTO cancel VALUES ('old', 0)",
    "firing": "INSERT INTO firing VALUES ('old', 0, 'p.f', '', 'x', '{}', 'application/json')",
}
"""What a long call, a cancellation and a failed join leave in the database."""


@pytest.mark.parametrize("count", [1, MANY_CALLS])
@pytest.mark.parametrize("table", DEPENDENTS)
def test_rows_of_a_call_slow_down_only_its_own_commit(
    url: str, store: Store, transactions: list[Mode], table: str, count: int
) -> None:
    def batch(prefix: str) -> list[Finished]:
        return [finished(f"{prefix}{number}") for number in range(count)]

    execute(url, DEPENDENTS[table])
    assert len(store.traffic.recorder.commit(batch("a")).won) == count
    assert transactions == []
    assert "old" in store.traffic.recorder.commit([*batch("b"), finished("old")]).won
    assert len(store.traffic.recorder.commit(batch("c")).won) == count
    assert transactions == [Mode.HOT]
    assert store.dump()[table] == []


def test_a_step_within_a_pipeline_takes_one_statement(
    store: Store, transactions: list[Mode]
) -> None:
    (first,) = store.traffic.recorder.commit([launched(pipeline(*[step()] * 4), 5)]).next_steps[
        "root"
    ]
    (second,) = store.traffic.recorder.commit([done(first)], sent=[first]).next_steps[
        first.message.id
    ]
    transactions.clear()
    (third,) = store.traffic.recorder.commit([done(second)], sent=[second]).next_steps[
        second.message.id
    ]
    assert transactions == []
    assert state_of(store)[2] == [third.message.id]
    store.traffic.cancels.cancel_canvas("root")
    assert store.traffic.recorder.commit([done(third)], sent=[third]).next_steps == {
        third.message.id: ()
    }
    assert state_of(store)[2] == []


def test_an_upgrade_replaces_the_procedure(url: str) -> None:
    execute(url, (Path(__file__).parents[1] / "released" / "postgres.sql").read_text())
    with closing(open_store(url)) as store:
        store.migrate()
        execute(url, DEPENDENTS["claim"])
        begun = recorded_transactions(store)
        assert store.traffic.recorder.commit([finished("new")]).won == {"new"}
    assert begun == []
