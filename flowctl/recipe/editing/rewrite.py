"""Change the text of a recipe so that it describes another network. Pure.

Only the lines of keys and plugs that differ are changed, so comments, order and layout of the
others stay.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.synonyms import current
from flowctl.recipe.load.build import build, in_order
from flowctl.recipe.load.dump import recipe_values, text_of
from flowctl.recipe.load.parse import parse, read_tree
from flowctl.recipe.load.read import plain_value, read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import KeyValue, Listing, MappingNode
from flowctl.recipe.syntax.schema import RECIPE

Values = Mapping[str, Any]
_LINE_END = re.compile("(\r\n|[\n\r\x85\u2028\u2029])")
"""The line ends of YAML."""


def rewrite_recipe(
    text: str, target: NetworkSpec, *, folder: str, auto_concurrency: int = 1
) -> str | None:
    """Return a valid recipe changed to describe `target`; None if line edits cannot do that.

    That is the case if a changed value is shared by several keys with YAML aliases.
    """
    notes = Notes()
    root = read_tree(text, notes)
    if not isinstance(root, MappingNode):
        return None

    values = read(RECIPE, root, "", notes)
    if notes.problems:
        return None

    built = build(values, folder, notes, auto_concurrency=auto_concurrency)
    plugs = dict(zip(built.plug_paths, built.spec.plugs, strict=True))
    changed = _Lines(text, plugs, target)
    changed.edit(
        root, recipe_values(in_order(built.spec)), recipe_values(target), len(changed.lines)
    )
    rewritten = changed.text

    try:
        # The comments of the text are kept as text.
        desired = in_order(replace(target, comments=()))
        is_right = parse(rewritten, folder=folder, auto_concurrency=auto_concurrency) == desired
    except RecipeError:
        return None
    return rewritten if is_right else None


class _Lines:
    """The lines of a recipe, and the changes to them."""

    def __init__(self, text: str, plugs: Mapping[str, PlugSpec], target: NetworkSpec) -> None:
        """`plugs` are those of the text by path, such as `plugs[0]`."""
        *parts, rest = _LINE_END.split(text)
        self.lines = parts[::2]
        self._ends = parts[1::2]
        self._new_end = "\r\n" if text.count("\r\n") * 2 > text.count("\n") else "\n"
        self._is_open = bool(rest)
        """Whether the last line has no end."""
        if rest:
            self.lines.append(rest)
            self._ends.append(self._new_end)
        self._plugs = plugs
        self._target = target
        self._changes: list[tuple[int, int, list[str]]] = []
        """The first line, the line after the last one, and the new lines."""

    @property
    def text(self) -> str:
        """The text with the changes; lines that stay keep their ends."""
        lines = [f"{line}{end}" for line, end in zip(self.lines, self._ends, strict=True)]
        # From the end, so that the numbers of earlier lines stay valid.
        for first, end, new in sorted(self._changes, key=lambda change: change[:2])[::-1]:
            lines[first:end] = [f"{line}{self._new_end}" for line in new]
        text = "".join(lines)
        return text.removesuffix(self._new_end) if self._is_open else text

    def edit(self, table: MappingNode, old: Values, new: Values, end: int) -> None:
        """Change the keys of a mapping that differ; its text ends before the line `end`."""
        entries = [entry for entry in table.entries if not entry.merged]
        known = set[str]()
        column = table.position.column - 1
        last = end

        for entry, (first, last) in zip(entries, self._ranges(entries, end), strict=True):
            name = current(entry.key, {**old, **new})
            known.add(name)
            if old.get(name) == new.get(name):
                continue
            if name not in new:
                self._change(self._with_comments(first, column), last, [])
            elif name == "plugs" and _is_block(entry) and isinstance(entry.value, Listing):
                self._edit_plugs(entry.value, last)
            elif (
                _is_block(entry)
                and isinstance(entry.value, MappingNode)
                and _are_mappings(old.get(name), new[name])
            ):
                self.edit(entry.value, old[name], new[name], last)
            else:
                lines = _indent(text_of({entry.key: new[name]}), column)
                self._change(first, last, self._keep_comment(lines, entry, first, last))

        for name in new:
            if name not in known and new[name] != old.get(name):
                gap = [""] if column == 0 or self._is_spaced(entries) else []
                self._change(last, last, gap + _indent(text_of({name: new[name]}), column))

    def _edit_plugs(self, listing: Listing, end: int) -> None:
        """Change the plugs that differ."""
        column = len(self.lines[listing.items[0].position.line - 1].partition("-")[0])
        texts = zip(self._target.plugs, recipe_values(self._target).get("plugs", ()), strict=True)
        desired = {plug_name(plug): (plug, text) for plug, text in texts}
        last = end
        for number, (first, last) in enumerate(self._ranges(listing.items, end)):
            present = self._plugs[f"plugs[{number}]"]
            plug, text = desired.pop(plug_name(present), (None, ""))
            if plug is None:
                self._change(self._with_comments(first, column), last, [])
            elif plug != present:
                self._change(first, last, _indent(text_of([text]), column))
        for _, text in desired.values():
            self._change(last, last, _indent(text_of([text]), column))

    def _change(self, first: int, end: int, lines: Sequence[str]) -> None:
        self._changes.append((first, end, list(lines)))

    def _ranges(self, parts: Sequence[Any], end: int) -> Iterator[tuple[int, int]]:
        """Yield the first line of each key or item, and the line after it.

        The comments before the next one are left out.
        """
        starts = [part.position.line - 1 for part in parts]
        for part, first, limit in zip(parts, starts, [*starts[1:], end], strict=True):
            last = limit
            while last > first + 1 and self._is_outside(
                self.lines[last - 1], part.position.column - 1
            ):
                last -= 1
            yield first, last

    @staticmethod
    def _is_outside(line: str, column: int) -> bool:
        """Return whether a line at the end of a value is blank, or a comment about what follows."""
        bare = line.lstrip()
        return not bare or (bare.startswith("#") and len(line) - len(bare) <= column)

    def _with_comments(self, first: int, column: int) -> int:
        """Return the first of the comment lines directly above a key or item."""
        while first and self.lines[first - 1].startswith(f"{' ' * column}#"):
            first -= 1
        return first

    def _keep_comment(self, lines: list[str], entry: KeyValue, first: int, last: int) -> list[str]:
        """Return the new line of a key with the comment that the old one ends with."""
        if len(lines) > 1 or last - first > 1 or entry.value.position.line != entry.position.line:
            return lines
        line = self.lines[first]
        value = line[entry.value.position.column - 1 :]
        for at, sign in enumerate(value):
            if sign == "#" and value[at - 1].isspace() and _reads_as(value[:at], entry):
                return [f"{lines[0]}  {value[at:]}"]
        return lines

    def _is_spaced(self, entries: Sequence[KeyValue]) -> bool:
        """Return whether blank lines separate the keys of a mapping."""
        starts = [
            self._with_comments(entry.position.line - 1, entry.position.column - 1)
            for entry in entries[1:]
        ]
        return any(not self.lines[first - 1].strip() for first in starts)


def _is_block(entry: KeyValue) -> bool:
    """Return whether a value has each part in a separate line below its key.

    That is false for the `[...]` and `{...}` values that flowctl writes.
    """
    parts = (
        entry.value.items
        if isinstance(entry.value, Listing)
        else getattr(entry.value, "entries", ())
    )
    positions = [entry.position, *(part.position for part in parts)]
    return len(positions) > 1 and all(one.line < two.line for one, two in pairwise(positions))


def _are_mappings(*values: Any) -> bool:
    return all(isinstance(value, Mapping) for value in values)


def _reads_as(text: str, entry: KeyValue) -> bool:
    """Return whether a text is the whole value of a key."""
    root = read_tree(f"value: {text}", Notes())
    return root is not None and plain_value(root) == {"value": plain_value(entry.value)}


def _indent(text: str, column: int) -> list[str]:
    return [f"{' ' * column}{line}".rstrip() for line in text.removesuffix("\n").split("\n")]
