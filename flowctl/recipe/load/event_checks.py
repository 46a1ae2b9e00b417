"""Checks an event against the type of its socket, for senders and workers. Pure."""

import json
from typing import Any

from flowctl.model.networks.flow import SocketSpec
from flowctl.portable.formats.references import MARK
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.recipe.load.typed_contracts import contract_of, first_violation


def type_problem(spec: SocketSpec, body: bytes) -> str:
    """Return why JSON does not have the type of an event; empty if it may.

    The step that receives an event checks what its references to large values stand for.
    """
    if MARK in body:
        return ""
    try:
        value = json.loads(without_marks(body))
    except (ValueError, RecursionError) as error:
        return f"invalid JSON: {error}"
    return first_violation(spec.schemas.get("", "{}"), value)


def missing_name(spec: SocketSpec) -> str:
    """Return the problem of an event without a name."""
    return f"an event needs a text or number at {spec.named_by}, which is its name"


def declared_only(spec: SocketSpec, body: bytes) -> bytes:
    """Return JSON without the fields that the type of an event would refuse.

    >>> schema = '{"properties": {"id": {}}, "additionalProperties": false}'
    >>> declared_only(SocketSpec(name="paid", schemas={"": schema}), b'{"id": 7, "new": 1}')
    b'{"id": 7}'
    """
    schema = json.loads(spec.schemas.get("", "{}"))
    value = json.loads(body)
    pruned = _pruned(value, schema, schema)
    return body if pruned == value else json.dumps(pruned).encode()


def _pruned(value: Any, schema: Any, root: Any) -> Any:
    if not isinstance(schema, dict) or not isinstance(value, dict | list):
        return value

    definitions = root.get("$defs", {})
    if reference := schema.get("$ref"):
        target = root if reference == "#" else definitions.get(reference.rpartition("/")[2])
        return _pruned(value, target, root)

    if members := schema.get("anyOf") or schema.get("oneOf"):
        contract = contract_of(json.dumps({"anyOf": members, "$defs": definitions}))
        candidates = (_pruned(value, member, root) for member in members)
        valid = (candidate for candidate in candidates if not contract.violations(candidate, ""))
        return max(valid, key=lambda candidate: len(repr(candidate)), default=value)

    if isinstance(value, list):
        return [_pruned(item, schema.get("items"), root) for item in value]

    fields = schema.get("properties", {})
    others = schema.get("additionalProperties", True)
    return {
        name: _pruned(field, fields.get(name, others), root)
        for name, field in value.items()
        if name in fields or others is not False
    }
