"""Whatever users do, each version keeps the recipe that the network had, and restoring returns to it."""

from collections.abc import Sequence
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.errors import FlowError, NotFound
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import objects_of
from flowctl.services.control import Control
from flowctl.services.networks import restoring, rollbacks, undo, versions
from tests.properties.test_undo_properties import ACTS, Act, base, begin, do, me

__all__ = ["base"]  # a fixture


def present(control: Control) -> NetworkSpec | None:
    try:
        return control.store.flows.spec("shop")
    except NotFound:
        return None


def of(control: Control, number: int) -> NetworkSpec | None:
    return versions.spec(control, versions.VersionAddress("shop", number=number))


def note(control: Control, seen: list[NetworkSpec | None]) -> None:
    """Append the network if the last act made a version; else it must be as before."""
    newest = next((entry.version for entry in versions.list_versions(control, "shop", limit=1)), 0)
    if newest == len(seen):
        seen.append(present(control))
    assert newest == len(seen) - 1
    assert present(control) == seen[-1]


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(acts=ACTS, chosen=st.integers(0, 20))
def test_versions_match_past_states(base: Control, acts: Sequence[Act], chosen: int) -> None:
    begin(base)
    seen = [present(base)]
    for act in acts:
        do(me(base), act)
        note(base, seen)
        if act[1] == "extra":
            with suppress(FlowError):
                undo.undo(me(base), force=True)
            note(base, seen)
    assert [of(base, number) for number in range(len(seen))] == seen
    number = chosen % len(seen)
    if seen[number] is not None:
        later = rollbacks.changes_after(base, "shop", number)
        before = objects_of(present(base))
        restoring.restore(me(base), f"shop@{number}")
        if len({rollbacks.is_release(base, entry) for entry in later}) < 2:
            assert present(base) == seen[number]
        else:
            check_fields(objects_of(present(base)), objects_of(seen[number]), before)


def check_fields(restored: dict, version: dict, before: dict) -> None:
    """Check that each field has the value of the version, or has kept that of an operator."""
    assert {key for key in version if key[0] in ("processor", "socket")} <= restored.keys()
    for key, spec in restored.items():
        for name in {*spec.__struct_fields__} - {"sockets"}:
            sources = [objects[key] for objects in (version, before) if key in objects]
            assert getattr(spec, name) in [getattr(source, name) for source in sources]
