"""Networks as trees of objects with live numbers. Pure.

A `TreeItem` is an object with its children. The shell shows them as a table with lines, the cockpit
as rows that can be collapsed.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from flowctl.base.text.formatting import NOTHING, count, one_line, printable, size
from flowctl.model.addresses import address_of
from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.model.summaries import TreeItem
from flowctl.output.render.basics.filters import EVERYTHING, Filter
from flowctl.output.render.basics.listing import Board, Row, SortOrder, arrange
from flowctl.output.render.basics.rails import walk
from flowctl.output.render.basics.table import Column, Document, Table, builtin
from flowctl.output.render.basics.tones import Tone, tone_in

SMALL = 60
"""Trees with at most this many rows are fully expanded, larger ones only to the first levels."""
FIRST_LEVELS = 2
"""How many levels of a large tree are open."""


AS_IT_IS = SortOrder()


COLUMNS = (
    Column("NAME", key="name"),
    Column("STATUS", key="status"),
    Column("CONC.", right=True, key="concurrency"),
    Column("BUSY", right=True, key="busy"),
    Column("DEPTH", right=True, key="depth"),
    Column("IN", right=True, key="in"),
    Column("OUT", right=True, key="out"),
    Column("MEMORY", right=True, wide=True, key="memory"),
    Column("KIND", key="kind"),
    Column("NOTE", key="reason"),
)


def _cells_of(node: TreeItem, words: Words) -> tuple[str, ...]:
    known = node.document
    return (
        _printable_text(node.label or node.name),
        str(known.get("status") or NOTHING),
        node.concurrency or NOTHING,
        _format_known(known, "busy", lambda value: f"{value:.0f}%"),
        _format_known(known, "depth", count),
        _format_known(known, "in", _rate_text),
        _format_known(known, "out", _rate_text),
        _format_known(known, "memory", size),
        words.of(node.kind),
        _printable_text(one_line(node.note, 80)) if node.note else NOTHING,
    )


def _printable_text(text: str) -> str:
    return text if text.isprintable() else printable(text)


def _format_known(known: Mapping[str, Any], key: str, show: Callable[[float], str]) -> str:
    if key not in known:
        return NOTHING
    return "?" if known[key] is None else show(known[key])


def _rate_text(value: float) -> str:
    return f"{count(round(value, 1))}/s" if value else "0"


def _tones(document: Mapping[str, Any]) -> tuple[Tone, ...]:
    """Return the tones of a row."""
    if document.get("error"):
        note = Tone.BAD
    else:
        note = Tone.WARN if document.get("limiting") else Tone.DIM
    status = tone_in("status", document)
    numbers = (Tone.PLAIN if document.get(key) else Tone.DIM for key in _NUMBERS)
    return (Tone.NAME, status, *numbers, Tone.DIM, note)


_NUMBERS = tuple(column.key for column in COLUMNS if column.right)


# For the shell


def table(nodes: Iterable[TreeItem], levels: int = 0, words: Words = OF_RECIPES) -> Table:
    """Return trees as a table with tree lines; `levels` limits their depth."""
    rows = []
    items = []
    names = []
    for branch in walk(list(nodes), lambda node: node.children):
        node = branch.item
        level = branch.depth + 1
        if levels and level > levels:
            continue
        name, *rest = _cells_of(node, words)
        rows.append((f"{branch.rails()}{name}", *rest))
        items.append(_document_of(node, level))
        names.append(f"{node.kind}/{_address_of_item(node)}")
    return Table("objects", COLUMNS, tuple(rows), tuple(items), tuple(names))


def _document_of(node: TreeItem, level: int) -> Document:
    identity = {"kind": node.kind, "name": node.name, "network": node.network, "level": level}
    note = {"note": node.note} if node.note else {}
    return {**identity, **builtin(node.document), **note}


def _address_of_item(node: TreeItem) -> str:
    scoped = node.network and node.kind in ("processor", "socket", "plug", "task")
    return address_of(node.network, node.name) if scoped else node.name


# For the screen


@dataclass(frozen=True, slots=True)
class Leaf:
    """A row of a tree, with the rows below it."""

    shut: Row
    open: Row
    """The same row with the symbol for expanded."""
    leaves: tuple[Leaf, ...]
    level: int

    @property
    def key(self) -> str:
        """Its identity in this tree; it begins with the key of its parent."""
        return self.shut.key


@dataclass(frozen=True)
class Forest:
    """Trees that can be collapsed, filtered and sorted."""

    leaves: tuple[Leaf, ...] = ()

    board: Board = field(init=False)
    """All rows, fully expanded."""
    deepest: int = field(init=False)
    """How many levels there are."""

    def __post_init__(self) -> None:
        """Compute the rows once, in the thread that reads them."""
        all_leaves = list(_flattened(self.leaves))
        rows = tuple(leaf.open for leaf in all_leaves)
        object.__setattr__(self, "board", Board("objects", COLUMNS, rows))
        object.__setattr__(self, "deepest", max((leaf.level for leaf in all_leaves), default=1))

    @property
    def levels(self) -> int:
        """The number of expanded levels by default."""
        return self.deepest if len(self.board.rows) <= SMALL else FIRST_LEVELS


def forest(nodes: Iterable[TreeItem], words: Words = OF_RECIPES) -> Forest:
    """Return trees as rows."""
    return Forest(_leaves_of(nodes, "", 1, words))


def _leaves_of(nodes: Iterable[TreeItem], path: str, level: int, words: Words) -> tuple[Leaf, ...]:
    leaves = []
    for node in nodes:
        key = f"{path}{node.kind} {node.name}/"
        cells = _cells_of(node, words)
        document = {**node.document, "kind": node.kind, "name": node.name}
        tones = _tones(document)
        text = "\n".join((*cells, node.name))

        indent = "  " * (level - 1)
        signs = ("▸ ", "▾ ") if node.children else ("  ", "  ")
        labels = [f"{indent}{sign}{cells[0]}" for sign in signs]
        shut, opened = (
            Row(key, node.name, node.network, (label, *cells[1:]), tones, document, text)
            for label in labels
        )

        leaves.append(Leaf(shut, opened, _leaves_of(node.children, key, level + 1, words), level))
    return tuple(leaves)


def _flattened(leaves: Iterable[Leaf]) -> Iterator[Leaf]:
    for leaf in leaves:
        yield leaf
        yield from _flattened(leaf.leaves)


@dataclass(frozen=True)
class CollapsedRows:
    """Which rows are collapsed: choices of the user, and the number of expanded levels."""

    levels: int
    overrides: Mapping[str, bool] = field(default_factory=dict)
    """Key of a row to whether it is expanded."""

    def opens(self, leaf: Leaf) -> bool:
        """Return whether a row is expanded."""
        return bool(leaf.leaves) and self.overrides.get(leaf.key, leaf.level < self.levels)


def visible(
    whole: Forest,
    folds: CollapsedRows,
    row_filter: Filter = EVERYTHING,
    order: SortOrder = AS_IT_IS,
    *,
    faults: bool = False,
) -> tuple[Row, ...]:
    """Return the visible rows; with a filter the matches and their parents."""
    is_filtered = bool(row_filter.tests) or faults

    def matches(leaf: Leaf) -> bool:
        fits = row_filter.matches(leaf.shut.text, leaf.shut.document)
        return fits and (leaf.shut.is_fault or not faults)

    def filter_rows(leaves: Sequence[Leaf]) -> Iterator[Row]:
        for leaf in _sort_siblings(leaves, order):
            below = list(filter_rows(leaf.leaves))
            if below or matches(leaf):
                yield leaf.open if below else leaf.shut
                yield from below

    def fold_rows(leaves: Sequence[Leaf]) -> Iterator[Row]:
        for leaf in _sort_siblings(leaves, order):
            is_open = folds.opens(leaf)
            yield leaf.open if is_open else leaf.shut
            if is_open:
                yield from fold_rows(leaf.leaves)

    return tuple(filter_rows(whole.leaves) if is_filtered else fold_rows(whole.leaves))


def _sort_siblings(leaves: Sequence[Leaf], order: SortOrder) -> Sequence[Leaf]:
    """Return sibling rows in the selected order."""
    if not order.column and not order.reverse:
        return leaves
    known = {leaf.key: leaf for leaf in leaves}
    rows = tuple(leaf.shut for leaf in leaves)
    return [known[row.key] for row in arrange(Board("objects", rows=rows), order=order)]
