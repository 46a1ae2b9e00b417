"""Inserts the variables of a recipe, with values from the recipe, the command line or the shell.

Undefined names stay as text, since shells and pip use the syntax too.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from msgspec.structs import astuple, replace

from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import (
    KeyValue,
    Listing,
    MappingNode,
    Node,
    Position,
    Scalar,
    child,
    entries_of,
    resolve,
    scalars_in,
)

_REFERENCE = re.compile(r"\$\{(\w+)\}")
_OF_SHELLS = re.compile(r"\$\{(\w+):?[-?+][^}]{0,200}\}")
"""The forms such as `${TAG:-latest}`, which recipes do not replace."""
_IN_PROGRAMS = re.compile(
    r"(processors\.[^.]+\.)?(source\.(code|command|celery)|container\.entrypoint)(\[\d+\])?"
)
"""The paths of code and commands, which have variables of their own."""
_MOST_INSERTED = 1 << 20
"""Characters that variables may insert, over all references."""
_MOST_UNDEFINED = 20


@dataclass(frozen=True)
class Outside:
    """The values that variables can get from outside of recipes."""

    given: Mapping[str, str] = field(default_factory=dict)
    """Those of `--var`, which override all others."""
    shell: Mapping[str, str] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)
    """Collects the names that the recipes declare or use."""


class Variables:
    """The variables of one network; `table` is the value of its key `variables`."""

    def __init__(self, table: Node | None, outside: Outside, notes: Notes) -> None:
        self._outside = outside
        self._notes = notes
        self._table = table
        self._left = _MOST_INSERTED
        self._undefined: dict[Position, list[str]] = {}
        """The references that have stayed as text, by the position of their value."""
        self._declared = {entry.key: entry for entry in entries_of(table)}
        self._numbers = {name: number for number, name in enumerate(self._declared)}
        self._values = {name: _from_outside(text) for name, text in outside.given.items()}
        self.are_complete = True
        """Whether each declared variable has a value."""
        outside.known.update(self._declared)
        self._resolve()

    def insert(self, document: MappingNode) -> MappingNode:
        """Return a document with the variables inserted into its values."""
        entries = tuple(
            entry if entry.key == "variables" else replace(entry, value=self._expand(entry.value))
            for entry in document.entries
        )
        if self._left < 0:
            message = f"they insert more than {_MOST_INSERTED:,} characters"
            self._notes.add("variables", message, position=(self._table or document).position)
        return replace(document, entries=entries)

    def undefined(self, document: Node, files: Collection[str]) -> dict[str, str]:
        """Return a sentence for each undefined reference that `files` put into a document."""
        positions: dict[str, Position] = {}
        for path, scalar in scalars_in(document) if self._undefined else ():
            is_exempt = path.startswith("variables.") or _IN_PROGRAMS.fullmatch(path)
            if scalar.position.source in files and not is_exempt:
                for reference in self._undefined.get(scalar.position, ()):
                    positions.setdefault(reference, scalar.position)
        return {
            reference: f"{position.source}:{position.line}: {self._explain(reference)}"
            for reference, position in list(positions.items())[:_MOST_UNDEFINED]
        }

    def cause(self, position: Position) -> str:
        """Return the undefined variable that may make the value at a position invalid, in words."""
        return next(map(self._explain, self._undefined.get(position, ())), "")

    def _explain(self, reference: str) -> str:
        if of_shells := _OF_SHELLS.fullmatch(reference):
            name = of_shells[1]
            return (
                f"{reference} stays as text; write ${{{name}}}, and under `variables` "
                f"`{name}: {{shell: {name}, default: VALUE}}`"
            )
        name = reference[2:-1]
        if name in self._declared:
            return f"{reference} is used before its definition, and stays as text"
        near = self._notes.near(name, self._values)
        remedy = f"add it to `variables`, or pass --var {name}=VALUE"
        return f"{reference} is not defined, and stays as text; " + (
            f'did you mean "{near}"?' if near else remedy
        )

    def _resolve(self) -> None:
        """Give each declared variable its value, after those that it uses."""
        written: dict[str, Scalar] = {}
        for name, entry in self._declared.items():
            shell = child(entry.value, "shell")
            text = self._outside.shell.get(shell.text, "") if isinstance(shell, Scalar) else ""
            default = entry.value if _is_value(entry.value) else child(entry.value, "default")
            if name not in self._values and text:
                self._values[name] = _from_outside(text)
            elif name not in self._values and isinstance(default, Scalar) and _is_value(default):
                written[name] = default
            elif name not in self._values or not (self._values[name].text or _is_value(default)):
                self._report_missing(entry, shell)

        uses = {name: self._usable(name, scalar) for name, scalar in written.items()}
        try:
            order = list(TopologicalSorter(uses).static_order())
        except CycleError as error:
            names = error.args[1]
            self._refuse(self._declared[names[0]], f"variables use each other: {', '.join(names)}")
            return

        for name in filter(written.__contains__, order):
            usable = {used: self._values[used] for used in uses[name] if used in self._values}
            self._values[name] = self._expand_scalar(written[name], usable, own=name)

    def _usable(self, name: str, scalar: Scalar) -> list[str]:
        """Return the variables in the value of one, without those that its file defines later."""
        entry = self._declared[name]

        def is_later(other: KeyValue) -> bool:
            is_above = astuple(other.position) < astuple(entry.position) and not other.merged
            is_after = self._numbers[other.key] >= self._numbers[name] and not is_above
            return other.position.source == entry.position.source and is_after

        return [
            used
            for used in _REFERENCE.findall(scalar.text)
            if not (used in self._declared and is_later(self._declared[used]))
        ]

    def _report_missing(self, entry: KeyValue, shell: Node | None) -> None:
        if isinstance(entry.value, Listing):
            return  # `read` reports it
        remedy = f"pass --var {entry.key}=VALUE"
        if isinstance(shell, Scalar):
            remedy = f"set {shell.text} in the shell, or {remedy}"
        self._refuse(entry, "this variable is required, but is unset or empty", remedy)

    def _refuse(self, entry: KeyValue, message: str, remedy: str = "") -> None:
        self.are_complete = False
        self._notes.add(f"variables.{entry.key}", message, remedy, position=entry.position)

    def _expand(self, node: Node) -> Node:
        if isinstance(node, Listing):
            return replace(node, items=tuple(map(self._expand, node.items)))
        if isinstance(node, MappingNode):
            entries = (replace(entry, value=self._expand(entry.value)) for entry in node.entries)
            return replace(node, entries=tuple(entries))
        return self._expand_scalar(node, self._values)

    def _expand_scalar(self, node: Scalar, values: Mapping[str, Scalar], own: str = "") -> Scalar:
        """Insert values; the variable `own` may stand for its own reference, which is then text."""
        if "${" not in node.text:
            return node
        self._undefined[node.position] = list(dict.fromkeys(self._left_in(node, values, own)))

        def insert(match: re.Match[str]) -> str:
            self._outside.known.add(match[1])
            if match[1] not in values:
                return match[0]
            self._left -= len(values[match[1]].text)
            return values[match[1]].text if self._left >= 0 else ""

        if (text := _REFERENCE.sub(insert, node.text)) == node.text:
            return node
        sole_reference = _REFERENCE.fullmatch(node.text)  # then a number stays a number
        return replace(
            node,
            text=text,
            value=values[sole_reference[1]].value if sole_reference and text else text,
        )

    def _left_in(self, node: Scalar, values: Mapping[str, Scalar], own: str) -> Iterator[str]:
        for name in dict.fromkeys(_REFERENCE.findall(node.text)):
            if name in values:
                yield from self._undefined.get(values[name].position, ())[:_MOST_UNDEFINED]
            elif name != own or node.text != f"${{{own}}}":
                yield f"${{{name}}}"
        yield from (match[0] for match in _OF_SHELLS.finditer(node.text))


def _is_value(node: Node | None) -> bool:
    return isinstance(node, Scalar) and node.value is not None


def _from_outside(text: str) -> Scalar:
    """Return a value from outside, which is a number only if that loses nothing.

    >>> [_from_outside(text).value for text in ("8", "true", "1.10", "007", "12e3", "null")]
    [8, True, '1.10', '007', '12e3', 'null']
    """
    value = resolve(text)
    is_exact = isinstance(value, bool) or (value is not None and json.dumps(value) == text)
    return Scalar(Position(0, 0), text, value if is_exact else text)
