"""A document as a tree with positions, independent of YAML libraries.

Unquoted words are read by the rules of JSON, not of YAML 1.1: only `true` and `false` are
booleans (so `on:` is a key and `no` is a country), `010` is ten, `1:30` and dates are text.
"""

import json
import re
from collections.abc import Iterator, Mapping
from itertools import count, repeat
from typing import Any

from msgspec import Struct

_BOOLEANS = {
    "true": True,
    "True": True,
    "TRUE": True,
    "false": False,
    "False": False,
    "FALSE": False,
}
_NULLS = frozenset({"", "~", "null", "Null", "NULL"})
INTEGER = re.compile(r"[-+]?[0-9]{1,300}")
FLOAT = re.compile(r"[-+]?(\.[0-9]{1,300}|[0-9]{1,300}(\.[0-9]{0,300})?)([eE][-+]?[0-9]{1,4})?")
_LOSSY = re.compile(r"\+|-?0[0-9]")
"""The beginning of a number that is not valid in JSON."""

RESET = "!reset"
"""The tag that removes what an earlier file has."""
OVERRIDE = "!override"
"""The tag that replaces what an earlier file has, instead of merging with it."""

Value = None | bool | int | float | str


class Position(Struct, frozen=True, gc=False):
    """A position in the text; both count from 1."""

    line: int
    column: int
    source: str = ""
    """The file or application."""


class Scalar(Struct, frozen=True, gc=False):
    """A single value."""

    position: Position
    text: str
    value: Value
    size: int = 1
    depth: int = 1
    tag: str = ""


class Listing(Struct, frozen=True):
    """A list. `size` counts nodes with every alias expanded, `depth` counts levels."""

    position: Position
    items: tuple[Node, ...]
    size: int
    depth: int
    tag: str = ""


class KeyValue(Struct, frozen=True):
    """A key of a table and its value."""

    key: str
    position: Position
    value: Node
    merged: bool = False
    """Whether it was merged with `<<`; keys of the table itself take precedence."""


class MappingNode(Struct, frozen=True):
    """A mapping. Its keys are text and unique."""

    position: Position
    entries: tuple[KeyValue, ...]
    size: int
    depth: int
    tag: str = ""


Node = Scalar | Listing | MappingNode


def resolve(text: str) -> Value:
    """Return the value of an unquoted word.

    >>> [resolve(word) for word in ("on", "no", "010", "1e3", "0x1F", "~", "1:30")]
    ['on', 'no', 10, 1000.0, '0x1F', None, '1:30']
    """
    if text in _NULLS:
        return None
    if text in _BOOLEANS:
        return _BOOLEANS[text]
    if INTEGER.fullmatch(text):
        return int(text)
    if FLOAT.fullmatch(text) and abs(number := float(text)) != float("inf"):
        return number
    return text


def is_ambiguous(word: Scalar) -> bool:
    """Return whether an unquoted word was read as a number but may be text, as 01234 or +4930.

    >>> place = Position(1, 1)
    >>> [is_ambiguous(Scalar(place, text, resolve(text))) for text in ("01234", "0.5", "0", "+49")]
    [True, False, False, True]
    """
    return not isinstance(word.value, str) and bool(_LOSSY.match(word.text))


def name_of(node: Node) -> str:
    """Return the description of a node for messages: `expected ..., found ...`."""
    if isinstance(node, Listing):
        return "a list"
    if isinstance(node, MappingNode):
        return "a mapping"
    if node.value is None:
        return "nothing"
    text = node.text if len(node.text) <= 60 else node.text[:57] + "..."
    return f'"{text}"'


def extent(children: list[Node]) -> tuple[int, int]:
    """Return the size and depth of a node with these children."""
    size = 1 + sum(node.size for node in children)
    return size, 1 + max((node.depth for node in children), default=0)


def entries_of(node: Node | None) -> tuple[KeyValue, ...]:
    """Return the entries of a mapping; other nodes have none."""
    return node.entries if isinstance(node, MappingNode) else ()


def child(node: Node | None, key: str) -> Node | None:
    """Return the value of a key of a mapping, if there is one."""
    return next((entry.value for entry in entries_of(node) if entry.key == key), None)


def scalars_in(node: Node, path: str = "") -> Iterator[tuple[str, Scalar]]:
    """Yield each single value with its path, such as `plugs[0].to`."""
    if isinstance(node, Scalar):
        yield path, node
    elif isinstance(node, Listing):
        for index, item in enumerate(node.items):
            yield from scalars_in(item, f"{path}[{index}]")
    else:
        for entry in node.entries:
            yield from scalars_in(entry.value, f"{path}.{entry.key}" if path else entry.key)


def tree_of(value: Any, source: str = "") -> Node:
    """Return plain values as a tree. Its lines only keep problems in the order of the values."""
    return _node(value, (Position(line, 1, source) for line in count(1)))


def tree_at(value: Any, position: Position) -> Node:
    """Return plain values as a tree whose nodes all have one position."""
    return _node(value, repeat(position))


def _node(value: Any, positions: Iterator[Position]) -> Node:
    position = next(positions)
    if isinstance(value, Mapping):
        entries = tuple(
            KeyValue(str(key), next(positions), _node(inner, positions))
            for key, inner in value.items()
        )
        size, depth = extent([entry.value for entry in entries])
        return MappingNode(position, entries, size + len(entries), depth)
    if isinstance(value, list | tuple):
        items = tuple(_node(inner, positions) for inner in value)
        return Listing(position, items, *extent([*items]))
    return Scalar(position, value if isinstance(value, str) else json.dumps(value), value)
