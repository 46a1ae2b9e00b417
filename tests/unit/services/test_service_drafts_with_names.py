"""Drafts that rename processors and make other changes: all of it, or nothing."""

from collections.abc import Iterator
from dataclasses import replace as with_values
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, Refused
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.services import change_log
from flowctl.services.cluster import locks, processors
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.networks import recipes, renaming, undo, versions
from tests.support import screen


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        yield made.control.for_user("test", "flowctl apply -")


def begin_draft(control: Control) -> Draft:
    return drafted.begin(*recipes.present(control, "shop"))


def rename_in(draft: Draft, old: str, new: str) -> Draft:
    return drafted.rename_processor(draft, old, new, f"rename {old} to {new}")


def with_description(draft: Draft, name: str) -> Draft:
    def change(network: NetworkSpec) -> NetworkSpec:
        found = [
            replace(item, description="New.") if item.name == name else item
            for item in network.processors
        ]
        return replace(network, processors=tuple(found))

    return drafts.edit(draft, f"describe {name}", change)


def names(control: Control) -> set[str]:
    return {item.name for item in recipes.present(control, "shop")[0].processors}


def record_ids(control: Control) -> dict[str, str]:
    """Return the id of the record of each processor, which a renaming keeps."""
    return {item.name: item.id for item in control.store.flows.processors("shop")}


def test_a_refused_change_renames_nothing(control: Control) -> None:
    draft = rename_in(with_description(begin_draft(control), "mail"), "parse", "read")
    before = recipes.present(control, "shop")[0]
    ana = with_values(control, author=Author(who="ana@host", interface="cli"))
    locks.lock(ana, "processor", "shop/mail")
    with pytest.raises(Refused, match="ana"):
        drafts.apply(control, drafts.plan(control, draft))
    assert recipes.present(control, "shop")[0] == before

    locks.unlock(ana, "processor", "shop/mail")
    drafts.apply(control, drafts.plan(control, draft))
    assert names(control) == {"read", "store", "mail"}


def test_concurrent_change_prevents_the_whole_draft(control: Control) -> None:
    planned = drafts.plan(
        control, rename_in(with_description(begin_draft(control), "mail"), "parse", "read")
    )
    processors.scale(control, "shop/store", "7")
    with pytest.raises(Conflict, match="revision"):
        drafts.apply(control, planned)
    assert names(control) == {"parse", "store", "mail"}


def test_a_name_passes_from_one_processor_to_another_and_back(control: Control) -> None:
    before = recipes.present(control, "shop")[0]
    records = record_ids(control)
    draft = rename_in(rename_in(begin_draft(control), "store", "old"), "mail", "store")
    draft = with_description(draft, "old")
    drafts.apply(control, drafts.plan(control, draft))
    present = recipes.present(control, "shop")[0]
    assert present == draft.spec
    assert {item.name: item.description for item in present.processors} == {
        "parse": "",
        "old": "New.",
        "store": "",
    }
    undo.undo(control)
    assert recipes.present(control, "shop")[0] == before
    assert record_ids(control) == records
    undo.redo(control)
    assert recipes.present(control, "shop")[0] == present


def test_identical_rename_by_another_user_is_skipped(control: Control) -> None:
    draft = with_description(rename_in(begin_draft(control), "store", "depot"), "depot")
    renaming.rename_processor(control, "shop/store", "depot")
    assert "1 changed" in drafts.apply(control, drafts.plan(control, draft))
    assert names(control) == {"parse", "depot", "mail"}


def test_draft_with_renames_is_one_history_entry(control: Control) -> None:
    before = change_log.history(control, "shop")
    draft = with_description(rename_in(begin_draft(control), "store", "depot"), "mail")
    drafts.apply(control, drafts.plan(control, draft))
    made, *others = change_log.history(control, "shop")
    assert others == before
    assert made.result == "store renamed to depot; processor mail description set to New."
    assert made.version == max((entry.version for entry in before), default=0) + 1
    undo.undo(control)
    undone, *others = change_log.history(control, "shop")
    assert [entry.id for entry in others] == [made.id, *(entry.id for entry in before)]
    assert undone.result == "depot renamed to store; processor mail description removed"
    assert versions.spec(control, versions.address(control, f"shop@{made.version}")) == draft.spec
