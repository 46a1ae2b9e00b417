"""The stream of events: everything once, in an order in which nothing appears late, on both databases."""

import threading
from contextlib import closing

import psycopg2
import pytest
from msgspec import structs

from flowctl.model.calls.call_events import Mark, parse_mark
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.event_documents import documents
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support.stores import NOON, call, finished_commit


def steps(store: Store, after: Mark) -> list[tuple[str, int, str]]:
    """What was told after a mark: call, attempt and step."""
    return [
        (document["name"], document["attempt"], document["action"])
        for mark, event in store.events.stream(after)
        for _, document in documents(mark, event)
        if document["channel"].endswith(".task")
    ]


def test_commit_emits_three_events_per_call_that_listings_omit(store: Store) -> None:
    before = store.events.mark()
    store.traffic.recorder.commit(
        [finished_commit("c1"), finished_commit("c2", status=CallStatus.FAILED)]
    )
    store.traffic.recorder.commit([finished_commit("c1")])
    assert steps(store, before) == [
        (name, 1, step) for name in ("c1", "c2") for step in ("received", "prerun", "postrun")
    ]
    assert store.events.list() == []
    assert steps(store, store.events.mark()) == []
    assert steps(store, store.events.mark(NOON))
    assert parse_mark(str(before)) == before


def test_only_transactions_that_can_write_events_delay_the_stream(
    postgres_module_url: str, postgres_empty_url: str
) -> None:
    with closing(open_store(postgres_module_url)) as store:
        store.migrate()
        for url, is_held in ((postgres_empty_url, False), (postgres_module_url, True)):
            before = store.events.mark()
            with closing(psycopg2.connect(url)) as other:
                other.cursor().execute("SELECT pg_current_xact_id()")
                event = Event(id=0, at=NOON, kind="queue", object=str(is_held), action="", note="")
                store.events.add([event])
                assert len(store.events.stream(before)) == (0 if is_held else 1)
                assert store.events.first_held_at() == (NOON if is_held else None)
                assert store.events.list(newest=True)[-1].object == event.object
                other.rollback()
            assert len(store.events.stream(before)) == 1


def test_earlier_start_is_not_emitted_again(store: Store) -> None:
    before = store.events.mark()
    running = call("c1", status=CallStatus.RUNNING, finished_at=None)
    store.traffic.recorder.begin([running])
    store.traffic.recorder.begin([structs.replace(running, worker="another")])
    assert steps(store, before) == [("c1", 1, "received"), ("c1", 1, "prerun")]
    made = finished_commit("c1")
    made.is_reported = True
    store.traffic.recorder.commit([made])
    assert steps(store, before)[2:] == [("c1", 1, "postrun")]


def test_started_canvas_is_not_emitted_as_ended(store: Store) -> None:
    before = store.events.mark()
    store.traffic.recorder.commit(
        [finished_commit("c1", status=CallStatus.WAITING, finished_at=None)]
    )
    assert steps(store, before) == [("c1", 1, "received"), ("c1", 1, "prerun")]


def test_unrun_and_unrecorded_calls_emit_no_events(store: Store) -> None:
    before = store.events.mark()
    loose = finished_commit("c1")
    loose.record = False
    store.traffic.recorder.commit(
        [loose, finished_commit("c2", started_at=None, status=CallStatus.CANCELLED)]
    )
    assert steps(store, before) == []


@pytest.mark.slow
def test_follower_misses_nothing_with_concurrent_writers(store: Store, state_url: str) -> None:
    names = [[f"w{writer}-{number}" for number in range(60)] for writer in range(4)]

    def write(mine: list[str]) -> None:
        own = open_store(state_url)
        for name in mine:
            own.traffic.recorder.commit([finished_commit(name)])
        own.close()

    mark = store.events.mark()
    writers = [threading.Thread(target=write, args=(mine,)) for mine in names]
    for writer in writers:
        writer.start()
    received: list[str] = []
    while len(received) < 240 and (any(w.is_alive() for w in writers) or store.events.stream(mark)):
        for place, event in store.events.stream(mark, limit=7):
            received += [document["name"] for _, document in documents(place, event)][2::3]
            mark = place
    for writer in writers:
        writer.join()
    assert sorted(received) == sorted(name for mine in names for name in mine)
