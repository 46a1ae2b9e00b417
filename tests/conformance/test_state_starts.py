"""How often a call has started and lost its worker, on both databases."""

from flowctl.model.calls.call_events import ORPHANED, STARTED
from flowctl.model.calls.calls import Event
from flowctl.state.store import Store
from tests.support.stores import NOON


def note(store: Store, action: str, call: str = "c1", kind: str = "call") -> None:
    store.events.add([Event(id=0, at=NOON, kind=kind, object=call, action=action, note="")])


def test_starts_are_counted_from_the_last_outcome_on(store: Store) -> None:
    assert store.events.lost_starts(["c1"])["c1"] == 0
    for action in (STARTED, "retried", STARTED, ORPHANED, ORPHANED, "log", STARTED):
        note(store, action)
    note(store, STARTED, call="c2")
    note(store, STARTED, kind="worker")
    assert store.events.lost_starts(["c1"])["c1"] == 3
    note(store, "sent again")
    assert store.events.lost_starts(["c1"])["c1"] == 0
