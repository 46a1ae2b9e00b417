"""A database that a dump moved to a new server, whose transaction IDs begin low again."""

from collections.abc import Iterator
from contextlib import closing

import psycopg2
import pytest

from flowctl.model.calls.call_events import Mark
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.access import Role
from flowctl.state.db import transaction_ids
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.cluster import until

AHEAD = 99_999_999_999


def add(store: Store, name: str) -> None:
    store.events.add([Event(id=0, at=stores.NOON, kind="test", object=name, action="", note="")])
    until(
        lambda: store.events.first_held_at() is None, "no transaction of autovacuum holds it back"
    )


def read_after(store: Store, position: Mark | None) -> list[str]:
    assert position is not None
    return [event.object for _, event in store.events.stream(store.events.relocate(position))]


def execute(url: str, statement: str) -> None:
    with closing(psycopg2.connect(url)) as server, server.cursor() as cursor:
        cursor.execute(statement)
        server.commit()


@pytest.fixture
def moved(postgres_empty_url: str) -> Iterator[Store]:
    """A store whose reader has one event left from the old server, and one from the new one."""
    with closing(open_store(postgres_empty_url)) as store:
        store.migrate()
        for name in ("first", "read", "unread"):
            add(store, name)
        execute(postgres_empty_url, f"UPDATE event SET written_by = ({AHEAD} + id)::text::xid8")
        store.events.advance("reader", Mark(AHEAD + 2, 2))
        add(store, "new")
        yield store


def test_readers_continue_where_they_were(moved: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transaction_ids, "BATCH", 2)
    assert read_after(moved, moved.events.cursor("reader")) == []
    assert moved.events.has_moved()
    assert moved.events.first_held_at() is None
    assert moved.events.correct_moved()
    add(moved, "newer")
    assert read_after(moved, moved.events.cursor("reader")) == ["unread", "new", "newer"]
    assert read_after(moved, Mark(AHEAD + 3, 3)) == ["new", "newer"]
    assert not moved.events.correct_moved()


def test_a_migration_corrects_the_events(moved: Store) -> None:
    assert moved.migrate() == []
    assert read_after(moved, moved.events.cursor("reader")) == ["unread", "new"]


def test_an_unread_event_with_a_lower_id_is_not_skipped(
    moved: Store, postgres_empty_url: str
) -> None:
    execute(postgres_empty_url, f"UPDATE event SET written_by = '{AHEAD + 9}' WHERE id = 1")
    moved.events.correct_moved()
    assert "first" in read_after(moved, moved.events.cursor("reader"))


def test_a_reader_of_the_new_server_gets_no_moved_events(moved: Store) -> None:
    moved.events.advance("later", moved.events.mark())
    moved.events.correct_moved()
    assert read_after(moved, moved.events.cursor("later")) == []


def test_a_position_is_found_after_the_new_server_has_passed_it(moved: Store) -> None:
    moved.events.correct_moved()
    assert read_after(moved, Mark(moved.events.mark().writer, 2)) == ["unread", "new"]


def test_a_position_is_found_when_its_events_have_expired(
    moved: Store, postgres_empty_url: str
) -> None:
    execute(postgres_empty_url, "DELETE FROM event WHERE id <= 3")
    assert read_after(moved, moved.events.cursor("reader")) == ["new"]


def test_the_account_of_a_scheduler_may_correct_the_events(shared_postgres: PostgresServer) -> None:
    with closing(Team(shared_postgres)) as team:
        team.add("moved_scheduler", Role.SCHEDULER)
        with team.store("moved_scheduler") as store:
            add(store, "old")
            team.superuser(f"UPDATE event SET written_by = '{AHEAD}'")
            assert store.events.correct_moved()
            assert read_after(store, Mark())[-1] == "old"
