"""References in the JSON Schemas of recipes, as /openapi.json needs them. Pure."""

from __future__ import annotations

import json
import re
from typing import Any

from flowctl.api.fixed_operations import Schema

_COMPONENTS = "#/components/schemas/"
_DEFINITIONS = ("$defs", "definitions")


def as_components(schema: Schema, name: str, components: dict[str, Schema]) -> Schema:
    """Return a schema for the description of the API.

    If it refers to itself, it becomes the component `name`.

    A reference such as `#/$defs/row` begins at the schema in a recipe, but at the whole document in
    a description. Code generators find only components, so each definition becomes one.
    """
    if '"$ref"' not in json.dumps(schema):
        return schema
    parts = {name: {key: value for key, value in schema.items() if key not in _DEFINITIONS}}
    places = {"#": name}
    for key in _DEFINITIONS:
        for definition, part in schema.get(key, {}).items():
            component = f"{name}.{re.sub('[^A-Za-z0-9_-]', '_', definition)}"
            places[f"#/{key}/{definition.replace('~', '~0').replace('/', '~1')}"] = component
            parts[component] = part
    components.update((component, _relocate(part, places)) for component, part in parts.items())
    return {"$ref": _COMPONENTS + name}


def _relocate(node: Any, places: dict[str, str]) -> Any:
    if isinstance(node, list):
        return [_relocate(child, places) for child in node]
    if not isinstance(node, dict):
        return node
    return {
        key: _place(value, places)
        if key == "$ref" and isinstance(value, str)
        else _relocate(value, places)
        for key, value in node.items()
    }


def _place(reference: str, places: dict[str, str]) -> str:
    """Return the new reference to a part of a schema.

    >>> _place("#/$defs/row/items", {"#": "total", "#/$defs/row": "total.row"})
    '#/components/schemas/total.row/items'
    """
    prefixes = [place for place in places if f"{reference}/".startswith(f"{place}/")]
    if not prefixes:
        return reference
    prefix = max(prefixes, key=len)
    return _COMPONENTS + places[prefix] + reference[len(prefix) :]
