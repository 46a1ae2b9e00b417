"""The types of values in recipes, from which `schema` is built.

`read` parses documents by them, and `describe` converts them to a JSON Schema, so that parser and
editors always agree.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.synonyms import OLDER, current
from flowctl.recipe.syntax.document import Scalar

Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Plain:
    """A single value: a word, number or text."""

    expects: str
    """The expected value for messages, such as `a duration such as 30s`."""
    convert: Callable[[Scalar], Any]
    """Raises ValueError with the message for the user; if it is empty, the message is derived from
    `expects`.
    """
    json: Json = field(default_factory=lambda: {"type": "string"})
    write: Callable[[Any], Any] = lambda value: value
    """The inverse of `convert`: return the value as recipes have it."""


@dataclass(frozen=True, slots=True)
class Anything:
    """Any value; returned as JSON text."""


@dataclass(frozen=True, slots=True)
class ListOf:
    """A list of values of one kind."""

    item: Kind


@dataclass(frozen=True, slots=True)
class MapOf:
    """A mapping with keys chosen by the author, and values of one kind."""

    key: Plain
    value: Kind


@dataclass(frozen=True, slots=True)
class Key:
    """One key of a record."""

    name: str
    kind: Kind
    doc: str
    required: bool = False
    default: str = ""
    """The default for display."""


@dataclass(frozen=True, slots=True)
class RecordKind:
    """A mapping with fixed keys."""

    title: str
    keys: tuple[Key, ...]
    either: tuple[str, ...] = ()
    """Keys of which at least one is required; `build` checks which."""

    def find(self, name: str) -> Key | None:
        """Return a key by its name or its older name."""
        known = {key.name: key for key in self.keys}
        return known.get(current(name, known))


@dataclass(frozen=True, slots=True)
class Variants:
    """Several records; the first listed key that is present determines which one applies."""

    title: str
    records: tuple[tuple[str, RecordKind], ...]


@dataclass(frozen=True, slots=True)
class Forms:
    """A value with a short and a long form."""

    short: Plain
    long: RecordKind | ListOf


Kind = Plain | Anything | ListOf | MapOf | RecordKind | Variants | Forms


def describe(kind: Kind) -> Json:
    """Return the JSON Schema of a kind."""
    match kind:
        case Plain():
            return {"description": kind.expects, **kind.json}
        case ListOf():
            return {"type": "array", "items": describe(kind.item)}
        case MapOf():
            return _map(kind)
        case RecordKind():
            return _record(kind)
        case Anything() | Variants() | Forms():
            return _open(kind)


def _open(kind: Anything | Variants | Forms) -> Json:
    if isinstance(kind, Variants):
        return {"title": kind.title, "oneOf": [describe(record) for _, record in kind.records]}
    if isinstance(kind, Forms):
        return {"anyOf": [describe(kind.short), describe(kind.long)]}
    return {}


def _map(kind: MapOf) -> Json:
    return {
        "type": "object",
        "propertyNames": describe(kind.key),
        "additionalProperties": describe(kind.value),
    }


def _record(kind: RecordKind) -> Json:
    schema: Json = {
        "title": kind.title,
        "type": "object",
        "properties": {name: described for key in kind.keys for name, described in _spellings(key)},
        "additionalProperties": False,
    }
    if kind.either:
        schema["anyOf"] = [{"required": [name]} for name in kind.either]
    required = [key.name for key in kind.keys if key.required]
    return {**schema, "required": required} if required else schema


def _spellings(key: Key) -> Iterator[tuple[str, Json]]:
    yield key.name, _key(key)
    if key.name in OLDER:
        older = {"description": f"The older name of {key.name}.", "deprecated": True}
        yield OLDER[key.name], {**describe(key.kind), **older}


def _key(key: Key) -> Json:
    default = f" Default: {key.default}." if key.default else ""
    return {**describe(key.kind), "description": key.doc + default}
