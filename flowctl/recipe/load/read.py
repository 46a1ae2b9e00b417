"""Read documents by the tables of `schema`.

Invalid values are reported and left out. The rest is still read, so that all problems of a recipe
are found at once.

A `Kind` describes what is expected, a `Node` is what the YAML contains, and `path` is where, such
as `processors.price.retry`. Problems are added to `notes`.
"""

import json
import unicodedata
from collections.abc import Iterator
from typing import Any

from flowctl.base.text.formatting import first_of
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import (
    FLOAT,
    KeyValue,
    Listing,
    MappingNode,
    Node,
    Scalar,
    is_ambiguous,
    name_of,
    resolve,
)
from flowctl.recipe.syntax.hints import meaning_of
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Key,
    Kind,
    ListOf,
    MapOf,
    Plain,
    RecordKind,
    Variants,
)
from flowctl.recipe.syntax.long_numbers import exact_json, read_number


def read(kind: Kind, node: Node, path: str, notes: Notes) -> Any:
    """Return the value of a node, or None if it is invalid.

    A record becomes a dict of the keys that are present; a list becomes a tuple with None for
    invalid items.
    """
    match kind:
        case Plain():
            return _read_plain(kind, node, path, notes)
        case ListOf():
            return _read_list(kind, node, path, notes)
        case MapOf():
            return _read_map(kind, node, path, notes)
        case RecordKind():
            return _read_record(kind, node, path, notes)
        case Anything() | Variants() | Forms():
            return _read_by_shape(kind, node, path, notes)


def _read_by_shape(kind: Anything | Variants | Forms, node: Node, path: str, notes: Notes) -> Any:
    """Read a node whose shape decides what it is."""
    if isinstance(kind, Variants):
        return _read_variant(kind, node, path, notes)
    if isinstance(kind, Forms):
        return read(_chosen_form(kind, node), node, path, notes)
    _refuse_ambiguous(node, path, notes)
    return exact_json(exact_value(node))


def exact_value(node: Node) -> Any:
    """Return the same as `plain_value`, with all digits of its numbers."""
    if isinstance(node, Listing):
        return [exact_value(item) for item in node.items]
    if isinstance(node, MappingNode):
        return {entry.key: exact_value(entry.value) for entry in node.entries}
    is_written = type(node.value) is float and FLOAT.fullmatch(node.text)
    return read_number(node.text) if is_written else node.value


def _refuse_ambiguous(node: Node, path: str, notes: Notes) -> None:
    """Report numbers that may be text, such as a zip code with a leading zero."""
    if isinstance(node, Listing):
        for index, item in enumerate(node.items):
            _refuse_ambiguous(item, f"{path}[{index}]", notes)
    elif isinstance(node, MappingNode):
        for entry in node.entries:
            _refuse_ambiguous(entry.value, _child_path(path, entry.key), notes)
    elif is_ambiguous(node):
        remedy = f'write {json_text(node.value)}, or "{node.text}" with quotes'
        notes.add(path, f"{node.text} is a number or a text", remedy, position=node.position)


def _read_plain(kind: Plain, node: Node, path: str, notes: Notes) -> Any:
    try:
        if not isinstance(node, Scalar):
            raise ValueError
        return kind.convert(node)
    except ValueError as error:
        why = str(error)
        # A message such as "not a duration" is less precise than `expects`.
        message = "" if why.startswith("not a ") else why
        mismatch = f"expected {kind.expects}, found {name_of(node)}"
        notes.add(path, message or mismatch, _suggest_spelling(kind, node), position=node.position)
        return None


def _suggest_spelling(kind: Plain, node: Node) -> str:
    """Return the correction of a word that is wrong only due to quotes or full-width letters."""
    if not isinstance(node, Scalar):
        return ""
    word = unicodedata.normalize("NFKC", node.text)
    try:
        kind.convert(Scalar(node.position, word, resolve(word)))
    except ValueError:
        return ""
    return f"write {word} without quotes" if word == node.text else f'did you mean "{word}"?'


def _read_list(kind: ListOf, node: Node, path: str, notes: Notes) -> tuple[Any, ...] | None:
    if _is_nothing(node):
        return ()
    if not isinstance(node, Listing):
        notes.add(path, f"expected a list, found {name_of(node)}", position=node.position)
        return None
    return tuple(_read_items(kind, node, path, notes))


def _read_items(kind: ListOf, node: Listing, path: str, notes: Notes) -> Iterator[Any]:
    for index, item in enumerate(node.items):
        inner = f"{path}[{index}]"
        notes.mark(inner, item.position)
        yield read(kind.item, item, inner, notes)


def _read_map(kind: MapOf, node: Node, path: str, notes: Notes) -> dict[str, Any] | None:
    if _is_nothing(node):
        return {}
    if not isinstance(node, MappingNode):
        notes.add(path, f"expected a mapping, found {name_of(node)}", position=node.position)
        return None

    values = {}
    for entry in node.entries:
        inner = _child_path(path, entry.key)
        notes.mark(inner, entry.position)
        key = _read_plain(kind.key, Scalar(entry.position, entry.key, entry.key), inner, notes)
        value = read(kind.value, entry.value, inner, notes)
        # An invalid name still counts as defined, so that references to it are not reported as
        # well.
        values[key or entry.key] = value

    if isinstance(kind.value, Plain):
        return {key: value for key, value in values.items() if value is not None}
    return {key: {} if value is None else value for key, value in values.items()}


def _read_record(kind: RecordKind, node: Node, path: str, notes: Notes) -> dict[str, Any] | None:
    if _is_nothing(node):
        node = MappingNode(node.position, (), 1, 1)
    if not isinstance(node, MappingNode):
        hint = f"known keys: {first_of([key.name for key in kind.keys], 12)}"
        notes.add(path, f"expected a mapping, found {name_of(node)}", hint, position=node.position)
        return None

    values = _read_keys(kind, node, path, notes)
    for key in kind.keys:
        if key.required and key.name not in values:
            notes.add(
                path,
                f'"{key.name}" is missing',
                _help_as_remedy(key),
                position=_root_position(path, node),
            )
    return {name: value for name, value in values.items() if value is not None}


def _read_keys(kind: RecordKind, node: MappingNode, path: str, notes: Notes) -> dict[str, Any]:
    """Return the value of each written key, under its current name; None if it is invalid."""
    values: dict[str, Any] = {}
    written: dict[str, KeyValue] = {}
    for entry in node.entries:
        key = _find_key(kind, entry, path, notes)
        if not key or (entry.merged and key.name in written):
            continue
        value = _read_key(key, entry, path, notes)
        if None not in (value, values.get(key.name)) and value != values[key.name]:
            _refuse_both(key, written[key.name], entry, path, notes)
        elif value is not None or key.name not in values:
            values[key.name] = value
        written.setdefault(key.name, entry)
    return values


def _refuse_both(key: Key, first: KeyValue, second: KeyValue, path: str, notes: Notes) -> None:
    """Report a key that is written under its older name too, with another value."""
    message = f'"{first.key}" and "{second.key}" are the same key and have different values'
    notes.add(
        _child_path(path, key.name), message, f'write only "{key.name}"', position=second.position
    )


def _find_key(kind: RecordKind, entry: KeyValue, path: str, notes: Notes) -> Key | None:
    key = kind.find(entry.key)
    if not key:
        names = [key.name for key in kind.keys]
        hint = meaning_of(kind, entry.key) or notes.hint(entry.key, names)
        message = f'unknown key "{entry.key}"'
        notes.add(_child_path(path, entry.key), message, hint, position=entry.position)
    return key


def _read_key(key: Key, entry: KeyValue, path: str, notes: Notes) -> Any:
    inner = _child_path(path, key.name)
    notes.mark(inner, entry.position)
    if _is_nothing(entry.value) and not isinstance(key.kind, Anything):
        if key.required:
            notes.add(inner, "expected a value, found nothing", _help_as_remedy(key))
        return None
    return read(key.kind, entry.value, inner, notes)


def _read_variant(kind: Variants, node: Node, path: str, notes: Notes) -> dict[str, Any] | None:
    if not isinstance(node, MappingNode):
        shapes = ", ".join(name for name, _ in kind.records)
        actual = name_of(node)
        notes.add(
            path, f"expected a mapping with one of {shapes}; found {actual}", position=node.position
        )
        return None

    keys = {entry.key for entry in node.entries}
    for name, record in kind.records:
        if name in keys:
            return _read_record(record, node, path, notes)

    shapes = ", ".join(name for name, _ in kind.records)
    notes.add(
        path,
        f"cannot determine {kind.title}",
        f"one of {shapes}",
        position=_root_position(path, node),
    )
    return None


def _chosen_form(kind: Forms, node: Node) -> Kind:
    needs_keys = isinstance(kind.long, RecordKind) and any(key.required for key in kind.long.keys)
    is_short = isinstance(node, Scalar) and (needs_keys or not _is_nothing(node))
    return kind.short if is_short else kind.long


def _is_nothing(node: Node) -> bool:
    return isinstance(node, Scalar) and node.value is None


def _child_path(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


def _help_as_remedy(key: Key) -> str:
    return key.doc[0].lower() + key.doc[1:].rstrip(".")


def _root_position(path: str, node: Node) -> Any:
    """Return the position of the root; for other nodes that of their key is used."""
    return None if path else node.position


def plain_value(node: Node) -> Any:
    """Return a node as a JSON value."""
    if isinstance(node, Listing):
        return [plain_value(item) for item in node.items]
    if isinstance(node, MappingNode):
        return {entry.key: plain_value(entry.value) for entry in node.entries}
    return node.value


def json_text(value: Any) -> str:
    """Return a value as compact JSON, the format of stored payloads."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
