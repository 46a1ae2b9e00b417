"""Pages of charts are part of the recipe of a network, and stay right when it changes."""

from pathlib import Path

import pytest

from flowctl.errors import Conflict, InvalidInput, NotFound, RecipeError
from flowctl.model.networks.pages import Pin
from flowctl.recipe.editing.draft_edits import renamed_live
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    network_edits,
    pages,
    recipe_reading,
    recipes,
    renaming,
    undo,
)
from flowctl.services.networks.plans import Plan

SHOP = """
network: shop
processors:
  parse: {source: {code: "def do(x): return x"}, sockets: {do: do}}
  store: {source: {code: "def do(x): return x"}, sockets: {do: do}}
plugs: [parse.do -> store.do]
"""
PAGES = """
pages:
  sales:
  - {chart: calls}
  - {value: amount, processor: parse}
  ops:
  - {chart: duration, socket: parse.do}
  - {chart: waiting, plug: parse.do-store.do}
"""
CALLS = Pin(chart="calls")


def apply(control: Control, text: str) -> Plan:
    (planned,) = applying.plan(control, [recipe_reading.parse_recipe(text, "shop.yaml", Path("/"))])
    recipes.apply(control, planned)
    return planned


def test_pages_are_exported_as_written_and_restart_nothing(control: Control) -> None:
    apply(control, SHOP)
    before = control.store.flows.processors("shop")
    (change,) = apply(control, SHOP + PAGES).changes.changes
    assert (change.kind, change.fields, change.restarts) == ("network", ("pages",), False)
    pages.pin(control, "shop", "ops", CALLS)
    assert control.store.flows.processors("shop") == before
    exported = dump(control.store.flows.spec("shop"))
    assert exported.endswith(PAGES + "  - {chart: calls}\n")


def test_a_recipe_without_the_key_keeps_the_pages(control: Control) -> None:
    apply(control, SHOP)
    pages.pin(control, "shop", "main", CALLS)
    assert apply(control, SHOP).changes.is_empty
    assert pages.of(control, "shop") == {"main": (CALLS,)}
    apply(control, SHOP + "pages: {}")
    assert pages.of(control, "shop") == {}


@pytest.mark.parametrize("old", ["parse", "store"])
def test_charts_follow_a_renamed_processor(control: Control, old: str) -> None:
    apply(control, SHOP + PAGES)
    drafted = renamed_live(control.store.flows.spec("shop"), old, "new")
    renaming.rename_processor(control, f"shop/{old}", "new")
    (plug,), first = control.store.flows.plugs("shop"), "new" if old == "parse" else "parse"
    names = [pin.name for pins in pages.of(control, "shop").values() for pin in pins]
    assert names == ["", first, f"{first}.do", plug.name]
    assert drafted.pages == control.store.flows.pages("shop")


def test_charts_are_deleted_with_their_processor_and_return_with_it(control: Control) -> None:
    apply(control, SHOP + PAGES)
    before, user = pages.of(control, "shop"), control.for_user("cli", "flowctl delete")
    planned = network_edits.edit(user, "shop", network_edits.without_processor("parse"))
    assert 'page sales loses a chart: there is no processor "parse"' in planned.warnings
    network_edits.carry_out(user, planned)
    assert pages.of(control, "shop") == {"sales": (CALLS,)}
    undo.take_back(user, undo.due(user).entries)
    assert pages.of(control, "shop") == before


def test_invalid_changes_of_pages_change_nothing(control: Control) -> None:
    apply(control, SHOP + PAGES)
    before = pages.of(control, "shop")
    with pytest.raises(Conflict, match="already has"):
        pages.pin(control, "shop", "sales", CALLS)
    with pytest.raises(InvalidInput, match='no processor "mail"'):
        pages.pin(control, "shop", "sales", Pin(chart="bytes", processor="mail"))
    with pytest.raises(Conflict, match='"ops" exists'):
        pages.rename(control, "shop", "sales", "ops")
    with pytest.raises(InvalidInput, match="invalid name"):
        pages.rename(control, "shop", "sales", "all charts")
    with pytest.raises(NotFound):
        pages.delete(control, "shop", "other")
    assert pages.of(control, "shop") == before


@pytest.mark.parametrize(
    ("pin", "problem"),
    [
        ("{}", 'expected either "chart" or "value"'),
        ("{chart: usage, processor: parse}", 'the processor has no chart "usage"'),
        ("{value: amount}", "only processors and sockets have values"),
        ("{chart: bytes, processor: parse, host: h1}", "processor and host cannot be combined"),
        ("duration", "expected a mapping"),
    ],
)
def test_invalid_pins_are_reported_with_their_line(pin: str, problem: str) -> None:
    with pytest.raises(RecipeError) as error:
        parse(f"{SHOP}pages: {{main: [{pin}]}}")
    (found,) = error.value.problems
    assert (found.line, problem in found.message) == (7, True)
