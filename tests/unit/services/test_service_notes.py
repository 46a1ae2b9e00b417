"""Notes, groups and comments are kept by everything that reads and writes recipes."""

from pathlib import Path

import pytest

from flowctl.errors import RecipeError, Refused
from flowctl.features.editor.rules import form
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.editing import copies, editing, library
from flowctl.services.networks import recipe_reading, recipes, renaming, restoring, undo, versions

RECIPE = """\
# Sells tea.
version: 1
network: shop
description: Sells tea in the old town.

processors:
  # Prices without VAT
  price:
    source:
      code: 'def total(order): return order'
    description: Adds the prices.
    group: intake
    sockets:
      total: total
  till:
    source:
      code: 'def receipt(order): return order'
    sockets:
      receipt: receipt

plugs:
- price.total -> till.receipt  # the usual way
"""


@pytest.fixture
def me(control: Control) -> Control:
    """Apply the recipe and return a control for a user's command."""
    acting = control.for_user("cli", "flowctl apply shop.yaml")
    apply(acting, RECIPE, "shop.yaml")
    return acting


def apply(control: Control, text: str, source: str = "") -> None:
    recipe = recipe_reading.parse_recipe(text, source, Path.cwd())
    recipes.apply(control, recipes.plan(control, recipe))


def test_an_export_is_the_recipe(me: Control) -> None:
    assert recipes.export(me, "shop") == RECIPE
    (network,) = me.store.flows.networks()
    assert (network.recipe, network.description) == ("shop.yaml", "Sells tea in the old town.")
    again = recipes.plan(me, recipe_reading.parse_recipe(RECIPE, "", Path.cwd()))
    assert again.changes.is_empty


def test_an_edit_keeps_comments_and_adds_new_ones(me: Control) -> None:
    draft = editing.draft(me, "processor", "shop/price")
    assert "# Prices without VAT" in draft.text
    page = draft.page.replace("group: intake", "group: desk  # was: intake")
    editing.apply(me, editing.plan_edit(me, draft.with_page(page)))
    assert recipes.export(me, "shop") == RECIPE.replace(
        "group: intake", "group: desk  # was: intake"
    )
    whole = editing.draft(me, "network", "shop")
    page = whole.page.replace("# Sells tea.", "# Sells cups.")
    editing.apply(me, editing.plan_edit(me, whole.with_page(page)))
    assert "# Sells cups." in recipes.export(me, "shop")
    with pytest.raises(Refused, match="nothing was changed"):
        editing.plan_edit(me, editing.draft(me, "network", "shop"))


def test_comments_make_no_version(me: Control) -> None:
    """As after an upgrade: the network was applied by a release that stored none."""
    me.store.flows.comment("shop", ())
    before, count = me.store.flows.network("shop"), len(change_log.history(me, "shop"))
    planned = recipes.plan(me, recipe_reading.parse_recipe(RECIPE, "", Path.cwd()))
    assert planned.changes.is_empty
    recipes.apply(me, planned)
    assert me.store.flows.network("shop") == before
    recipes.apply(me, planned)
    entry, *earlier = change_log.history(me, "shop")
    assert (entry.result, entry.version, len(earlier)) == ("comments changed", 0, count)
    assert recipes.export(me, "shop") == RECIPE


def test_comments_follow_new_names_and_copies(me: Control) -> None:
    renaming.rename_processor(me, "shop/price", "cost")
    renaming.rename_network(me, "shop", "store")
    text = RECIPE.replace("price:", "cost:").replace("network: shop", "network: store")
    assert "# the usual way" in recipes.export(me, "store")
    lines = recipes.export(me, "store").splitlines()
    assert lines[: lines.index("plugs:")] == text.splitlines()[: text.splitlines().index("plugs:")]
    copies.copy_network(me, "store", "test")
    copy = recipes.export(me, "test")
    assert copy == recipes.export(me, "store").replace("network: store", "network: test")


def test_versions_contain_notes_and_keep_comments(me: Control) -> None:
    other = RECIPE.replace("in the old town", "everywhere").replace("# Sells tea.\n", "")
    apply(me, other)
    assert recipes.export(me, "shop") == other
    first = RECIPE.replace("# Sells tea.\n", "")  # versions have the present comments
    assert versions.export(me, "shop@1") == first
    restoring.restore(me, "shop@1")
    assert recipes.export(me, "shop") == first
    undo.undo(me, change_log.history(me, "shop")[0].id)
    assert recipes.export(me, "shop") == other


def test_the_library_keeps_group_and_description(me: Control) -> None:
    library.add(me, "prices", ["shop/price"])
    apply(me, "version: 1\nnetwork: other\n")
    recipes.apply(me, library.plan_insert(me, "prices", "other"))
    (found,) = me.store.flows.processors("other")
    assert (found.spec.group, found.spec.description) == ("intake", "Adds the prices.")


def test_the_form_sets_notes_and_groups_within_limits(me: Control) -> None:
    spec, till = me.store.flows.spec("shop"), ("processors", "till")

    def with_text(path: tuple[str, ...], name: str, text: str) -> NetworkSpec:
        (field,) = (field for field in form.fields(spec, path) if field.name == name)
        return form.with_settings(spec, [form.set_text(spec, path, field, text)])

    shown = {field.name: field.text for field in form.fields(spec, ())}
    assert (shown["strategy"], shown["description"]) == ("", "Sells tea in the old town.")
    changed = with_text((), "description", "Closed.")
    assert (changed.description, changed.comments) == ("Closed.", spec.comments)
    changed = with_text(till, "group", "desk")
    assert [processor.group for processor in changed.processors] == ["intake", "desk"]
    with pytest.raises(RecipeError) as long:
        with_text((), "description", "x" * 4001)
    assert "4,001 characters are too long" in long.value.problems[0].message
    with pytest.raises(RecipeError) as odd:
        with_text(till, "group", "\x1b[31m")
    assert "expected a name" in odd.value.problems[0].message
