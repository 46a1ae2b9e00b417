"""Environment variables of a recipe are texts, or refer to secrets."""

import pytest

from flowctl.base import decoding
from flowctl.cli.commands.explain import find
from flowctl.errors import RecipeError
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.secret import SecretReference
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import document, dump
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.schema import describe

RECIPE = """version: 1
network: shop

processors:
  pay:
    source: {path: /srv, module: pay}
    env:
      CURRENCY: EUR
      STRIPE_KEY: %s
    sockets:
      charge: charge
"""
SECRET = RECIPE % "{secret: stripe-key}"


def test_a_variable_refers_to_a_secret() -> None:
    (pay,) = parse(SECRET).processors
    assert pay.env == {"CURRENCY": "EUR", "STRIPE_KEY": SecretReference("stripe-key")}
    assert pay.secrets() == {"stripe-key"}


def test_a_reference_is_exported_as_it_was_written() -> None:
    spec = parse(SECRET)
    assert dump(spec) == SECRET
    assert parse(dump(spec)) == spec
    variables = document(dump(spec))["processors"]["pay"]["env"]
    assert variables == {"CURRENCY": "EUR", "STRIPE_KEY": {"secret": "stripe-key"}}


def test_a_stored_spec_keeps_its_references() -> None:
    (pay,) = parse(SECRET).processors
    import msgspec

    assert decoding.decode(msgspec.json.encode(pay), ProcessorSpec) == pay


def test_a_reference_in_place_of_a_text_needs_new_executors() -> None:
    (change,) = diff(parse(RECIPE % "test"), parse(SECRET)).changes
    assert (change.fields, change.restarts) == (("env",), True)


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ("{secret: }", "expected a value, found nothing"),
        ("{secret: a/b}", 'found "a/b"'),
        ("{secrt: a}", 'unknown key "secrt"'),
        ("{}", '"secret" is missing'),
        ("[a]", "expected a mapping, found a list"),
        ("", "expected a text, found nothing"),
    ],
)
def test_invalid_reference_is_rejected(value: str, problem: str) -> None:
    with pytest.raises(RecipeError) as refused:
        parse(RECIPE % value)
    assert problem in " ".join(map(str, refused.value.problems))


def test_explain_describes_the_key() -> None:
    assert "flowctl secret set" in find(describe(), ["processors", "env", "secret"])["description"]
