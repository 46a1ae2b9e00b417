"""Forms change only what the user typed: words in JSON, and the concurrency of processors."""

import pytest

from flowctl.errors import RecipeError
from flowctl.features.editor.rules import form
from flowctl.features.editor.rules.form import Setting, with_settings
from flowctl.features.editor.rules.form_text import parse_value
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.kinds import Anything

PINNED = parse("""
network: shop
processors:
  price:
    source: {code: 'def total(order): pass'}
    concurrency: 4
    sockets: {total: total}
  stock:
    source: {code: 'def take(order): pass'}
    concurrency: 3
    scale: {min: 3, max: 6}
    sockets: {take: take}
agents: {h1: {}}
deployments:
  first: {processor: price, agent: h1, cpus: 4}
""")


def concurrencies(spec: NetworkSpec) -> dict[str, int]:
    return {processor.name: processor.concurrency for processor in spec.processors}


@pytest.mark.parametrize("word", ["01234", "+4930123"])
def test_json_in_a_form_needs_quotes_around_texts_of_digits(word: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse_value(Anything(), f"{{zip: [{word}]}}")
    assert [found.message for found in caught.value.problems] == [f"{word} is a number or a text"]
    assert parse_value(Anything(), f'{{zip: ["{word}"], count: 12}}') == {
        "zip": [word],
        "count": 12,
    }


def test_a_processor_keeps_its_concurrency_without_its_deployment() -> None:
    assert concurrencies(
        with_settings(PINNED, [Setting(("deployments", "first"))])
    ) == concurrencies(PINNED)


@pytest.mark.parametrize(
    ("scale", "expected"),
    [({}, 3), ({"min": 1, "max": 6}, 3), ({"min": 1, "max": 2}, 2), ({"min": 5, "max": 6}, 5)],
)
def test_concurrency_changes_with_scale_only_as_far_as_needed(
    scale: dict[str, int], expected: int
) -> None:
    setting = Setting(("processors", "stock", "scale"), scale) if scale else None
    setting = setting or Setting(("processors", "stock", "scale"))
    assert concurrencies(with_settings(PINNED, [setting])) == {"price": 4, "stock": expected}


def test_the_default_concurrency_is_restored_on_purpose() -> None:
    path = ("processors", "price", "concurrency")
    found = with_settings(PINNED, [Setting(("deployments", "first"))])
    assert "concurrency" in {field.name for field in form.fields(found, path[:2])}
    assert concurrencies(with_settings(found, [Setting(path)]))["price"] == 1
