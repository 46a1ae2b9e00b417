"""Compares the JSON Schemas that annotations give.

In doubt a value fits, so that every finding is a mistake.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import Any

from flowctl.base.text.formatting import plural
from flowctl.model.networks.naming import nearest

_JSON_TYPES = {str: "string", bool: "boolean", int: "integer", float: "number", type(None): "null"}
_FORMATS = {"date", "date-time", "time", "duration", "decimal", "uuid"}
"""Of types that travel as text, and cannot read each other."""
_Reasons = dict[tuple[int, int], str]
"""Why each compared pair of schemas does not fit, by their identities; empty if it fits.

A type may contain itself, so a pair counts as fitting while it is being compared.
"""


class Schema:
    """A schema with the definitions that it refers to."""

    def __init__(self, keys: Any, definitions: Mapping[str, Any] | None = None) -> None:
        keys = keys if isinstance(keys, dict) else {}
        self._definitions = keys.get("$defs", {}) if definitions is None else definitions
        if reference := keys.get("$ref"):
            keys = self._definitions.get(reference.rpartition("/")[2], {})
        self.keys: dict[str, Any] = keys

    def inner(self, keys: Any) -> Schema:
        """Return a schema within this one."""
        return Schema(keys, self._definitions)

    def item(self, index: int) -> Schema:
        """Return the schema of an item of a tuple or list."""
        fixed = self.keys.get("prefixItems", ())
        return self.inner(fixed[index] if index < len(fixed) else self.keys.get("items"))

    def members(self) -> list[Schema]:
        """Return the alternatives of a union, or else the schema itself."""
        alternatives = self.keys.get("anyOf") or self.keys.get("oneOf")
        if not alternatives:
            return [self]
        return [member for keys in alternatives for member in self.inner(keys).members()]

    @property
    def types(self) -> set[str]:
        """The JSON types of its values; empty if they are not known."""
        if "enum" in self.keys:
            return {_JSON_TYPES.get(type(value), "object") for value in self.keys["enum"]}
        named = self.keys.get("type", ())
        return {named} if isinstance(named, str) else set(named)

    @property
    def choices(self) -> list[Any]:
        """The values of a `Literal` or an enum; empty for other types."""
        return [self.keys["const"]] if "const" in self.keys else list(self.keys.get("enum", ()))

    @property
    def fields(self) -> dict[str, Any]:
        """The schemas of the fields of a record."""
        return dict(self.keys.get("properties", {}))

    def __str__(self) -> str:
        return " or ".join(sorted({kind for member in self.members() for kind in member.types}))


def misfit(given: Schema, expected: Schema, known: _Reasons | None = None) -> str:
    """Return why some values of a schema do not fit another one; empty if all may fit.

    >>> misfit(Schema({"type": "string"}), Schema({"type": "integer"}))
    'expected integer, got string'
    """
    known = {} if known is None else known
    for member in given.members():
        candidates = [other for other in expected.members() if _may_share_type(member, other)]
        if not candidates:
            return f"expected {expected}, got {member}"
        if reason := _missing_choice(member, expected):
            return reason
        reasons = [_inner_misfit(member, other, known) for other in candidates]
        if all(reasons):
            return reasons[0]
    return ""


def _may_share_type(given: Schema, expected: Schema) -> bool:
    accepted = expected.types | ({"integer"} if "number" in expected.types else set())
    return not (given.types and expected.types) or not given.types.isdisjoint(accepted)


def _missing_choice(given: Schema, expected: Schema) -> str:
    """Return why one of the fixed values of a schema is in no alternative of another one."""
    for value in given.choices:
        alone = Schema({"enum": [value]})
        candidates = [other for other in expected.members() if _may_share_type(alone, other)]
        if all(other.choices and value not in other.choices for other in candidates):
            return f"{json.dumps(value)} is not accepted"
    return ""


def _inner_misfit(given: Schema, expected: Schema, known: _Reasons) -> str:
    if not (given.keys and expected.keys):
        return ""
    pair = id(given.keys), id(expected.keys)
    if pair not in known:
        known[pair] = ""
        known[pair] = next(_inner_misfits(given, expected, known), "")
    return known[pair]


def _inner_misfits(given: Schema, expected: Schema, known: _Reasons) -> Iterator[str]:
    given_format = given.keys.get("format")
    expected_format = expected.keys.get("format")
    if given_format != expected_format and {given_format, expected_format} <= _FORMATS:
        yield f"expected {expected_format}, got {given_format}"
    for key, place in (("items", "items"), ("additionalProperties", "values")):
        parts = given.inner(given.keys.get(key)), expected.inner(expected.keys.get(key))
        if reason := misfit(*parts, known):
            yield f"in its {place}: {reason}"
    yield from _tuple_misfits(given, expected, known)
    if given.fields and expected.fields:
        yield from _field_misfits(given, expected, known)


def _tuple_misfits(given: Schema, expected: Schema, known: _Reasons) -> Iterator[str]:
    """Compare a tuple with another one or with a list, in either direction."""
    if given.keys.get("minItems", 0) > expected.keys.get("maxItems", inf):
        yield f"expected {plural(expected.keys['maxItems'], 'item')}, got more"
    if given.keys.get("maxItems", inf) < expected.keys.get("minItems", 0):
        yield f"expected {plural(expected.keys['minItems'], 'item')}, got fewer"
    size = max(len(schema.keys.get("prefixItems", ())) for schema in (given, expected))
    for index in range(size):
        if reason := misfit(given.item(index), expected.item(index), known):
            yield f"in item {index}: {reason}"


def _field_misfits(given: Schema, expected: Schema, known: _Reasons) -> Iterator[str]:
    for name in expected.keys.get("required", ()):
        if name not in given.fields and given.keys.get("additionalProperties") is not True:
            yield f'the field "{name}" is missing'
    for name, keys in given.fields.items():
        if name not in expected.fields:
            if expected.keys.get("additionalProperties") is False:
                yield f'the field "{name}" is unknown'
        elif reason := misfit(given.inner(keys), expected.inner(expected.fields[name]), known):
            yield f'in the field "{name}": {reason}'


def obstacle(schema: Schema, steps: Sequence[str]) -> str:
    """Return why a path leads to no text or number in any value of a schema; empty if it may.

    >>> obstacle(Schema({"properties": {"customer": {"type": "string"}}}), ["custmer"])
    'there is no field "custmer" (did you mean "customer"?)'
    """
    reasons = [_obstacle_in_member(member, steps) for member in schema.members()]
    return reasons[0] if all(reasons) else ""


def _obstacle_in_member(schema: Schema, steps: Sequence[str]) -> str:
    is_scalar = not schema.types & {"object", "array"}
    if not steps:
        has_value = is_scalar and schema.types != {"null"}
        return "" if has_value else f"it leads to no text or number, but to {schema}"

    step, *rest = steps
    if step in schema.fields:
        return obstacle(schema.inner(schema.fields[step]), rest)
    if schema.fields and schema.keys.get("additionalProperties") is not True:
        near = nearest(step, list(schema.fields))
        return f'there is no field "{step}"' + (f' (did you mean "{near}"?)' if near else "")

    if schema.types == {"array"}:
        if not step.lstrip("-").isdigit():
            return f'a list has no field "{step}"'
        return obstacle(schema.inner(schema.keys.get("items")), rest)
    return f'{schema} has no field "{step}"' if is_scalar and schema.types else ""
