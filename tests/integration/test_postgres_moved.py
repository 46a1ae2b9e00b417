"""A database that `pg_restore` moved to a new server, whose transaction IDs begin low again."""

from __future__ import annotations

from contextlib import closing

import psycopg2

from flowctl.model.calls.calls import Event
from flowctl.state.store import Store, open_store
from tests import stores


def read_objects(store: Store, name: str) -> list[str]:
    """Return the objects of the events after the position of a reader."""
    position = store.events.cursor(name)
    assert position is not None
    return [event.object for _, event in store.events.stream(position)]


def test_events_are_shown_after_a_migration(postgres_empty_url: str) -> None:
    with closing(open_store(postgres_empty_url)) as store:
        store.migrate()

        def add(name: str) -> None:
            event = Event(
                id=0, at=stores.NOON, kind="test", object=name, action="made", note="", network="", run_id="",
            )  # fmt: skip
            store.events.add([event])

        add("read")
        store.events.advance("reader", store.events.mark())
        add("unread")
        with closing(psycopg2.connect(postgres_empty_url)) as server, server.cursor() as cursor:
            cursor.execute("UPDATE event SET written_by = '99999999999'")
            cursor.execute("UPDATE counter SET value = 99999999999 WHERE name = 'reader.writer'")
            server.commit()
        add("new")
        assert read_objects(store, "reader") == []
        assert store.migrate() == []
        add("newer")
        assert "unread" in read_objects(store, "reader")
        assert "read" not in read_objects(store, "reader")
        assert read_objects(store, "reader")[-1] == "newer"
