"""After any renamings, moves, additions and removals, names and keys lead to the object that they meant."""

from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.model.networks.name_history import NameChange, NameHistory
from tests.support.stores import NOON

NETWORKS = st.sampled_from(["m.", "n."])
PROCESSORS = st.builds("{}{}.".format, NETWORKS, st.sampled_from("abc"))
SOCKETS = st.builds("{}{}".format, PROCESSORS, st.sampled_from("xy"))
STEPS = st.one_of(
    st.tuples(SOCKETS, st.just("")),
    *(st.tuples(names, names) for names in (NETWORKS, PROCESSORS, SOCKETS)),
)


class World:
    """Sockets by their present names, and the history as the state writes it."""

    def __init__(self) -> None:
        self.scopes: dict[str, str] = {}
        self.changes: list[NameChange] = []
        self.history = NameHistory([])
        self.now = NOON

    def write(self, old: str, new: str, *, keeps_keys: bool) -> None:
        seq = len(self.changes) + 1
        self.changes.append(
            NameChange(seq=seq, at=self.now, old=old, new=new, keeps_keys=keeps_keys)
        )
        self.history = NameHistory(self.changes)

    def add(self, name: str) -> None:
        if name not in self.scopes:
            if self.history.present(name) != name:
                self.write(name, "", keeps_keys=False)
            self.scopes[name] = self.history.key_scope(name)

    def rename(self, old: str, new: str) -> None:
        moved = [name for name in self.scopes if name.startswith(old)]
        is_possible = len(old) == 2 or old[0] == new[0]
        if not (moved and is_possible) or any(name.startswith(new) for name in self.scopes):
            return
        self.write(old, new, keeps_keys=True)
        for name in moved:
            self.scopes[new + name.removeprefix(old)] = self.scopes.pop(name)
        for name in sorted(self.scopes):
            if self.history.present(name) != name:
                self.write(name, "", keeps_keys=True)


@pytest.mark.slow
@given(st.lists(SOCKETS, min_size=2, max_size=4), st.lists(STEPS, max_size=25))
def test_records_and_keys_stay_with_their_socket(
    first: list[str], steps: list[tuple[str, str]]
) -> None:
    world = World()
    records = []
    for old, new in [*((name, "") for name in first), *steps]:
        if new:
            world.rename(old, new)
        else:
            world.add(old)
        world.now += timedelta(seconds=1)
        records += [(name, world.now, scope) for name, scope in world.scopes.items()]
        world.now += timedelta(seconds=1)
    history = world.history
    assert len(set(world.scopes.values())) == len(world.scopes)
    for name, scope in world.scopes.items():
        assert (history.present(name), history.key_scope(name)) == (name, scope)
        spans = history.spans(name)
        for recorded, at, owner in records:
            is_listed = any(
                span.name == recorded and (span.since or NOON) < at <= (span.until or world.now)
                for span in spans
            )
            assert is_listed == (owner == scope) == (history.present(recorded, at) == name)
