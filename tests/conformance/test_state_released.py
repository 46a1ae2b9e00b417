"""A store written by the release with schema 14 opens whole; the files are its dumps."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus, Desired
from flowctl.services import change_log
from flowctl.services.control import open_control
from flowctl.services.networks import undo
from flowctl.state.store import Store, open_store

RELEASED = Path(__file__).parents[1] / "released"


@pytest.fixture
def released_url(state_url: str, tmp_path: Path, request: pytest.FixtureRequest) -> str:
    """The URL of a store of the release."""
    if state_url.startswith("sqlite"):
        file = tmp_path / "state.db"
        with closing(sqlite3.connect(file)) as connection:
            connection.executescript((RELEASED / "sqlite.sql").read_text())
        return f"sqlite:///{file}"
    import psycopg2

    url = str(request.getfixturevalue("postgres_empty_url"))
    with closing(psycopg2.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute((RELEASED / "postgres.sql").read_text())
        connection.commit()
    return url


@pytest.fixture
def released(released_url: str) -> Iterator[Store]:
    """The store, migrated."""
    with closing(open_store(released_url)) as store:
        assert store.schema()[0] == 14
        store.migrate()
        yield store


@pytest.mark.slow
def test_database_of_the_released_version_opens_intact(released: Store) -> None:
    released.check_schema()
    (network,) = released.flows.networks()
    processors = {item.name: item for item in released.flows.processors(network.name)}
    assert {name: item.spec.concurrency for name, item in processors.items()} == {
        "parse": 3, "price": 1, "store": 1,
    }  # fmt: skip
    assert processors["store"].requested_status is Desired.STOPPED
    assert processors["price"].spec.env == {"CURRENCY": "EUR"}
    calls, _ = released.traffic.calls.page(CallFilter(limit=100))
    assert len(calls) == 9
    (failed,) = (call for call in calls if call.status is CallStatus.FAILED)
    assert (failed.socket, failed.attempt) == ("price.total", 3)
    first = min(calls, key=lambda call: call.started_at)
    assert json.loads(released.traffic.calls.result(first.id).body) == ["1", "2.5", "3"]
    workers = released.fleet.workers()
    assert {worker.executors for worker in workers} == {1, 3}
    assert {(worker.generation, worker.requested_restarts) for worker in workers} == {(-1, -1)}
    assert {worker.call_report for worker in workers} == {None}


def test_a_change_made_with_the_release_can_be_undone(
    released: Store, released_url: str, tmp_path: Path
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": released_url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        stopped = change_log.history(control)[0]
        assert stopped.command == "flowctl stop store --wait"
        undo.undo(control.for_user("cli", "flowctl undo"), stopped.id)
    assert released.flows.processor("store", "shop").requested_status is Desired.RUNNING
