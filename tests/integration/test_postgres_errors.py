"""What Postgres can never store is reported as bad input, and not repeated."""

import random
from collections.abc import Iterator

import pytest

from flowctl.errors import FlowError, InvalidInput, Unavailable
from flowctl.model.ids import CallId
from flowctl.state.backends.postgres import PostgresDriver
from flowctl.state.store import Store, open_store
from tests.support.stores import finished_commit


@pytest.fixture(scope="module")
def store(postgres_url: str) -> Iterator[Store]:
    opened = open_store(postgres_url)
    opened.migrate()
    yield opened
    opened.drop()
    opened.close()


def test_an_id_that_no_index_can_hold_is_bad_input(store: Store) -> None:
    text = "".join(random.Random(1).choices("0123456789abcdef", k=20_000))
    with pytest.raises(InvalidInput, match="index row") as caught:
        store.traffic.recorder.commit([finished_commit("a", parent=CallId(text))])
    assert not isinstance(caught.value, Unavailable)
    assert store.traffic.recorder.commit([finished_commit("a", parent=CallId(text[:255]))]).won == {
        "a"
    }


@pytest.mark.parametrize(
    ("sql", "is_final"),
    [
        ("SELECT 1 / 0", True),
        ("SELECT 'x'::int", True),
        ("SELECT (SELECT 1 UNION SELECT 2)", True),
        (f"SELECT {'1,' * 2000} 1", True),  # program limit exceeded
        ("SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)", False),
        ("DO $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = '53100'; END $$", False),
        ("DO $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = '58030'; END $$", False),
    ],
    ids=lambda value: str(value)[:50],
)
def test_only_retryable_errors_count_as_unavailable(
    postgres_url: str, sql: str, is_final: bool
) -> None:
    driver = PostgresDriver(postgres_url)
    connection = driver.connect()
    try:
        with pytest.raises(driver.errors) as caught:
            connection.cursor().execute(f"BEGIN; {sql}")
    finally:
        driver.hang_up(connection)
    error = driver.understand(caught.value).error
    assert isinstance(error, FlowError)
    assert isinstance(error, Unavailable) is not is_final
