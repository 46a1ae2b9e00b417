"""Forms: every setting of a recipe is a field, its text reads back, and errors name the field."""

import pytest

from flowctl.errors import RecipeError
from flowctl.features.editor.rules import form
from flowctl.features.editor.rules.form import Field, path_of, set_text, with_settings
from flowctl.model.declarations import declared_fields
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.build import KEYS_OF_EMBEDDED
from flowctl.recipe.load.parse import parse

NETWORK = parse("""
network: shop
processors:
  price:
    source: {code: 'def total(order, rate): pass'}
    requirements: ['httpx>=0.27', 'numpy']
    concurrency: 2
    scale: {min: 1, max: 4}
    timeout: 1m30s
    retry: {max: 3, backoff: 2s, on: [ValueError]}
    rate: 100/s
    env: {MODE: fast, LEVEL: '010', TOKEN: {secret: token}, PLACE: 'a, b: c'}
    labels: {zone: 'on'}
    memory: 512M
    description: "Adds: up"
    sockets:
      total: {task: total, every: 5m, payload: {a: [1, null]}, join: {mode: latest, by: run}, queue: {max_length: 5}}
      again: total
  till: {source: {code: 'def receipt(order): pass'}, sockets: {receipt: receipt}}
  pick: {type: router, source: {code: 'def big(x): pass'}, sockets: {in: {routes: {big: big}}}}
  line: {type: pipeline, steps: [till.receipt]}
plugs:
- {from: price.total, to: till.receipt, queue: {max_length: 9}}
- price.again !> till.receipt
""")
OBJECTS = [
    *(("processor", owner.name) for owner in NETWORK.processors),
    *(("socket", f"{o.name}.{socket.name}") for o in NETWORK.processors for socket in o.sockets),
    ("plug", "price.total-till.receipt"),
    ("plug", "price.again-error-till.receipt"),
    ("network", "shop"),
]


def fields(spec: NetworkSpec, kind: str, name: str) -> tuple[Field, ...]:
    return form.fields(spec, path_of(kind, name))


def with_text(
    spec: NetworkSpec, kind: str, name: str, field: str, text: str, *, auto_concurrency: int = 1
) -> NetworkSpec:
    path = path_of(kind, name)
    found = next(item for item in form.fields(spec, path) if item.name == field)
    return with_settings(
        spec, [set_text(spec, path, found, text)], auto_concurrency=auto_concurrency
    )


def texts(spec: NetworkSpec, kind: str, name: str) -> dict[str, str]:
    return {field.name: field.text for field in fields(spec, kind, name)}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name"), OBJECTS)
def test_the_text_of_each_field_reads_back(kind: str, name: str) -> None:
    for field in fields(NETWORK, kind, name):
        assert field.help
        if not field.is_typed and ":" not in field.text:
            continue  # the names of objects, which have a form each
        assert with_text(NETWORK, kind, name, field.name, field.text) == NETWORK, field


def test_every_declared_setting_of_a_processor_is_a_field() -> None:
    names = {field.name for field in fields(NETWORK, "processor", "price")}
    declared = {field.key.name for field in declared_fields(ProcessorSpec)}
    assert names == declared - {"open_sockets"} | {"source", "sockets", "env_file"}
    embedded = parse("network: shop\nprocessors: {bill: {network: billing}}")
    names = {field.name for field in fields(embedded, "processor", "bill")}
    assert names == KEYS_OF_EMBEDDED


def test_a_field_is_set_and_reset() -> None:
    changed = with_text(NETWORK, "processor", "price", "env", "MODE: slow, PORT: 80")
    assert texts(changed, "processor", "price")["env"] == 'MODE: slow, PORT: "80"'
    assert changed.processors[2].env == {"MODE": "slow", "PORT": "80"}
    changed = with_text(changed, "processor", "price", "env", " ")
    assert changed.processors[2].env == {}
    changed = with_text(changed, "processor", "price", "retry", "max: 5, backoff: 1s")
    assert changed.processors[2].retry.max == 5
    assert with_text(changed, "processor", "price", "retry", "7").processors[2].retry.max == 7


@pytest.mark.parametrize("text", ["[internal] prices", "{a", "a: b", '"quoted"', "- x", "# y"])
def test_a_description_may_be_any_text(text: str) -> None:
    changed = with_text(NETWORK, "processor", "price", "description", text)
    assert changed.processors[2].description == text
    assert texts(changed, "processor", "price")["description"] == text


def test_auto_is_the_number_of_cores() -> None:
    changed = with_text(NETWORK, "processor", "till", "concurrency", "auto", auto_concurrency=6)
    assert changed.processors[-1].concurrency == 6


@pytest.mark.parametrize(
    ("field", "text", "message"),
    [
        ("timeout", "soon", "a duration such as 30s"),
        ("concurrency", "many", "a whole number"),
        ("concurrency", "9", "9 is outside the range of `scale`, 1 to 4"),
        ("env", "MODE", "found nothing"),
        ("env", "A: {", "expected"),
        ("track", "some", "one of all, errors, none"),
    ],
)
def test_an_invalid_text_is_refused(field: str, text: str, message: str) -> None:
    with pytest.raises(RecipeError) as caught:
        with_text(NETWORK, "processor", "price", field, text)
    assert message in " ".join(map(str, caught.value.problems))


def test_missing_object_has_no_fields() -> None:
    assert fields(NETWORK, "processor", "none") == ()
    assert fields(NETWORK, "plug", "none") == ()
