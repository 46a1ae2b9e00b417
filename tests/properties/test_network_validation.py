"""A network is validated without its text exactly as its text is."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import LARGEST, parse
from flowctl.recipe.load.validate import validate
from tests.properties.test_recipe_roundtrip import networks
from tests.support.stores import processor, shop


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(networks())
def test_a_valid_network_is_returned_as_its_text_would_be_read(spec: NetworkSpec) -> None:
    assert validate(spec, source="") == parse(dump(spec)) == spec


def with_fields(**fields: object) -> ProcessorSpec:
    return structs.replace(processor("parse", "rows", "tick"), **fields)


def problems(check: Callable[[], object]) -> list[tuple[str, str, str]]:
    with pytest.raises(RecipeError) as caught:
        check()
    return [(problem.path, problem.message, problem.remedy) for problem in caught.value.problems]


WRONG = {
    "a name": shop(processors=(with_fields(name="no name"),), plugs=()),
    "a number": shop(processors=(with_fields(concurrency=-3, timeout=5.0),), plugs=()),
    "a host": shop(processors=(with_fields(host="-"), processor("store", "save"))),
    "a NUL": shop(processors=(with_fields(env={"A": "\0"}),), plugs=()),
    "an end and a schedule": shop(
        processors=(
            with_fields(
                sockets=(SocketSpec(name="rows", task="rows", schedule=Schedule(cron="x")),)
            ),
        ),
        plugs=(PlugSpec(source="parse.rows", target="store.sav"),),
    ),
    "several": shop(
        processors=(with_fields(concurrency=-1), with_fields(name="a b")), strategy="NO NAME"
    ),
}


@pytest.mark.parametrize("name", WRONG)
def test_an_invalid_network_has_the_problems_of_its_text(name: str) -> None:
    spec = WRONG[name]
    found = problems(lambda: validate(spec, source="x"))
    assert found == problems(lambda: parse(dump(spec), source="x"))


def test_a_network_that_is_too_large_to_be_read_again_is_refused() -> None:
    large = shop(processors=(with_fields(description="a" * LARGEST),), plugs=())
    assert problems(lambda: validate(large, source="")) == problems(lambda: parse(dump(large)))
