"""How often a call has started and lost its worker, on both databases."""

from flowctl.model.calls.call_events import CLEARED, ON_TRIAL, ORPHANED, STARTED, LostStart
from flowctl.model.calls.calls import Event
from flowctl.state.store import Store
from tests.support.stores import NOON


def note(store: Store, action: str, call: str = "c1", kind: str = "call") -> None:
    store.events.add([Event(id=0, at=NOON, kind=kind, object=call, action=action, note="")])


def test_starts_are_counted_from_the_last_outcome_on(store: Store) -> None:
    assert store.events.lost_starts(["c1"]) == {}
    for action in (STARTED, "retried", STARTED, ORPHANED, ORPHANED, "log", STARTED):
        note(store, action)
    note(store, STARTED, call="c2")
    note(store, STARTED, kind="worker")
    assert store.events.lost_starts(["c1"])["c1"] == [LostStart(NOON)] * 3
    note(store, "sent again")
    assert store.events.lost_starts(["c1"]) == {}


def test_a_passed_trial_resets_the_count_and_a_lost_one_is_marked(store: Store) -> None:
    for call in ("c1", "c2"):
        note(store, STARTED, call)
        trial = Event(id=0, at=NOON, kind="call", object=call, action=STARTED, note=ON_TRIAL)
        store.events.add([trial])
    note(store, CLEARED, "c2")

    lost = store.events.lost_starts(["c1", "c2"])
    assert lost == {"c1": [LostStart(NOON), LostStart(NOON, is_trial=True)]}
