"""Calls to a network whose name only ends like that of the renamed one."""

from flowctl.recipe.load.canvases import called_sockets
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes, renaming
from tests.support.stores import apply, shop


def test_only_calls_to_the_renamed_network_follow(control: Control) -> None:
    for name in ("shop", "bookshop"):
        apply(control.store, shop(name=name))
    text = "network: calls\nprocessors:\n  all: {type: pipeline, steps: [bookshop/store.save]}\n"
    recipes.apply(
        control,
        recipes.plan(control, recipe_reading.from_values(recipe_reading.document(text), "c")),
    )
    renaming.rename_processor(control, "shop/store", "depot")
    renaming.rename_network(control, "shop", "market")
    found = control.store.flows.processor("all", "calls").spec
    assert called_sockets([found]) == {"bookshop/store.save"}
    renaming.rename_network(control, "bookshop", "books")
    found = control.store.flows.processor("all", "calls").spec
    assert called_sockets([found]) == {"books/store.save"}
