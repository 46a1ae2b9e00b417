"""/openapi.json contains the schemas of recipes and annotations so that code generators can read them."""

import json
from typing import Any

import pytest
from msgspec import structs

from flowctl.api.openapi import document, requires_body, takes_text
from flowctl.model.networks.flow import Argument, Socket, SocketSpec, Task
from flowctl.recipe.syntax.functions import functions
from tests.support.stores import NOON

SOCKET = Socket(
    id="a", name="price.total", receipt="", created_at=NOON, updated_at=NOON, network="shop",
    processor="price", spec=SocketSpec(name="total", task="total"), queue="", timed_at=NOON,
)  # fmt: skip
TREE = {
    "type": "object",
    "properties": {"row": {"$ref": "#/$defs/a~1row"}, "rest": {"$ref": "#"}, "$ref": {"type": "null"}},
    "$defs": {"a/row": {"type": "array", "items": {"$ref": "#/$defs/cell/anyOf/0"}}, "cell": {"anyOf": [{}]}},
}  # fmt: skip


def with_schema(schema: object) -> Socket:
    spec = structs.replace(SOCKET.spec, schemas={"": json.dumps(schema)})
    return structs.replace(SOCKET, spec=spec)


def body_of(described: dict[str, Any]) -> Any:
    call = described["paths"]["/v1/networks/shop/sockets/price.total"]["post"]
    return call["requestBody"]["content"]["application/json"]["schema"]


def test_references_lead_to_components() -> None:
    described = document([with_schema(TREE)])
    assert body_of(described) == {"$ref": "#/components/schemas/shop_price_total"}
    schemas = described["components"]["schemas"]
    place = "#/components/schemas/shop_price_total"
    assert schemas["shop_price_total"]["properties"] == {
        "row": {"$ref": f"{place}.a_row"},
        "rest": {"$ref": place},
        "$ref": {"type": "null"},
    }
    assert schemas["shop_price_total.a_row"]["items"] == {"$ref": f"{place}.cell/anyOf/0"}
    assert schemas["shop_price_total.cell"] == {"anyOf": [{}]}


@pytest.mark.parametrize(("schema", "described"), [(True, {}), (False, {"not": {}})])
def test_a_schema_can_be_true_or_false(schema: bool, described: object) -> None:
    socket = with_schema(schema)
    assert body_of(document([socket])) == described
    assert takes_text(socket)
    assert not requires_body(socket)


@pytest.mark.parametrize(
    ("annotation", "schema"),
    [
        ("list", {"type": "array", "items": {}}),
        ("list[int] | None", {"type": ["array", "null"], "items": {"type": "integer"}}),
        ("list | Order", {}),
        ("list[int] | list[str]", {}),
    ],
)
def test_arrays_have_items(annotation: str, schema: object) -> None:
    task = Task(
        processor="price", name="total", module="m", source=f"def total(rows: {annotation}): ...",
        arguments=(Argument(name="rows", position=0, kind="POSITIONAL_OR_KEYWORD"),),
    )  # fmt: skip
    assert body_of(document([structs.replace(SOCKET, task=task)])) == schema


def operation_of(signature: str) -> Any:
    source = f"def total({signature}): ..."
    (function,) = functions(source).functions
    task = Task(
        processor="price", name="total", module="m", source=source, arguments=function.arguments
    )
    paths = document([structs.replace(SOCKET, task=task)])["paths"]
    return paths["/v1/networks/shop/sockets/price.total"]["post"]


def test_a_function_of_several_arguments_takes_an_object_with_named() -> None:
    operation = operation_of("a: int, b: str, c=1")
    assert operation["requestBody"]["content"] == {
        "application/json": {
            "schema": {
                "type": "object",
                "properties": {"a": {"type": "integer"}, "b": {"type": "string"}, "c": {}},
                "required": ["a", "b"],
                "additionalProperties": False,
            }
        }
    }
    assert [item["name"] for item in operation["parameters"] if item.get("required")] == ["named"]


@pytest.mark.parametrize(
    ("signature", "media_types"),
    [
        ("a: int", ["application/json"]),
        ("a: str", ["application/json", "text/plain"]),
        ("a: bytes", ["application/octet-stream"]),
    ],
)
def test_text_and_bytes_are_described_where_they_fit(
    signature: str, media_types: list[str]
) -> None:
    assert list(operation_of(signature)["requestBody"]["content"]) == media_types


def test_named_is_optional_if_one_value_is_enough() -> None:
    parameter = operation_of("a, b=1")["parameters"][-1]
    assert (parameter["name"], parameter["required"]) == ("named", False)
