"""The recipe of a network as a tree in which forms replace values; its plugs have names. Pure.

The tree is walked together with the kinds of its values (`recipe/syntax/kinds.py`): a `RecordKind`
has fixed keys, a `MapOf` keys that the author chooses, `Variants` is one of several records, and
`Forms` has a short and a long spelling. A value in its short form is expanded before a part of it
is replaced.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from msgspec import UNSET

from flowctl.features.editor.rules.form_text import NOWHERE
from flowctl.model.networks.flow import NetworkSpec, OnFailure
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.nodes import CANVASES
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.document import Scalar
from flowctl.recipe.syntax.kinds import (
    Anything,
    Forms,
    Key,
    Kind,
    MapOf,
    Plain,
    RecordKind,
    Variants,
)
from flowctl.recipe.syntax.schema import PLUG, RECIPE

Path = tuple[str, ...]
"""The keys and names that lead to a value; empty for the network."""
Values = Mapping[str, Any]

_FIXED = frozenset({"version", "network", "nodes"})
"""Keys without a field: two belong to a file, and the last one is a synonym of `agents`."""
_NETWORK = RecordKind(
    RECIPE.title,
    tuple(
        replace(key, kind=MapOf(scalars.PLUG_NAME, PLUG)) if key.name == "plugs" else key
        for key in RECIPE.keys
        if key.name not in _FIXED
    ),
)


def to_form_document(spec: NetworkSpec) -> Values:
    """Return the recipe of a network with its plugs by name."""
    values = recipe_values(spec)
    plugs = zip(spec.plugs, values.get("plugs", ()), strict=True)
    for owner in spec.processors:
        if owner.type not in CANVASES:
            continue
        for socket in owner.sockets:  # recipes may omit them
            present = values["processors"][owner.name].setdefault("sockets", {})
            present.setdefault(socket.name, {})
    return {**values, "plugs": {plug_name(plug): value for plug, value in plugs}}


def from_form_document(document: Values) -> Values:
    """Return a recipe as files contain it; the inverse of `to_form_document`."""
    return {**document, "plugs": [*document.get("plugs", {}).values()]}


def part(document: Values, path: Path) -> tuple[RecordKind | MapOf, Values] | None:
    """Return the keys and the values of a part of a recipe; None if there is no such part."""
    keys, values = _inside(_NETWORK, document)
    for name in path:
        if isinstance(keys, MapOf) and name not in values:
            return None
        keys, values = _inside(kind_of(keys, name), values.get(name, UNSET))
    return keys, values


def replace_at(document: Values, path: Path, value: Any) -> Values:
    """Return a recipe with another value at a path; `UNSET` removes it."""
    if path[:1] == ("plugs",) and path[2:] == ("gather",):
        document = _with_on_failure(document, path[:2], gathers=value is not UNSET)
    changed: Values = _replace_at(_NETWORK, document, path, value)
    return changed


def _with_on_failure(document: Values, plug: Path, *, gathers: bool) -> Values:
    """Return a recipe with `on_failure` adapted to a change of `gather`.

    A plug that begins to gather waits for retries; one that stops gathering loses the setting.
    """
    section = part(document, plug)
    present = section[1] if section else {}
    if gathers and present.keys() & {"gather", "on_failure"}:
        return document
    return replace_at(document, (*plug, "on_failure"), OnFailure.WAIT.value if gathers else UNSET)


def kind_of(keys: RecordKind | MapOf, name: str) -> Kind:
    """Return the kind of the value of a key or of an entry."""
    if isinstance(keys, MapOf):
        return keys.value
    key = keys.find(name)
    return key.kind if key else Anything()


def _inside(kind: Kind, value: Any) -> tuple[RecordKind | MapOf, Values]:
    """Return the keys of a value, and the value in its long form."""
    if isinstance(kind, Forms):
        assert isinstance(kind.long, RecordKind), "lists have no form"
        return kind.long, value if isinstance(value, Mapping) else _long(kind, value)
    values = {} if value is UNSET else value
    if isinstance(kind, Variants):
        return RecordKind(kind.title, tuple(_keys_of_variants(kind, values))), values
    assert isinstance(kind, RecordKind | MapOf), "only mappings have a form"
    return kind, values


def _long(kind: Forms, value: Any) -> Values:
    """Return a value that is written in its short form as a mapping."""
    if value is UNSET:
        return {}
    converted = kind.short.convert(Scalar(NOWHERE, str(value), value))
    if not isinstance(converted, Mapping) or not isinstance(kind.long, RecordKind):
        return {}
    kinds = {key.name: key.kind for key in kind.long.keys}
    return {name: _text(kinds[name], member) for name, member in converted.items()}


def _text(kind: Kind, value: Any) -> Any:
    return kind.write(value) if isinstance(kind, Plain) else value


def _keys_of_variants(kind: Variants, values: Values) -> Iterator[Key]:
    """Yield the keys of the present variant, then the first one of each other variant."""
    present = next((record.keys for name, record in kind.records if name in values), ())
    yield from present
    for name, record in kind.records:
        first = record.find(name)
        if first and name not in {key.name for key in present}:
            yield replace(first, required=False)


def _replace_at(kind: Kind, value: Any, path: Path, new: Any) -> Any:
    if not path:
        return new
    keys, values = _inside(kind, value)
    name = path[0]
    inner_kind = kind_of(keys, name)
    inner = _replace_at(inner_kind, values.get(name, UNSET), path[1:], new)
    # An empty object is a value in JSON, such as a payload; elsewhere it contains no settings.
    is_empty = inner == {} and isinstance(keys, RecordKind) and not isinstance(inner_kind, Anything)
    if inner is UNSET or is_empty:
        return {key: present for key, present in values.items() if key != name}
    changed = {**values, name: inner}
    return _of_one_variant(kind, changed, name) if isinstance(kind, Variants) else changed


def _of_one_variant(kind: Variants, values: Values, name: str) -> Values:
    """Return values without the keys that do not go with the one that was set last."""
    records = dict(kind.records)
    chosen = next((record for first, record in kind.records if first in values), None)
    if chosen is None or chosen.find(name) is None:
        chosen = records.get(name)
    if chosen is None:
        return values
    others = {*chosen.either} - {name} if name in chosen.either else ()
    return {key: value for key, value in values.items() if chosen.find(key) and key not in others}
