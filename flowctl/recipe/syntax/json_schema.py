"""Validation with JSON Schemas.

Schemas may only refer to parts of themselves, because the library would otherwise fetch references
from the network during a call.
"""

import json
from collections.abc import Callable, Iterator
from typing import Any

from msgspec import Struct
lazy import jsonschema_rs

_REFERENCES = ("$ref", "$dynamicRef", "$recursiveRef")
_MOST = 50
"""Maximum number of violations reported for a value."""


class Violation(Struct, frozen=True, kw_only=True):
    """A violation of a schema."""

    path: str
    """The place in the input, as a JSON pointer."""
    message: str
    rule: str = ""
    """The place of the rule in the schema, as a JSON pointer."""

    def __str__(self) -> str:
        """Return the violation as a sentence."""
        return f"{self.path or 'the value'}: {self.message}"


def schema_problem(text: str) -> str:
    """Return the reason why a schema is invalid, or an empty text.

    >>> schema_problem('{"$ref": "https://example.org/row.json"}')
    '"$ref" leads to https://example.org/row.json: a schema refers to parts of itself only'
    >>> schema_problem('{"type": "integer"}')
    ''
    """
    schema = json.loads(text)
    if not isinstance(schema, dict | bool):
        return "a schema is a mapping, or true or false"
    for key, place in _references(schema):
        if not place.startswith("#"):
            return f'"{key}" leads to {place}: a schema refers to parts of itself only'
    try:
        Contract(text)
    except ValueError as error:
        return f"not a JSON Schema: {str(error).partition(chr(10))[0]}"
    return ""


def _references(node: Any) -> Iterator[tuple[str, str]]:
    if isinstance(node, dict):
        for key, value in node.items():
            if key in _REFERENCES and isinstance(value, str):
                yield key, value
            yield from _references(value)
    elif isinstance(node, list):
        for value in node:
            yield from _references(value)


class Contract:
    """A compiled schema; `formats` has the checks of the keyword `format`, else that is ignored.

    Raises:
        ValueError: the schema is invalid.
    """

    def __init__(self, text: str, formats: dict[str, Callable[[str], bool]] | None = None) -> None:
        self._validator: Any = jsonschema_rs.validator_for(
            json.loads(text),
            offline=True,
            formats=formats,
            validate_formats=True if formats else None,
        )

    def violations(self, value: Any, argument: str = "") -> list[Violation]:
        """Return the violations of a value; their paths begin with `argument`."""
        if self._validator.is_valid(value):
            return []
        start = [argument] if argument else []
        violations = []
        for error in self._validator.iter_errors(value):
            path = _pointer([*start, *error.instance_path])
            rule = _pointer(error.schema_path)
            violations.append(Violation(path=path, message=error.message[:500], rule=rule))
            if len(violations) == _MOST:
                break
        return violations


def _pointer(steps: Any) -> str:
    return "".join(f"/{str(step).replace('~', '~0').replace('/', '~1')}" for step in steps)
