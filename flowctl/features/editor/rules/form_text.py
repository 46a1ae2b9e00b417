"""The text of a value in a form: what a recipe contains after the key.

Lists and mappings need no brackets: `min: 1, max: 4` is a mapping. The `Kind` of the value
(`recipe/syntax/kinds.py`) decides how a text is read. `Forms` is a kind with two spellings:
`Forms.short` is a single value, and `Forms.long` a list or a mapping.
"""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from flowctl.errors import Problem, RecipeError
from flowctl.recipe.load.parse import read_tree
from flowctl.recipe.load.read import exact_value, plain_value, read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import (
    Listing,
    MappingNode,
    Node,
    Position,
    Scalar,
    resolve,
    tree_of,
)
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Kind,
    ListOf,
    MapOf,
    Plain,
    RecordKind,
    Variants,
)
from flowctl.recipe.syntax.long_numbers import LongNumber

NOWHERE = Position(0, 0)
_WORD = re.compile(r"[A-Za-z0-9_./][\w./@<>=~%+-]*(?: [\w./@<>=~%+-]+)*")
"""A text that needs no quotes within a list or mapping."""
_QUOTED = re.compile(r'"(?:|\s.*|.*\s|.*\\.*|[\w-]+: .*|[\[{].*)"', re.DOTALL)
"""A text in quotes that would mean something else without them; other quotes belong to the text."""
_CONTROL = re.compile("[\x7f-\x9f]")
_FIRST_KEY = re.compile(r"\{?\s*([\w-]+):(?:\s|$)")


def describe_kind(kind: Kind) -> str:
    """Return what a value may be, in a few words."""
    match kind:
        case Plain():
            return kind.expects
        case ListOf():
            return f"{describe_kind(kind.item)}, ..."
        case MapOf():
            return "NAME: VALUE, ..."
        case RecordKind() | Variants():
            records = (
                (kind,) if isinstance(kind, RecordKind) else [record for _, record in kind.records]
            )
            return ", or ".join(
                ", ".join(f"{key.name}: ..." for key in record.keys) for record in records
            )
        case Forms():
            return f"{describe_kind(kind.short)}; or {describe_kind(kind.long)}"
        case _:
            return "JSON"


def format_value(kind: Kind, value: Any) -> str:
    """Return a value as the text of a field.

    >>> from flowctl.recipe.syntax import scalars
    >>> format_value(MapOf(scalars.NAMED, scalars.TEXT), {"min": 1, "max": "1"})
    'min: 1, max: "1"'
    >>> format_value(ListOf(scalars.TEXT), ["httpx>=0.27", "a, b"])
    'httpx>=0.27, "a, b"'
    >>> format_value(scalars.BOOLEAN, True)
    'true'
    """
    if isinstance(value, str) and isinstance(kind, Plain | Forms):
        seems_long = isinstance(kind, Forms) and _is_long(kind.long, value)
        return _json(value) if seems_long else quote(value)
    is_list_form = isinstance(kind, Forms) and isinstance(value, list)  # brackets tell them apart
    if isinstance(kind, Anything) or is_list_form or not isinstance(value, Mapping | list):
        return _format_nested(value)
    return _format_nested(value)[1:-1]


def _format_nested(value: Any) -> str:
    """Return a value as it is written within a list or mapping in one line."""
    if isinstance(value, LongNumber):
        return value.text
    if isinstance(value, Mapping):
        pairs = (
            f"{_format_nested(str(key))}: {_format_nested(member)}" for key, member in value.items()
        )
        return "{" + ", ".join(pairs) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_format_nested, value))}]"
    if isinstance(value, str) and _WORD.fullmatch(value) and isinstance(resolve(value), str):
        return str(value)
    return _json(value)


def _json(value: Any) -> str:
    """Return a value as JSON, with the control characters escaped that recipes cannot contain."""
    text = json.dumps(value, ensure_ascii=False)
    return _CONTROL.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def quote(text: str) -> str:
    """Return a text as a field shows it.

    An empty text, or one of several lines, is shown as a string of JSON.

    >>> quote("a: b"), quote(""), quote("a\\nb")
    ('a: b', '""', '"a\\\\nb"')
    """
    is_plain = text and text == text.strip() and "\n" not in text and unquote(text) == text
    return text if is_plain else _json(text)


def unquote(text: str) -> str:
    """Return the text that `quote` was called with."""
    if _QUOTED.fullmatch(text):
        with suppress(ValueError):
            return str(json.loads(text))
    return text


def parse_value(kind: Kind, text: str) -> Any:
    """Return the value that a text means, as a recipe contains it.

    Raises:
        RecipeError: it is no value of this kind.
    """
    value = _value(kind, _tree(kind, text.strip()))
    notes = Notes()
    read(kind, tree_of(value), "", notes)
    _refuse(notes)
    return value


def _refuse(notes: Notes) -> None:
    """Raise `RecipeError` if there are problems; their lines mean nothing in a form."""
    if notes.problems:
        problems = (
            Problem(problem.message, path=problem.path, remedy=problem.remedy)
            for problem in notes.problems
        )
        raise RecipeError(tuple(problems), source="the field")


def _tree(kind: Kind, text: str) -> Node:
    """Return a text as a tree.

    Raises:
        RecipeError: it is malformed.
    """
    if isinstance(kind, Forms):
        kind = kind.long if _is_long(kind.long, text) else kind.short
    if isinstance(kind, Plain):
        text = unquote(text)
        return Scalar(NOWHERE, text, text)
    if isinstance(kind, ListOf) and text[:1] != "[":
        text = f"[{text}]"
    if isinstance(kind, MapOf | RecordKind | Variants) and text[:1] != "{":
        text = f"{{{text}}}"
    notes = Notes()
    tree = read_tree(f"value: {text}", notes)
    _refuse(notes)
    assert isinstance(tree, MappingNode), "a problem would have been noted"
    return tree.entries[0].value


def _is_long(long: RecordKind | ListOf, text: str) -> bool:
    """Return whether a text is the long form of a value: a list, or keys that exist."""
    if isinstance(long, ListOf):
        return text.startswith("[")
    first = _FIRST_KEY.match(text)
    return first is not None and long.find(first[1]) is not None


def _value(kind: Kind, node: Node) -> Any:
    """Return a tree as values, with each word as its kind expects it: `1.10` may be a text."""
    if isinstance(kind, Forms):
        return _value(kind.short if isinstance(node, Scalar) else kind.long, node)
    if isinstance(kind, ListOf) and isinstance(node, Listing):
        return [_value(kind.item, item) for item in node.items]
    if isinstance(kind, MapOf | RecordKind) and isinstance(node, MappingNode):
        return {entry.key: _value(_kind_of(kind, entry.key), entry.value) for entry in node.entries}
    if isinstance(kind, Plain) and isinstance(node, Scalar) and node.text:
        return node.text if _is_text(kind, node.text) else resolve(node.text)
    if isinstance(kind, Anything):  # plain values do not show any more that `01234` may be a text
        notes = Notes()
        read(kind, node, "", notes)
        _refuse(notes)
        return exact_value(node)
    return plain_value(node)


def _kind_of(kind: MapOf | RecordKind, name: str) -> Kind:
    if isinstance(kind, MapOf):
        return kind.value
    key = kind.find(name)
    return key.kind if key else Anything()


def _is_text(kind: Plain, text: str) -> bool:
    """Return whether a kind accepts a word as a text."""
    try:
        kind.convert(Scalar(NOWHERE, text, text))
    except ValueError:
        return False
    return True
