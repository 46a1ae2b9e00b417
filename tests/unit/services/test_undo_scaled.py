"""Changes of processors whose concurrency follows the load can be undone after it changed."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.limits import Scale
from flowctl.recipe.editing import draft as drafted
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.networks import recipes, undo
from flowctl.services.networks.network_edits import Edit
from tests.support import screen


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        scaled = with_fields("store", scale=Scale(min=1, max=5))
        change(made.control, scaled)
        yield made.control.for_user("test", "flowctl apply -")


def with_fields(name: str, **fields: object) -> Edit:
    def edit(network: NetworkSpec) -> NetworkSpec:
        found = (
            replace(item, **fields) if item.name == name else item for item in network.processors
        )
        return replace(network, processors=tuple(found))

    return edit


def change(control: Control, edit: Edit, *names: str) -> None:
    """Apply a draft with an edit, and with a new name for a processor."""
    draft = drafted.begin(*recipes.present(control, "shop"))
    if names:
        draft = drafted.rename_processor(draft, *names, "rename")
    drafts.apply(control, drafts.plan(control, drafts.edit(draft, "edit", edit)))


def follow_load(control: Control, name: str, concurrency: int) -> None:
    """Set the concurrency as the scheduler does."""
    flows = control.store.flows
    present = flows.processor(name, "shop")
    flows.rewrite(
        "shop", name, replace(present.spec, concurrency=concurrency), receipt=present.receipt
    )


def store(control: Control) -> tuple[int, str]:
    spec = control.store.flows.processor("store", "shop").spec
    return spec.concurrency, spec.description


def test_the_present_concurrency_is_kept(control: Control) -> None:
    change(control, with_fields("store", description="New."))
    follow_load(control, "store", 4)
    undo.undo(control)
    assert store(control) == (4, "")
    undo.redo(control)
    assert store(control) == (4, "New.")


def test_a_draft_that_renamed_it_is_undone(control: Control) -> None:
    change(control, with_fields("mail", description="New."), "store", "depot")
    follow_load(control, "depot", 3)
    undo.undo(control)
    assert store(control) == (3, "")


def test_a_change_by_a_user_is_still_a_conflict(control: Control) -> None:
    change(control, with_fields("store", description="New."))
    number = control.store.journal.entries(network="shop")[0].id
    change(control, with_fields("store", description="Newer."))
    with pytest.raises(Conflict, match="processor store changed since then"):
        undo.undo(control, number)


def test_a_concurrency_that_a_draft_sets_is_applied(control: Control) -> None:
    change(control, with_fields("store", concurrency=5))
    assert store(control) == (5, "")
    follow_load(control, "store", 3)
    undo.undo(control)
    assert store(control) == (2, "")
