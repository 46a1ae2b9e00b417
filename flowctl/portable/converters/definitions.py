"""The definitions of a JSON Schema: the types that it refers to by name."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from typing import Any

Schema = Callable[["dict[str, Any]"], "dict[str, Any]"]
"""Returns a schema, and adds what that refers to to the given definitions."""
_REFERENCE = re.compile(r'"#/(?:\$defs|definitions)/([^"/]+)"')


def defined(name: str, inner: Schema) -> Schema:
    """Return a function that puts a schema among the definitions, and refers to it."""
    titles: dict[int, str] = {}
    plain_title = _free_name(name, ())

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        title = titles.get(id(definitions))
        if title is None:  # else the type contains itself
            title = titles[id(definitions)] = _free_name(name, definitions)
            definitions[title] = {}
            try:
                definition = inner(definitions)
            finally:
                del titles[id(definitions)]
            definitions[title] = definition
            if title != plain_title and definitions[plain_title] == definition:
                del definitions[title]
                title = plain_title
        return {"$ref": f"#/$defs/{title}"}

    return schema


def merge_definitions(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Move the definitions of a schema to those of the whole, and return the rest."""
    local = {**schema.pop("$defs", {}), **schema.pop("definitions", {})}
    names = {
        name: name if definitions.get(name) == part else _free_name(name, definitions)
        for name, part in local.items()
    }
    text = json.dumps([schema, {names[name]: part for name, part in local.items()}])
    rest, moved = json.loads(_REFERENCE.sub(lambda m: f'"#/$defs/{names.get(m[1], m[1])}"', text))
    rest = inline_root(rest, moved)
    definitions.update(moved)
    return dict(rest)


def inline_root(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Replace a schema that is a reference by its definition, unless others refer to that."""
    root = schema.get("$ref", "").rpartition("/")[2]
    is_only_use = root in definitions and f'/{root}"' not in json.dumps(definitions)
    return definitions.pop(root) if is_only_use else schema


def _free_name(name: str, definitions: Collection[str]) -> str:
    """Return a name for a definition, with a number if it is in use."""
    base = re.sub(r"\W+", "_", name).strip("_")
    numbered = (f"{base}{number}" for number in range(2, len(definitions) + 2))
    return next(candidate for candidate in (base, *numbered) if candidate not in definitions)
