"""`container` of a processor: its forms, what replaces executors, and errors with their place."""

import pytest
from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.model.networks.container import Container, Pull
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

TEXT = """\
version: 1
network: shop
strategy: balanced
processors:
  price:
    source: {code: "def f(x): return x"}
    sockets: {f: f}
    container: CONTAINER
"""


def price(container: str, text: str = TEXT) -> ProcessorSpec:
    spec = parse(text.replace("CONTAINER", container))
    assert parse(dump(spec)) == spec
    return spec.processors[0]


def problem(container: str, text: str = TEXT) -> tuple[int, int, str]:
    """Return line, column and text of the only problem."""
    with pytest.raises(RecipeError) as raised:
        parse(text.replace("CONTAINER", container))
    (found,) = raised.value.problems
    return found.line, found.column, f"{found.message}; {found.remedy}"


def test_the_short_form_names_the_image() -> None:
    found = price("registry.example.org:5000/shop/price:3")
    assert found.container == Container(image="registry.example.org:5000/shop/price:3")
    assert found == price("{image: 'registry.example.org:5000/shop/price:3'}")
    assert "container: registry.example.org:5000/shop/price:3\n" in dump(
        parse(TEXT.replace("CONTAINER", "registry.example.org:5000/shop/price:3"))
    )


def test_all_options() -> None:
    found = price(
        "{image: python:3.12, pull: always, credentials: registry, volumes: ['/srv/a:/a:ro', 'b:/b'],"
        " network: none, user: '1000:1000', entrypoint: /entry.sh --quiet}"
    )
    assert found.container == Container(
        image="python:3.12",
        pull=Pull.ALWAYS,
        credentials="registry",
        volumes=("/srv/a:/a:ro", "b:/b"),
        network="none",
        user="1000:1000",
        entrypoint="/entry.sh --quiet",
    )
    assert found.secrets() == {"registry"}


def test_a_recipe_cannot_choose_the_user_of_the_host() -> None:
    *_, message = problem("python:3", TEXT + "    run_as: ana\n")
    assert "each app gets a user of its own, unless `app_users` of the host names one" in message


def test_another_container_needs_new_executors() -> None:
    spec = parse(TEXT.replace("CONTAINER", "python:3"))
    changed = structs.replace(spec.processors[0], container=Container(image="python:4"))
    (change,) = diff(spec, structs.replace(spec, processors=(changed,))).changes
    assert change.fields == ("container",)
    assert change.restarts


@pytest.mark.parametrize(
    ("container", "column", "expected"),
    [
        ("Shop/Price", 16, "an image is [REGISTRY/]NAME[:TAG], with a lower-case name"),
        ("https://example.org/price", 16, 'an image is named without "https://"'),
        ("--privileged", 16, "an image is [REGISTRY/]NAME[:TAG]"),
        ("{pull: always}", 5, '"image" is missing'),
        ("{image: a, pull: sometimes}", 33, "one of missing, always, never"),
        ("{image: a, pull_policy: always}", 27, 'did you mean "pull"?'),
        ("{image: a, volumes: ['data:/data', './x:/x']}", 51, 'the folder "./x" is relative'),
        ("{image: a, volumes: ['/x:y']}", 37, "TARGET begins with /"),
        ("{image: a, volumes: ['/x:/y:exec']}", 37, 'unknown option "exec" of a volume'),
        ("{image: a, user: -x}", 33, "a user, or USER:GROUP"),
        ("{image: a, entrypoint: 'a \"b'}", 39, "cannot be split into words"),
    ],
)
def test_errors_have_a_place(container: str, column: int, expected: str) -> None:
    line, found, text = problem(container)
    assert line == 8
    assert expected in text
    assert found == column, (found, text)


def test_keys_of_other_tools_get_hints() -> None:
    wrong = TEXT.replace("container: CONTAINER", "image: python:3")
    assert 'did you mean "container"?' in problem("", wrong)[2]
