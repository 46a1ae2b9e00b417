"""Values of a PYFI file. What is not read is reported as having no equivalent."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from flowctl.recipe.load.read import plain_value
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import KeyValue, Listing, MappingNode, Node, Scalar, name_of

_TRUE = frozenset({"true", "yes", "on", "y"})
_FALSE = frozenset({"false", "no", "off", "n"})
"""The booleans of YAML 1.1, which PYFI reads."""


class Section:
    """A mapping of the description. Every key is read once."""

    def __init__(self, node: Node | None, path: str, notes: Notes) -> None:
        self.path = path
        self._notes = notes
        self._node = node
        self._unread: dict[str, KeyValue] = {}
        if isinstance(node, MappingNode):
            self._unread = {entry.key: entry for entry in node.entries}
        elif node is not None and not _is_empty(node):
            notes.add(path, f"expected a mapping, found {name_of(node)}", "it was ignored")
        for entry in self._unread.values():
            notes.mark(self._inner(entry.key), entry.position)

    def values(self) -> dict[str, Any]:
        """Return everything in the mapping except the concurrency, as plain values."""
        everything = plain_value(self._node) if isinstance(self._node, MappingNode) else {}
        return {key: value for key, value in everything.items() if key not in ("cpus", "workers")}

    def text(self, key: str) -> str:
        """Return a text; empty if there is none."""
        node = self._take(key)
        if isinstance(node, Scalar):
            return node.text if node.value is not None else ""
        if node is not None:
            self.note(key, f"expected a text, found {name_of(node)}", "it was ignored")
        return ""

    def number(self, key: str) -> int | None:
        """Return a whole number; None if there is none."""
        if not (text := self.text(key)):
            return None
        try:
            return int(text)
        except ValueError:
            self.note(key, f'expected a whole number, found "{text}"', "it was ignored")
            return None

    def flag(self, key: str, *, default: bool) -> bool:
        """Return a boolean."""
        text = self.text(key).lower()
        if text and text not in _TRUE | _FALSE:
            self.note(key, f'expected true or false, found "{text}"', "it was ignored")
            return default
        return text in _TRUE if text else default

    def section(self, key: str, *, short: str = "") -> Section:
        """Return the mapping at a key; an empty one if there is none.

        A text in its place is the value of its key `short`, if that is given.
        """
        node = self._take(key)
        if short and isinstance(node, Scalar):
            node = MappingNode(node.position, (KeyValue(short, node.position, node),), 3, 2)
        return Section(node, self._inner(key), self._notes)

    def sections(self, key: str) -> Iterator[tuple[str, Section]]:
        """Yield the named mappings at a key."""
        parent = self.section(key)
        for name in parent.names():
            yield name, parent.section(name)

    def names(self) -> list[str]:
        """Return the keys that were not read yet."""
        return list(self._unread)

    def note(self, key: str, message: str, remedy: str = "") -> None:
        """Report something about a key."""
        self._notes.add(self._inner(key) if key else self.path, message, remedy)

    def close(self, reasons: Mapping[str, str], defaults: Collection[str] = ()) -> None:
        """Report the keys that were not read, with the known reasons.

        `defaults` are lines such as `clean: false` that need no report, because flowctl does
        that anyway.
        """
        for key, entry in self._unread.items():
            is_usual = isinstance(entry.value, Scalar) and (
                f"{key}: {entry.value.text.lower()}" in defaults
            )
            if not (is_usual or _is_empty(entry.value)):
                self.note(key, "has no equivalent", reasons.get(key, ""))

    def _take(self, key: str) -> Node | None:
        entry = self._unread.pop(key, None)
        return entry.value if entry else None

    def _inner(self, key: str) -> str:
        return f"{self.path}.{key}" if self.path else key


def _is_empty(node: Node) -> bool:
    """Return whether a value is nothing, or has nothing in it."""
    match node:
        case Scalar():
            return node.value is None
        case Listing():
            return all(map(_is_empty, node.items))
        case MappingNode():
            return all(_is_empty(entry.value) for entry in node.entries)
