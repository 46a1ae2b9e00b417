"""Merges the documents of one network in their order, before their values are read.

Each node keeps its position, so problems name the file that a value came from. The grammar tells
what a value is: a short form, a JSON value that is replaced as a whole, or a relative path.

The argument `path` is a tuple of keys, since names of variables and labels may contain dots.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.schedule import Schedule
from flowctl.recipe.load.build import SCHEDULING, TIMES, Values, plug_within
from flowctl.recipe.load.inheritance import INHERITED, Inheritance, KeyPath, entry_name
from flowctl.recipe.load.read import read
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import (
    OVERRIDE,
    RESET,
    KeyValue,
    Listing,
    MappingNode,
    Node,
    Position,
    Scalar,
    child,
    entries_of,
    tree_at,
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
from flowctl.recipe.syntax.schema import CODE_KEYS, ENV_FILE_LIST, PLUG, PROCESSOR, RECIPE, SOCKET
from flowctl.recipe.syntax.struct_keys import keys
lazy from flowctl.base.text import path_text
lazy from flowctl.recipe.syntax import requirements

_ALTERNATIVES = (
    {"concurrency", "scale"},
    {*TIMES},
    {*CODE_KEYS},
    {"ref", "commit"},
    {"json", "csv", "url"},
    {"agent", "hostname"},
)
"""Keys that decide the same thing: a later one removes the others."""
_PATHS = (scalars.FILE, scalars.FOLDER, scalars.ENV_FILE, scalars.ENV_FILES)
_NOTHING_TO_REMOVE = f"{RESET} finds nothing to remove"


@dataclass(frozen=True)
class Removal:
    """A `!reset` that may concern what the import of an application finds."""

    path: KeyPath
    position: Position
    is_done: bool
    """Whether it has removed something from an earlier document."""


class Merger:
    """Merges documents; `folders` has the folder of each source, the first being the base."""

    def __init__(self, folders: Mapping[str, str], notes: Notes) -> None:
        self._folders = folders
        self._base = next(iter(folders.values()), "")
        self._notes = notes
        self._network = ""
        self._number = 0
        """Of the document that is being merged."""
        self.removals: list[Removal] = []
        self.inheritance = Inheritance(self._base)

    def merge(self, documents: Sequence[MappingNode]) -> MappingNode:
        """Return one document, whose relative paths start in the folder of the first."""
        name = child(documents[0], "network")
        self._network = name.text if isinstance(name, Scalar) else ""
        merged: Node | None = None
        for number, document in enumerate(documents):
            self._number = number
            merged = self._merge(RECIPE, merged, document, ())
        if merged and len({*self._folders.values()}) > 1:
            merged = self._rebase(RECIPE, merged)
        assert isinstance(merged, MappingNode)
        self.removals = [removal for removal in self.removals if not _at(merged, removal.path)]
        return merged

    def _merge(self, kind: Kind, earlier: Node | None, later: Node, path: KeyPath) -> Node:
        if later.tag == OVERRIDE or _is_nothing(earlier) or _is_required_variable(later, path):
            earlier = None
        if earlier and _is_nothing(later) and not isinstance(kind, Anything):
            is_value = isinstance(kind, Plain | Forms) and kind not in (SOCKET, ENV_FILE_LIST)
            if is_value or (isinstance(later, Scalar) and later.text):
                message = "an empty value does not remove the earlier one"
                self._notes.add(".".join(path), message, f"write {RESET}", position=later.position)
            return earlier

        self._record(later, path)
        if kind is ENV_FILE_LIST:
            earlier, later = earlier and _as_list(earlier), _as_list(later)
        elif isinstance(kind, Forms) and earlier and MappingNode in (type(earlier), type(later)):
            earlier, later = _long_form(kind, earlier), _long_form(kind, later)

        if isinstance(later, MappingNode):
            return self._mapping(kind, earlier, later, path)
        if isinstance(later, Listing):
            is_appended = kind is ENV_FILE_LIST or path == ("plugs",)
            items = earlier.items if is_appended and isinstance(earlier, Listing) else ()
            return replace(later, items=self._items(_item_kind(kind), items, later, path))
        return later

    def _record(self, node: Node, path: KeyPath) -> None:
        self.inheritance.written.setdefault(path, []).append(self._number)
        if node.tag == OVERRIDE:
            self.inheritance.dropped |= dict.fromkeys(_overridden(node, path), self._number)

    def _mapping(self, kind: Kind, earlier: Node | None, later: MappingNode, path: KeyPath) -> Node:
        if isinstance(kind, Anything) or _is_other_variant(kind, earlier, later):
            earlier = None
        kind = _shape(kind, [*entries_of(earlier), *later.entries])

        before: dict[str, list[KeyValue]] = {}
        for entry in entries_of(earlier):
            before.setdefault(_key_name(kind, entry.key), []).append(entry)

        after: dict[str, list[KeyValue]] = {}
        for entry in later.entries:
            name = _key_name(kind, entry.key)
            value = before[name][0].value if name in before else None
            written = after.setdefault(name, [])
            if entry.value.tag == RESET:
                self._remove((*path, name), entry.position, before, is_done=value is not None)
            else:
                merged = self._merge(_value_kind(kind, name), value, entry.value, (*path, name))
                position = before[name][0].position if merged is value else entry.position
                written.append(replace(entry, value=merged, position=position))

        if isinstance(kind, RecordKind):
            for name in _displaced(before, after):
                before.pop(name, None)

        entries = (entry for spellings in (before | after).values() for entry in spellings)
        return replace(later, entries=tuple(entries))

    def _remove(
        self, path: KeyPath, position: Position, known: Collection[str], *, is_done: bool
    ) -> None:
        is_object = len(path) == 2 or path[2:-1] == ("sockets",)
        is_inherited = path[0] == "processors" and any(key in INHERITED for key in path[2:3])
        if is_inherited and self.inheritance.first_file(path[2:]) not in (None, self._number):
            is_done = True
        if is_inherited or (not is_object and (is_done or path[-1] in SCHEDULING)):
            self.inheritance.dropped[path] = self._number

        if path[0] == "processors" and path[1:] and (is_object or not is_done):
            self.removals.append(Removal(path, position, is_done))
        elif not is_done:
            hint = self._notes.hint(path[-1], known)
            self._notes.add(".".join(path), _NOTHING_TO_REMOVE, hint, position=position)

    def _items(
        self, kind: Kind, earlier: Sequence[Node], later: Listing, path: KeyPath
    ) -> tuple[Node, ...]:
        """Return the earlier items and the later ones; a later item refines its earlier equal."""
        kept = dict(enumerate(earlier))
        is_env_file = path[-1] == "env_file"
        numbers = {name: n for n, item in kept.items() for name in self._names(kind, item)}

        added = []
        for item in later.items:
            name = next(iter(self._names(kind, item) if kept or is_env_file else ()), "[]")
            equal = kept.pop(numbers.get(name, -1), None)
            if item.tag != RESET:
                added.append(self._merge(kind, equal, item, (*path, name)))
            elif is_env_file:
                # An export lists a file twice if both the top level and the processor have it.
                kept = {n: file for n, file in kept.items() if name not in self._names(kind, file)}
                self._remove((*path, name), item.position, numbers, is_done=equal is not None)
            elif not equal:
                remedy = "write the item as the earlier file does" if earlier else ""
                self._notes.add(".".join(path), _NOTHING_TO_REMOVE, remedy, position=item.position)

        return (*kept.values(), *added)

    def _names(self, kind: Kind, item: Node) -> list[str]:
        """Return what identifies a plug or a file of variables, the most specific first."""
        values = read(kind, item, "", Notes())
        if not isinstance(values, dict):
            return []
        if kind is not PLUG:
            name = entry_name(values, self._folders.get(item.position.source, ""))
            return [name] if name else []
        names = [values["name"]] if "name" in values else []
        if {"from", "to"} <= values.keys():
            names.append(plug_name(replace(plug_within(self._network, values), name="")))
        return names

    def _rebase(self, kind: Kind, node: Node, *, has_checkout: bool = False) -> Node:
        """Return a node whose relative paths start in the base folder."""
        if isinstance(node, Listing):
            inner = _item_kind(kind)
            items = (self._rebase(inner, item, has_checkout=has_checkout) for item in node.items)
            return replace(node, items=tuple(items))

        if isinstance(node, Scalar):
            plain = kind.short if isinstance(kind, Forms) else kind
            is_fixed = plain is scalars.REQUIREMENT and has_checkout  # relative to the checkout
            return node if is_fixed else self._rebase_path(plain, node)

        kind = _shape(kind, node.entries)
        has_checkout = any(_at(node, ("source", key)) for key in ("project", "git"))
        entries = []
        for entry in node.entries:
            inner = _value_kind(kind, entry.key)
            value = self._rebase(inner, entry.value, has_checkout=has_checkout)
            entries.append(replace(entry, value=value))
        return replace(node, entries=tuple(entries))

    def _rebase_path(self, kind: Kind, node: Scalar) -> Scalar:
        folder = self._folders.get(node.position.source, self._base)
        text = node.text
        if folder == self._base or _is_nothing(node) or not text.strip() or text[0] in "/~":
            return node
        if kind is scalars.REQUIREMENT:
            text = requirements.resolve_relative(folder, text)
        elif any(kind is path for path in _PATHS):
            # Relative again, since the name of a secret is derived from the path of its file.
            text = path_text.relative(path_text.join(folder, text), self._base)
        return node if text == node.text else replace(node, text=text, value=text)


def without_removed(
    recipe: Values, removals: Sequence[Removal], inheritance: Inheritance, notes: Notes
) -> Values:
    """Return the values of a recipe, with those of its applications, after the removals."""
    for removal in removals:
        is_done = removal.is_done or removal.path in inheritance.withheld
        recipe = _without(recipe, Removal(removal.path, removal.position, is_done), 0, notes)
    return recipe


def check_overrides(document: Node, inheritance: Inheritance, notes: Notes) -> None:
    """Report each `!override` at the top level that belongs in a processor."""
    for key in ("env", "env_file"):
        number = inheritance.dropped.get((key,))
        node = child(document, key)
        if not (number and node) or inheritance.first_file((key,)) != number:
            continue
        for entry in entries_of(child(document, "processors")):
            path = ("processors", entry.key, key)
            first = inheritance.first_file(path)
            if first is not None and max(first, inheritance.last_drop(path)) < number:
                notes.add(
                    key,
                    f"{OVERRIDE} at the top level replaces nothing, "
                    f"and {entry.key} keeps its `{key}`",
                    f"write it under processors.{entry.key}",
                    position=node.position,
                )


def _without(values: Any, removal: Removal, level: int, notes: Notes) -> Any:
    name = removal.path[level]
    mapping = values if isinstance(values, Mapping) else {}
    if name not in mapping:
        if not removal.is_done:
            path = ".".join(removal.path)
            notes.add(
                path, _NOTHING_TO_REMOVE, notes.hint(name, mapping), position=removal.position
            )
        return values
    if removal.path[level + 1 :]:
        return {**mapping, name: _without(mapping[name], removal, level + 1, notes)}
    is_socket = level == 4 and removal.path[2] == "sockets"
    removed_keys = {name, *(_displaced(mapping, {name: []}) if is_socket else ())}
    return {key: value for key, value in mapping.items() if key not in removed_keys}


def check_refinements(document: Node, notes: Notes) -> None:
    """Report processors that only refine, although no document defines them."""
    processors = entries_of(child(document, "processors"))
    defined = [
        entry.key
        for entry in processors
        if any(child(entry.value, key) for key in PROCESSOR.either)
    ]
    for entry in processors:
        if entry.key not in defined and (hint := notes.hint(entry.key, defined)):
            message = "no file or application defines this processor with a source"
            notes.add(f"processors.{entry.key}.source", message, hint, position=entry.position)


def _displaced(before: Collection[str], after: Mapping[str, Sequence[KeyValue]]) -> set[str]:
    """Return the keys that later ones make obsolete; a removed key has no entries in `after`."""
    written = {name for name, entries in after.items() if entries}
    displaced = {name for group in _ALTERNATIVES if group & written for name in group}
    times = {name for name in SCHEDULING if name in before}
    if times and times <= after.keys() and written.isdisjoint(SCHEDULING):
        displaced |= {key.name for key in keys(Schedule)}
    return displaced - after.keys()


def _overridden(node: Node, path: KeyPath) -> Iterator[KeyPath]:
    """Yield the paths at which an `!override` also drops what a processor inherits."""
    if path == ("processors",):
        for entry in entries_of(node):
            yield from _overridden(entry.value, (*path, entry.key))
    elif path[:-1] == ("processors",) and not child(node, "source"):
        # It still refines a queue of an application, which needs its other variables.
        yield from ((*path, key) for key in INHERITED if child(node, key))
    else:
        yield path


def _is_required_variable(node: Node, path: KeyPath) -> bool:
    """Return whether a node declares a variable without a default; it then inherits none."""
    if path[:-1] != ("variables",) or not isinstance(node, MappingNode):
        return False
    return not any(entry.key == "default" or entry.value.tag == RESET for entry in node.entries)


def _is_other_variant(kind: Kind, earlier: Node | None, later: MappingNode) -> bool:
    """Return whether a later source is of another kind. The last kind, `path`, is a key of most."""
    if not isinstance(kind, Variants):
        return False
    marks = (name for name, _ in kind.records[:-1])
    return any(child(later, name) and not child(earlier, name) for name in marks)


def _shape(kind: Kind, entries: Sequence[KeyValue]) -> Kind:
    """Return the kind that a mapping with these entries has."""
    if isinstance(kind, Variants):
        written = {entry.key for entry in entries}
        records = (record for name, record in kind.records if name in written)
        return next(records, kind.records[-1][1])
    return kind.long if isinstance(kind, Forms) else kind


def _key_name(kind: Kind, key: str) -> str:
    """Return the current name of a key."""
    declared_key = kind.find(key) if isinstance(kind, RecordKind) else None
    return declared_key.name if declared_key else key


def _value_kind(kind: Kind, key: str) -> Kind:
    if isinstance(kind, MapOf):
        return kind.value
    declared_key = kind.find(key) if isinstance(kind, RecordKind) else None
    return declared_key.kind if declared_key else Anything()


def _item_kind(kind: Kind) -> Kind:
    kind = kind.long if isinstance(kind, Forms) else kind
    return kind.item if isinstance(kind, ListOf) else Anything()


def _long_form(kind: Forms, node: Node) -> Node:
    """Return `retry: 3` as `retry: {max: 3}`; other and invalid values stay."""
    values = read(kind.short, node, "", Notes()) if isinstance(node, Scalar) else None
    if not isinstance(values, dict):
        return node
    written = {}
    for name, value in values.items():
        inner = _value_kind(kind.long, name)
        written[name] = inner.write(value) if isinstance(inner, Plain) else value
    return tree_at(written, node.position)


def _as_list(node: Node) -> Node:
    if isinstance(node, Scalar) and not _is_nothing(node):
        return Listing(node.position, (node,), 2, 2)
    return node


def _at(node: Node | None, path: KeyPath) -> Node | None:
    for key in path:
        node = child(node, key)
    return node


def _is_nothing(node: Node | None) -> bool:
    return isinstance(node, Scalar) and node.value is None
