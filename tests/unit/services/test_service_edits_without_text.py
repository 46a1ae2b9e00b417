"""Changes by commands do not write a recipe as text to validate it."""

import pytest
import yaml
from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.services.control import Control
from flowctl.services.editing import editing
from flowctl.services.networks import network_edits, recipe_reading, recipes, undo
from tests.support import stores


def test_edits_and_their_undo_use_no_yaml(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise AssertionError("YAML text was written or read")

    stores.apply(control.store, stores.shop())
    person = control.for_user("cli", "flowctl test")
    with monkeypatch.context() as patched:
        for name in ("dump", "parse"):
            patched.setattr(yaml, name, refuse)
        added = network_edits.with_processor(stores.processor("extra", "run"))
        network_edits.carry_out(person, network_edits.edit(person, "shop", added))
        wrong = network_edits.with_processor(stores.processor("no name", "run"))
        with pytest.raises(RecipeError, match="network shop: 1 problem"):
            network_edits.edit(person, "shop", wrong)
        undo.undo(person)
        wider = structs.replace(stores.shop(), strategy="EFFICIENT")
        recipes.apply(person, recipes.plan(person, recipe_reading.from_spec(wider)))
        with pytest.raises(AssertionError):
            editing.draft(person, "network", "shop")  # a person edits text
    assert control.store.flows.spec("shop") == wider
