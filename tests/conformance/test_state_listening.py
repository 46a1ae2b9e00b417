"""Word of changes: whoever listens is told of each that took effect, on both databases."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from math import inf
from queue import Empty, SimpleQueue

import pytest

from flowctl.errors import Conflict
from flowctl.recipe.changes.diff import diff
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store, open_store
from tests.support.stores import apply, outgoing, shop

TIMEOUT = 60.0


@pytest.fixture(autouse=True)
def _without_pooler(store: Store) -> None:
    if store.connections.is_pooled():
        pytest.skip("a pooler delivers no notifications")


@contextmanager
def listen_for_changes(store: Store) -> Iterator[SimpleQueue[int]]:
    """Give the revisions that the store had when we were told; the first is of the beginning."""
    seen: SimpleQueue[int] = SimpleQueue()
    with closing(store.listen(lambda: seen.put(0))) as listener:
        seen.get(timeout=TIMEOUT)
        assert listener.is_listening
        yield seen
    assert not listener.is_alive()


def test_change_by_another_process_is_notified_once_visible(store: Store, state_url: str) -> None:
    with closing(open_store(state_url)) as other, listen_for_changes(store) as notified:
        for _ in range(3):
            before = store.revision()
            apply(other, shop()) if not before else other.flows.restart("shop", "parse")
            notified.get(timeout=TIMEOUT)
            assert store.revision() > before


def test_rejected_and_unsubscribed_changes_are_not_notified(store: Store) -> None:
    apply(store, shop())
    with listen_for_changes(store) as notified:
        with pytest.raises(Conflict):
            store.flows.apply(diff(None, shop()), expect=None)
        store.events.mark()
        with pytest.raises(Empty):
            notified.get_nowait()
        # Notifications keep their order: this one would come after a false one.
        store.flows.restart("shop", "parse")
        notified.get(timeout=TIMEOUT)
        assert notified.empty()


def test_one_change_notifies_all_listeners(store: Store, state_url: str) -> None:
    apply(store, shop())
    with (
        closing(open_store(state_url)) as other,
        listen_for_changes(store) as here,
        listen_for_changes(other) as there,
    ):
        store.flows.restart("shop", "parse")
        here.get(timeout=TIMEOUT)
        there.get(timeout=TIMEOUT)


def test_a_new_timer_is_announced_only_to_those_who_ask(store: Store, state_url: str) -> None:
    apply(store, shop())
    due: SimpleQueue[float] = SimpleQueue()
    with (
        closing(open_store(state_url)) as other,
        listen_for_changes(store) as changes,
        closing(store.listen(lambda: None, lambda: due.put(store.agenda.read().timer))),
    ):
        assert due.get(timeout=TIMEOUT) == inf
        other.timers.add([outgoing("late", delay=3600)])
        assert 3500 < due.get(timeout=TIMEOUT) <= 3600

        store.flows.restart("shop", "parse")
        changes.get(timeout=TIMEOUT)
        assert changes.empty()
        assert due.empty()


def test_an_announcement_that_is_rolled_back_does_not_replace_the_next(
    store: Store, state_url: str
) -> None:
    due: SimpleQueue[float] = SimpleQueue()
    with (
        closing(open_store(state_url)) as other,
        closing(store.listen(lambda: None, lambda: due.put(store.agenda.read().timer))),
    ):
        assert due.get(timeout=TIMEOUT) == inf

        def fail() -> None:
            other.timers.add([outgoing("undone", delay=60)])
            raise Conflict("undone")

        with pytest.raises(Conflict):
            other._database.run(fail, Mode.WRITE)
        other.timers.add([outgoing("late", delay=3600)])
        assert 3500 < due.get(timeout=TIMEOUT) <= 3600
