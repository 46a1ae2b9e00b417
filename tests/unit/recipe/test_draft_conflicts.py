"""Drafts whose network other users change: deleted sockets, and names that are in use."""

import pytest
from msgspec import structs

from flowctl.errors import Conflict
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.draft_edits import renamed_live, with_processor
from flowctl.services.networks.network_edits import with_parts, without_plug, without_processor
from tests.support.stores import processor, shop

NEW_PLUG = PlugSpec(source="tax.add", target="store.save")


def rename_in(draft: Draft, old: str, new: str) -> Draft:
    return drafted.rename_processor(draft, old, new, f"rename {old} to {new}")


def connected_draft() -> Draft:
    """Return a draft that adds a processor, and a plug from it to `store`."""
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(
        draft, with_parts(draft.spec, [processor("tax", "add")], []), "add tax"
    )
    return drafted.record_edit(
        draft, with_parts(draft.spec, [], [NEW_PLUG]), "connect tax to store"
    )


@pytest.mark.parametrize(
    "present",
    [renamed_live(shop(), "store", "depot"), without_processor("store")(shop())],
    ids=["renamed", "deleted"],
)
def test_a_plug_to_a_socket_that_another_user_removed_is_a_conflict(present: NetworkSpec) -> None:
    with pytest.raises(Conflict, match=r"socket store\.save removed"):
        drafted.rebase(connected_draft(), present, 4)


def test_a_deleted_plug_does_not_return_without_its_socket() -> None:
    draft = drafted.begin(shop(), 3)
    (plug,) = map(plug_name, shop().plugs)
    draft = drafted.record_edit(
        draft, with_processor(draft.spec, processor("tax", "add")), "add tax"
    )
    draft = drafted.record_edit(draft, without_plug(plug)(draft.spec), "delete the plug")
    draft = drafted.rebase(draft, without_processor("store")(shop()), 4)
    assert drafted.undo_edit(draft).spec.plugs == ()


def test_a_new_plug_has_its_own_name_after_a_renaming_is_undone() -> None:
    draft = connected_draft()
    seen = [draft.base, draft.base]
    seen[1] = with_parts(draft.base, [processor("tax", "add")], [])
    back = drafted.undo_edit(rename_in(draft, "store", "depot"))
    assert {plug_name(plug) for plug in back.spec.plugs} == {plug_name(NEW_PLUG), "parse.rows-store.save"}  # fmt: skip
    assert back.spec == draft.spec
    back = drafted.undo_edit(back)
    assert back.spec == seen[1]
    assert drafted.undo_edit(back).spec == seen[0]


def test_undo_does_not_delete_a_processor_that_was_renamed_in_the_meantime() -> None:
    draft = rename_in(rename_in(connected_draft(), "store", "depot"), "parse", "read")
    present = renamed_live(shop(), "store", "depot")
    draft = drafted.rebase(draft, present, 4)
    assert draft.names == {"parse": "read"}
    draft = drafted.undo_edit(draft)
    assert (draft.names, {change.name for change in draft.changes.changes}) == (
        {},
        {"tax", "tax.add", "tax.add-depot.save"},
    )
    draft = drafted.undo_edit(draft)
    assert (draft.spec, draft.steps) == (present, ())


def test_a_name_that_is_not_free_yet_is_refused() -> None:
    network = with_parts(shop(), [processor("other", "run")], [])
    draft = drafted.begin(network, 3)
    without = drafted.record_edit(draft, without_processor("store")(network), "delete store")
    with pytest.raises(Conflict, match='"other" cannot be renamed to "store"'):
        rename_in(without, "other", "store")
    circle = rename_in(rename_in(draft, "parse", "x"), "store", "y")
    with pytest.raises(Conflict, match='"parse" cannot be renamed to "store"'):
        rename_in(circle, "x", "store")
    free = rename_in(rename_in(draft, "store", "old"), "other", "store")
    assert [item.name for item in free.start.processors] == ["old", "parse", "store"]


def test_a_new_name_that_another_user_took_is_a_conflict() -> None:
    draft = rename_in(drafted.begin(shop(), 3), "store", "depot")
    present = with_parts(shop(), [processor("depot", "run")], [])
    with pytest.raises(Conflict, match='processor "depot" exists'):
        drafted.rebase(draft, present, 4)


def test_a_conflict_names_the_setting_and_not_the_new_name_of_the_processor() -> None:
    def slower(network: NetworkSpec, name: str, timeout: float) -> NetworkSpec:
        (own,) = (item for item in network.processors if item.name == name)
        return with_processor(network, structs.replace(own, timeout=timeout))

    draft = rename_in(drafted.begin(shop(), 3), "store", "depot")
    draft = drafted.record_edit(draft, slower(draft.spec, "depot", 30), "set timeout of depot")
    with pytest.raises(Conflict, match="processor depot timeout") as caught:
        drafted.rebase(draft, slower(shop(), "store", 60), 4)
    assert "renamed" not in str(caught.value)
