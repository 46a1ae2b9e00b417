"""An edit has the same limits, and the same plugs of canvases, as a whole recipe."""

import pytest
from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.nodes import Inline, InlineKind, ProcessorType
from flowctl.recipe.load.nodes import no_source
from flowctl.recipe.load.parse import parse
from flowctl.recipe.load.validate import validate
from flowctl.recipe.load.validate_edit import validate_edit

SHOP = parse("""
network: shop
processors:
  prices: {type: data, sockets: {rows: {json: 1}}}
  take: {source: {code: 'def start(x): pass'}, sockets: {start: start}}
  send: {source: {code: 'def do(x): pass'}, sockets: {do: do}}
  log: {source: {code: 'def do(x): pass'}, sockets: {do: do}}
plugs: [take.start -> log.do]
""")


def with_changed(name: str, **fields: object) -> NetworkSpec:
    """Return the network with other fields of a processor."""

    def change(own: ProcessorSpec) -> ProcessorSpec:
        return structs.replace(own, **fields) if own.name == name else own

    return structs.replace(SHOP, processors=tuple(map(change, SHOP.processors)))


def test_json_that_is_too_deep_for_a_recipe_is_refused() -> None:
    (prices,) = (own for own in SHOP.processors if own.name == "prices")
    inline = Inline(kind=InlineKind.JSON, text="[" * 48 + "]" * 48)
    target = with_changed("prices", sockets=(structs.replace(prices.sockets[0], inline=inline),))
    with pytest.raises(RecipeError) as caught:
        validate_edit(SHOP, target, source="x")
    assert [found.message for found in caught.value.problems] == ["nested more than 50 levels deep"]


def test_plugs_leave_a_processor_that_becomes_a_pipeline_after_its_last_step() -> None:
    target = with_changed(
        "take",
        type=ProcessorType.PIPELINE,
        canvas="send.do",
        source=no_source("take"),
        sockets=(),
    )
    found = validate_edit(SHOP, target, source="x")
    assert [(plug.source, plug.target) for plug in found.plugs] == [("take.complete", "log.do")]
    assert found == validate(target, source="x")
