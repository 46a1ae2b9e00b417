"""JSON Schemas: which can be used, and what is told of a value that does not fit."""

import json

import pytest

from flowctl.recipe.syntax.json_schema import Contract, Violation, schema_problem
from tests.servers.ports import free_port

ROW = {
    "type": "object", "required": ["id"], "additionalProperties": False,
    "properties": {"id": {"$ref": "#/$defs/id"}, "a/b": {"type": "array", "items": {"minimum": 0}}},
    "$defs": {"id": {"type": "integer"}},
}  # fmt: skip
CLOSED = f"http://127.0.0.1:{free_port()}"
"""An address of this test at which nothing answers."""


def test_every_violation_is_reported_with_its_location() -> None:
    contract = Contract(json.dumps(ROW))
    assert contract.violations({"id": 10**40, "a/b": [0]}) == []
    found = contract.violations({"id": "x", "a/b": [1, -1], "more": 1}, "row")
    assert {violation.path for violation in found} == {"/row/id", "/row/a~1b/1", "/row"}
    assert str(Violation(path="", message="no")) == "the value: no"


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        ({"$ref": f"{CLOSED}/x"}, "parts of itself only"),
        ({"items": [{"not": {"$dynamicRef": "file:///etc/passwd"}}]}, "parts of itself only"),
        ({"$schema": f"{CLOSED}/own"}, "not a JSON Schema"),
        ({"$ref": "#/$defs/none"}, "not a JSON Schema"),
        ({"pattern": "("}, "not a JSON Schema"),
        ([], "a schema is a mapping"),
    ],
)
def test_remote_or_invalid_schemas_are_rejected(schema: object, expected: str) -> None:
    assert expected in schema_problem(json.dumps(schema))


def test_plain_schemas_can_be_used() -> None:
    assert schema_problem(json.dumps(ROW)) == ""
    assert schema_problem("true") == ""
