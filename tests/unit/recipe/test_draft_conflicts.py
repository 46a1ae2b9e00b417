"""Drafts whose network other users change: deleted sockets, and names that are in use."""

from __future__ import annotations

import pytest
from msgspec import structs

from flowctl.errors import Conflict
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.draft_edits import renamed_live, with_processor
from flowctl.services.networks.network_edits import with_parts, without_plug, without_processor
from tests.stores import processor, shop

NEW_PLUG = PlugSpec(source="tax.add", target="store.save")


def renamed(draft: Draft, old: str, new: str) -> Draft:
    return drafted.renamed(draft, old, new, f"rename {old} to {new}")


def connected() -> Draft:
    """Return a draft that adds a processor, and a plug from it to `store`."""
    draft = drafted.begin(shop(), 3)
    draft = drafted.edited(draft, with_parts(draft.spec, [processor("tax", "add")], []), "add tax")
    return drafted.edited(draft, with_parts(draft.spec, [], [NEW_PLUG]), "connect tax to store")


@pytest.mark.parametrize(
    "present",
    [renamed_live(shop(), "store", "depot"), without_processor("store")(shop())],
    ids=["renamed", "deleted"],
)
def test_a_plug_to_a_socket_that_another_user_removed_is_a_conflict(present: NetworkSpec) -> None:
    with pytest.raises(Conflict, match=r"socket store\.save removed"):
        drafted.rebased(connected(), present, 4)


def test_a_deleted_plug_does_not_return_without_its_socket() -> None:
    draft = drafted.begin(shop(), 3)
    (plug,) = map(plug_name, shop().plugs)
    draft = drafted.edited(draft, with_processor(draft.spec, processor("tax", "add")), "add tax")
    draft = drafted.edited(draft, without_plug(plug)(draft.spec), "delete the plug")
    draft = drafted.rebased(draft, without_processor("store")(shop()), 4)
    assert drafted.stepped_back(draft).spec.plugs == ()


def test_a_new_plug_has_its_own_name_after_a_renaming_is_undone() -> None:
    draft = connected()
    seen = [draft.base, draft.base]
    seen[1] = with_parts(draft.base, [processor("tax", "add")], [])
    back = drafted.stepped_back(renamed(draft, "store", "depot"))
    assert {plug_name(plug) for plug in back.spec.plugs} == {plug_name(NEW_PLUG), "parse.rows-store.save"}  # fmt: skip
    assert back.spec == draft.spec
    back = drafted.stepped_back(back)
    assert back.spec == seen[1]
    assert drafted.stepped_back(back).spec == seen[0]


def test_undo_does_not_delete_a_processor_that_was_renamed_in_the_meantime() -> None:
    draft = renamed(renamed(connected(), "store", "depot"), "parse", "read")
    present = renamed_live(shop(), "store", "depot")
    draft = drafted.rebased(draft, present, 4)
    assert draft.names == {"parse": "read"}
    draft = drafted.stepped_back(draft)
    assert (draft.names, {change.name for change in draft.changes.changes}) == (
        {},
        {"tax", "tax.add", "tax.add-depot.save"},
    )
    draft = drafted.stepped_back(draft)
    assert (draft.spec, draft.steps) == (present, ())


def test_a_name_that_is_not_free_yet_is_refused() -> None:
    network = with_parts(shop(), [processor("other", "run")], [])
    draft = drafted.begin(network, 3)
    without = drafted.edited(draft, without_processor("store")(network), "delete store")
    with pytest.raises(Conflict, match='"other" cannot be renamed to "store"'):
        renamed(without, "other", "store")
    circle = renamed(renamed(draft, "parse", "x"), "store", "y")
    with pytest.raises(Conflict, match='"parse" cannot be renamed to "store"'):
        renamed(circle, "x", "store")
    free = renamed(renamed(draft, "store", "old"), "other", "store")
    assert [item.name for item in free.start.processors] == ["old", "parse", "store"]


def test_a_new_name_that_another_user_took_is_a_conflict() -> None:
    draft = renamed(drafted.begin(shop(), 3), "store", "depot")
    present = with_parts(shop(), [processor("depot", "run")], [])
    with pytest.raises(Conflict, match='processor "depot" exists'):
        drafted.rebased(draft, present, 4)


def test_a_conflict_names_the_setting_and_not_the_new_name_of_the_processor() -> None:
    def slower(network: NetworkSpec, name: str, timeout: float) -> NetworkSpec:
        (own,) = (item for item in network.processors if item.name == name)
        return with_processor(network, structs.replace(own, timeout=timeout))

    draft = renamed(drafted.begin(shop(), 3), "store", "depot")
    draft = drafted.edited(draft, slower(draft.spec, "depot", 30), "set timeout of depot")
    with pytest.raises(Conflict, match="processor depot timeout") as caught:
        drafted.rebased(draft, slower(shop(), "store", 60), 4)
    assert "renamed" not in str(caught.value)
