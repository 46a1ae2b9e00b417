"""A plug keeps its name and queue when its target is renamed, because functions send by that name."""

from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control
from flowctl.services.networks import renaming, undo
from tests.support.stores import apply, shop


def names(control: Control) -> dict[str, str]:
    return {plug.name: plug.spec.target for plug in control.store.flows.plugs("shop")}


def test_a_plug_keeps_the_former_target_in_its_name(control: Control) -> None:
    apply(control.store, shop())
    before = control.store.flows.spec("shop")
    me = control.for_user("cli", "flowctl test")
    renaming.rename_processor(me, "shop/store", "depot")
    assert names(me) == {"parse.rows-store.save": "depot.save"}
    assert me.store.flows.plugs("shop")[0].queue == "shop.parse.rows-store.save"
    renaming.rename_processor(me, "shop/parse", "read")
    assert names(me) == {"read.rows-store.save": "depot.save"}
    spec = me.store.flows.spec("shop")
    assert parse(dump(spec)).plugs == spec.plugs
    undo.undo(me)  # both, as they have one author and command
    assert me.store.flows.spec("shop") == before
