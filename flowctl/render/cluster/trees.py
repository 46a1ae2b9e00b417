"""Networks as trees of objects with live numbers. Pure.

A `TreeItem` is an object with its children. The shell shows them as a table with lines, the cockpit as
rows that can be collapsed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from flowctl.model.summaries import TreeItem
from flowctl.model.synonyms import with_current
from flowctl.render.basics.filters import EVERYTHING, Filter
from flowctl.render.basics.listing import Board, Row, SortOrder, arrange
from flowctl.render.basics.rails import walk
from flowctl.render.basics.table import Column, Document, Table, builtin
from flowctl.render.basics.tones import Tone, tone_in
from flowctl.text.formatting import NOTHING, count, one_line, printable, size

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


def _cells(twig: TreeItem) -> tuple[str, ...]:
    known = twig.document
    return (
        _text(twig.label or twig.name),
        str(known.get("status") or NOTHING),
        twig.cpus or NOTHING,
        _shown(known, "busy", lambda value: f"{value:.0f}%"),
        _shown(known, "depth", count),
        _shown(known, "in", _rate),
        _shown(known, "out", _rate),
        _shown(known, "memory", size),
        twig.kind,
        _text(one_line(twig.note, 80)) if twig.note else NOTHING,
    )


def _text(text: str) -> str:
    return text if text.isprintable() else printable(text)


def _shown(known: Mapping[str, Any], key: str, show: Callable[[float], str]) -> str:
    if key not in known:
        return NOTHING
    return "?" if known[key] is None else show(known[key])


def _rate(value: float) -> str:
    return f"{count(round(value, 1))}/s" if value else "0"


def _tones(document: Mapping[str, Any]) -> tuple[Tone, ...]:
    """Return the tones of a row."""
    note = (
        Tone.BAD if document.get("error") else Tone.WARN if document.get("limiting") else Tone.DIM
    )
    status = tone_in("status", document)
    numbers = (Tone.PLAIN if document.get(key) else Tone.DIM for key in _NUMBERS)
    return (Tone.NAME, status, *numbers, Tone.DIM, note)


_NUMBERS = tuple(column.key for column in COLUMNS if column.right)


# For the shell


def table(twigs: Iterable[TreeItem], levels: int = 0) -> Table:
    """Return trees as a table with tree lines; `levels` limits their depth."""
    rows, items, names = [], [], []
    for branch in walk(list(twigs), lambda twig: twig.twigs):
        twig, level = branch.item, branch.depth + 1
        if levels and level > levels:
            continue
        name, *rest = _cells(twig)
        rows.append((f"{branch.rails()}{name}", *rest))
        items.append(_document(twig, level))
        names.append(f"{twig.kind}/{_address(twig)}")
    return Table("objects", COLUMNS, tuple(rows), tuple(items), tuple(names))


def _document(twig: TreeItem, level: int) -> Document:
    own = {"kind": twig.kind, "name": twig.name, "network": twig.network, "level": level}
    note = {"note": twig.note} if twig.note else {}
    known = with_current("processor", twig.document)
    return {**own, **{key: builtin(value) for key, value in known.items()}, **note}


def _address(twig: TreeItem) -> str:
    scoped = twig.network and twig.kind in ("processor", "socket", "plug", "task")
    return f"{twig.network}/{twig.name}" if scoped else twig.name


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
        """Its identity in this tree."""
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
        every = list(_all(self.leaves))
        rows = tuple(leaf.open for leaf in every)
        object.__setattr__(self, "board", Board("objects", COLUMNS, rows))
        object.__setattr__(self, "deepest", max((leaf.level for leaf in every), default=1))

    @property
    def levels(self) -> int:
        """The number of expanded levels by default."""
        return self.deepest if len(self.board.rows) <= SMALL else FIRST_LEVELS


def forest(twigs: Iterable[TreeItem]) -> Forest:
    """Return trees as rows."""
    return Forest(_leaves(twigs, "", 1))


def _leaves(twigs: Iterable[TreeItem], path: str, level: int) -> tuple[Leaf, ...]:
    found = []
    for twig in twigs:
        key = f"{path}{twig.kind} {twig.name}/"
        known = with_current("processor", twig.document)
        cells, document = _cells(twig), {**known, "kind": twig.kind, "name": twig.name}
        tones, text = _tones(document), "\n".join((*cells, twig.name))
        indent = "  " * (level - 1)
        shut, opened = (
            Row(key, twig.name, twig.network, (f"{indent}{sign}{cells[0]}", *cells[1:]), tones,
                document, text)
            for sign in (("▸ ", "▾ ") if twig.twigs else ("  ", "  "))
        )  # fmt: skip
        found.append(Leaf(shut, opened, _leaves(twig.twigs, key, level + 1), level))
    return tuple(found)


def _all(leaves: Iterable[Leaf]) -> Iterator[Leaf]:
    for leaf in leaves:
        yield leaf
        yield from _all(leaf.leaves)


@dataclass(frozen=True)
class CollapsedRows:
    """Which rows are collapsed: choices of the user, and the number of expanded levels."""

    levels: int
    said: Mapping[str, bool] = field(default_factory=dict)
    """Key of a row to whether it is expanded."""

    def opens(self, leaf: Leaf) -> bool:
        """Return whether a row is expanded."""
        return bool(leaf.leaves) and self.said.get(leaf.key, leaf.level < self.levels)


def visible(
    whole: Forest,
    folds: CollapsedRows,
    wanted: Filter = EVERYTHING,
    order: SortOrder = AS_IT_IS,
    *,
    faults: bool = False,
) -> tuple[Row, ...]:
    """Return the visible rows; with a filter the matches and their parents."""
    sifts = bool(wanted.tests) or faults

    def matches(leaf: Leaf) -> bool:
        fits = wanted.matches(leaf.shut.text, leaf.shut.document)
        return fits and (leaf.shut.is_fault or not faults)

    def sifted(leaves: Sequence[Leaf]) -> Iterator[Row]:
        for leaf in _ordered(leaves, order):
            below = list(sifted(leaf.leaves))
            if below or matches(leaf):
                yield leaf.open if below else leaf.shut
                yield from below

    def folded(leaves: Sequence[Leaf]) -> Iterator[Row]:
        for leaf in _ordered(leaves, order):
            is_open = folds.opens(leaf)
            yield leaf.open if is_open else leaf.shut
            if is_open:
                yield from folded(leaf.leaves)

    return tuple(sifted(whole.leaves) if sifts else folded(whole.leaves))


def _ordered(leaves: Sequence[Leaf], order: SortOrder) -> Sequence[Leaf]:
    """Return sibling rows in the selected order."""
    if not order.column and not order.reverse:
        return leaves
    known = {leaf.key: leaf for leaf in leaves}
    rows = tuple(leaf.shut for leaf in leaves)
    return [known[row.key] for row in arrange(Board("objects", rows=rows), order=order)]
