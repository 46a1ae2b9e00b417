"""A draft with new names is one transaction, in every database."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Conflict
from flowctl.recipe.editing import draft as drafted
from flowctl.services.control import Control, open_control
from flowctl.services.editing import drafts
from flowctl.services.networks import recipe_reading, recipes, renaming, undo
from flowctl.services.networks.network_edits import without_processor
from flowctl.state.store import Store
from tests.support import screen


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        recipe = recipe_reading.from_values(screen.shop(), "test")
        recipes.apply(opened, recipes.plan(opened, recipe))
        yield opened.for_user("cli", "flowctl apply -")


def names(control: Control) -> set[str]:
    return {item.name for item in recipes.present(control, "shop")[0].processors}


def test_drafted_renames_are_atomic(control: Control, monkeypatch: pytest.MonkeyPatch) -> None:
    before = recipes.present(control, "shop")[0]
    draft = drafted.begin(*recipes.present(control, "shop"))
    draft = drafted.rename_processor(draft, "store", "depot", "rename store to depot")
    draft = drafts.edit(draft, "delete mail", without_processor("mail"))

    def refuse(*_: object) -> None:
        raise Conflict("interrupted")

    with monkeypatch.context() as patched:  # called after the processor was renamed
        patched.setattr(renaming, "diff", refuse)
        with pytest.raises(Conflict, match="interrupted"):
            drafts.apply(control, drafts.plan(control, draft))
    assert recipes.present(control, "shop")[0] == before

    drafts.apply(control, drafts.plan(control, draft))
    assert names(control) == {"parse", "depot"}
    undo.undo(control)
    assert recipes.present(control, "shop")[0] == before
