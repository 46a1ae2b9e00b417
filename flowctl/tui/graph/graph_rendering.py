"""Renders a part of a drawing, with numbers, colors, the cursor and staged changes. Pure.

Nothing is shown by color alone: the selection has heavy lines, and problems have a sign and a word.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import groupby

from flowctl.graph.build import Edge
from flowctl.graph.cursor import Item, runs
from flowctl.graph.frames import Frame
from flowctl.graph.labels import cut
from flowctl.graph.layout import Box, Point, Wire
from flowctl.graph.live import Overlay, PlugLive, ProcessorLive
from flowctl.graph.minimap import Minimap
from flowctl.graph.picture import Drawing, TextKind, Written, texts
from flowctl.graph.renderer import pad, write
from flowctl.model.summaries import Trend
from flowctl.render.basics.lines import Line, Span
from flowctl.render.basics.tones import Tone, tone_of

HEAVY = str.maketrans("─┄╌│┆╎╭╮╰╯", "━┅╍┃┇╏┏┓┗┛")
"""The characters of a selected line."""
DOUBLE = str.maketrans("─│┌┐┘└├┬┤┴[]", "═║╔╗╝╚╠╦╣╩▐▌")
"""The characters of a selected card."""
HEAVY_ASCII = str.maketrans("+-|~:=\".'[]", "#########{}")
_DOWN = frozenset('│┆╎|:"')
SOON = 600.0
"""A queue that is full within so many seconds is an error, not only a warning."""


@dataclass(frozen=True)
class Scene:
    """The window to render, and what to show in it."""

    drawing: Drawing
    overlay: Overlay
    window: Box
    """The part of the drawing that is on the screen."""
    cursor: Item | None = None
    notes: Mapping[Item, Span] = field(default_factory=dict)
    """Notes that replace the numbers of lines and cards."""
    prints: Mapping[Item, Span] = field(default_factory=dict)
    """Texts below the notes, for cards with another row."""
    found: frozenset[Item] = frozenset()
    """The matches of a search, or the items of a path."""
    only_found: bool = False
    """Whether everything else is dimmed."""

    @cached_property
    def standing(self) -> dict[str, ProcessorLive]:
        """The measurements by vertex."""
        known, vertices = self.overlay.processors, self.drawing.graph.vertices
        return {v.name: known[v.processor] for v in vertices if v.processor in known}


class _Sheet:
    """The cells of the window."""

    def __init__(self, rows: list[str], window: Box) -> None:
        self.window = window
        self.chars = [list(row[window.x : window.x + window.width]) for row in rows]
        self.tones = [[Tone.PLAIN] * len(row) for row in self.chars]

    def tint(self, x: int, y: int, width: int, tone: Tone) -> None:
        """Set the color of cells in a row."""
        y -= self.window.y
        if 0 <= y < len(self.tones):
            row, x = self.tones[y], x - self.window.x
            first, last = max(0, x), min(len(row), x + width)
            if first < last:
                row[first:last] = [tone] * (last - first)

    def thicken(self, x: int, y: int, table: Mapping[int, int | str | None]) -> None:
        """Draw a cell with heavy lines."""
        x, y = x - self.window.x, y - self.window.y
        if 0 <= y < len(self.chars) and 0 <= x < len(self.chars[y]):
            self.chars[y][x] = self.chars[y][x].translate(dict(table))

    def char(self, x: int, y: int) -> str:
        """Return the character of a cell."""
        x, y = x - self.window.x, y - self.window.y
        inside = 0 <= y < len(self.chars) and 0 <= x < len(self.chars[y])
        return self.chars[y][x] if inside else ""

    def lines(self) -> list[Line]:
        """Return the rows, with adjacent cells of one color combined."""
        return [_line("".join(c), t) for c, t in zip(self.chars, self.tones, strict=True)]


def _line(text: str, tones: list[Tone]) -> Line:
    spans, x = [], 0
    for tone, run in groupby(tones):
        size = len(list(run))
        spans.append(Span(text[x : x + size], tone))
        x += size
    return Line(tuple(spans))


def compose(scene: Scene) -> list[Line]:
    """Return the lines of the window."""
    window = scene.window
    written = [_write_note(scene, words) for words in texts(scene.drawing, scene.overlay, window)]
    rows = write(scene.drawing.picture, [(words.slot, words.text) for words in written])
    sheet = _Sheet(rows[window.y : window.y + window.height], window)
    for frame in scene.drawing.layout.frames:
        _tint_frame(sheet, frame)
    _tint_wires(scene, sheet)
    for name, box in scene.drawing.layout.boxes.items():
        if overlap(window, box):
            _tint_box(scene, sheet, name, box)
    for words in written:
        _tint_text(scene, sheet, words)
    _show_cursor(scene, sheet)
    return sheet.lines()


def _item(written: Written) -> Item:
    return Item(written.name, written.part is TextKind.LABEL)


def _write_note(scene: Scene, written: Written) -> Written:
    """Write a note in place of the numbers; in a card of one line, after the name."""
    note = _note(scene, written)
    if note is None:
        return written
    if written.part is TextKind.TITLE:
        short = _beside(written.text, note.text, written.slot.width)
        return written._replace(
            text=f"{cut(written.text, written.slot.width - len(short) - 1)} {short}"
        )
    fits = len(note.text) <= written.slot.width
    short = note.text if fits or written.part is TextKind.ROW else note.text.partition(" ")[0]
    return written._replace(text=cut(short, written.slot.width))


def _note(scene: Scene, written: Written) -> Span | None:
    """Return the note that replaces a text, or follows it in a card of one line."""
    item, slots = _item(written), scene.drawing.picture.cards.get(written.name, ())
    if written.part is TextKind.LABEL or (written.part is TextKind.TITLE and len(slots) == 1):
        return scene.notes.get(item)
    if written.part is TextKind.ROW:
        return {1: scene.notes, 2: scene.prints}.get(written.row, {}).get(item)
    return None


def _beside(name: str, note: str, width: int) -> str:
    """Return the note for the space after a name; only its sign if the name would be cut otherwise.

    >>> _beside("price", "+ added", 13), _beside("price", "+ added", 7)
    ('+ added', '+')
    """
    return note if len(name) + len(note) < width else note.partition(" ")[0]


def _is_dimmed(scene: Scene, item: Item) -> bool:
    return scene.only_found and item not in scene.found


def _wire_tone(scene: Scene, edge: Edge, wire: Wire) -> Tone:
    item = Item(edge.name, True)
    if scene.only_found:
        return Tone.NOTE if item in scene.found else Tone.DIM
    if edge.calls:
        return Tone.DIM
    return Tone.ERROR_LINE if edge.error else Tone.BACK_LINE if wire.back else Tone.PLAIN


def overlap(one: Box, other: Box) -> bool:
    """Return whether two boxes have a cell in common."""
    return (
        one.x < other.x + other.width
        and other.x < one.x + one.width
        and one.y < other.y + other.height
        and other.y < one.y + one.height
    )


def _is_seen(window: Box, points: Sequence[Point]) -> bool:
    """Return whether a part of a line may be in the window."""
    xs, ys = [point.x for point in points], [point.y for point in points]
    beside = max(xs) < window.x or min(xs) >= window.x + window.width
    return not beside and max(ys) >= window.y and min(ys) < window.y + window.height


def _tint_frame(sheet: _Sheet, frame: Frame) -> None:
    """Dim the frame of a group."""
    left, top, right, bottom = frame.area
    for y in (top - 1, bottom + 1):
        sheet.tint(left - 1, y, right - left + 3, Tone.DIM)
    for y in range(top, bottom + 1):
        sheet.tint(left - 1, y, 1, Tone.DIM)
        sheet.tint(right + 1, y, 1, Tone.DIM)


def _tint_wires(scene: Scene, sheet: _Sheet) -> None:
    wires = ((edge, scene.drawing.layout.wires[edge.name]) for edge in scene.drawing.graph.edges)
    tones = [
        (_wire_tone(scene, edge, wire), wire)
        for edge, wire in wires
        if _is_seen(sheet.window, wire.points)
    ]
    # Order of painting: where two lines cross, the vertical one is visible.
    for tone, wire in tones:
        for one, two in runs(wire):
            if one.y == two.y:
                sheet.tint(one.x, one.y, two.x - one.x + 1, tone)
    for tone, wire in tones:
        for one, two in runs(wire):
            if one.x == two.x and one.y != two.y:
                for y in range(one.y, two.y + 1):
                    sheet.tint(one.x, y, 1, tone)


def _tint_box(scene: Scene, sheet: _Sheet, name: str, box: Box) -> None:
    tone = Tone.DIM if _is_dimmed(scene, Item(name)) else box_tone(scene.standing.get(name))
    for y in range(box.y, box.y + box.height):
        sheet.tint(box.x, y, box.width, tone)


def box_tone(numbers: ProcessorLive | None) -> Tone:
    """Return the color of a card: fine, changing or failed."""
    if numbers is None:
        return Tone.PLAIN
    status_tone = tone_of("status", numbers.status)
    if status_tone in (Tone.BAD, Tone.WARN):
        return status_tone
    return Tone.WARN if numbers.limiting or numbers.failures else Tone.PLAIN


def label_tone(numbers: PlugLive | None) -> Tone:
    """Return the color of a queue."""
    if numbers is None or not numbers.depth:
        return Tone.DIM
    full = numbers.fills_in
    if full is not None and full < SOON:
        return Tone.BAD
    return Tone.WARN if numbers.trend is Trend.GROWING else Tone.NOTE


def _tint_text(scene: Scene, sheet: _Sheet, written: Written) -> None:
    slot, item = written.slot, _item(written)
    text = pad(slot, written.text)
    start = len(text) - len(text.lstrip(slot.fill + " "))
    shown = text.strip(slot.fill + " ")
    note = _note(scene, written)
    if _is_dimmed(scene, item):
        tone = Tone.DIM
    elif item in scene.found and not scene.only_found and written.part is TextKind.TITLE:
        tone = Tone.MATCH
    elif written.part is TextKind.LABEL:
        tone = note.tone if note else label_tone(scene.overlay.plugs.get(written.name))
    elif written.part is TextKind.TITLE:
        tone = Tone.STRONG
    else:
        tone = note.tone if note else _row_tone(scene, written)
    sheet.tint(slot.x + start, slot.y, len(shown), tone)
    if note and written.part is TextKind.TITLE:
        size = len(_ending(shown, note.text))
        sheet.tint(slot.x + start + len(shown) - size, slot.y, size, note.tone)


def _ending(shown: str, note: str) -> str:
    """Return the note at the end of a card of one line, whole or as its sign."""
    return note if shown.endswith(f" {note}") else note.partition(" ")[0]


def _row_tone(scene: Scene, written: Written) -> Tone:
    found = box_tone(scene.standing.get(written.name))
    return Tone.NOTE if found is Tone.PLAIN else found


def _show_cursor(scene: Scene, sheet: _Sheet) -> None:
    item = scene.cursor
    if item is None:
        return
    heavy = HEAVY if item.is_edge else DOUBLE
    table = HEAVY_ASCII if scene.drawing.options.ascii else heavy
    layout = scene.drawing.layout
    cells = (
        _wire_cells(layout.wires[item.name], sheet)
        if item.is_edge
        else _rim(layout.boxes[item.name])
    )
    labels = _label_cells(scene, item, sheet)
    for x, y in cells:
        if (x, y) not in labels:
            sheet.thicken(x, y, table)
        sheet.tint(x, y, 1, Tone.HERE)
    if not item.is_edge:
        box = layout.boxes[item.name]
        title = scene.drawing.picture.cards[item.name]
        first = title[0].y if title else box.y
        sheet.tint(box.x + 1, first, box.width - 2, Tone.HERE)
        _chips_again(scene, sheet, item)


def _chips_again(scene: Scene, sheet: _Sheet, item: Item) -> None:
    """Staged changes stay visible under the cursor."""
    note, slots = scene.notes.get(item), scene.drawing.picture.cards[item.name]
    if note is not None and len(slots) == 1:
        slot = slots[0]
        text = "".join(sheet.char(slot.x + n, slot.y) or " " for n in range(slot.width))
        shown = _ending(text.rstrip(), note.text)
        at = text.rfind(shown)
        if at >= 0:
            sheet.tint(slot.x + at, slot.y, len(shown), note.tone)


def _label_cells(scene: Scene, item: Item, sheet: _Sheet) -> frozenset[tuple[int, int]]:
    """Return the cells of the text on a line, which keep their characters."""
    slot = scene.drawing.picture.labels.get(item.name) if item.is_edge else None
    if slot is None:
        return frozenset()
    text = "".join(sheet.char(slot.x + n, slot.y) or slot.fill for n in range(slot.width))
    bare = text.strip(slot.fill)
    first = slot.x + len(text) - len(text.lstrip(slot.fill))
    return frozenset((first + n, slot.y) for n in range(len(bare)))


def _wire_cells(wire: Wire, sheet: _Sheet) -> Iterator[tuple[int, int]]:
    """Yield the cells of a line, without those that another line covers."""
    ends: set[Point] = set(wire.points)
    for one, two in runs(wire):
        if one.y == two.y:
            for x in range(one.x, two.x + 1):
                if Point(x, one.y) in ends or sheet.char(x, one.y) not in _DOWN:
                    yield x, one.y
        else:
            for y in range(one.y, two.y + 1):
                yield one.x, y


def _rim(box: Box) -> Iterator[tuple[int, int]]:
    right, bottom = box.x + box.width - 1, box.y + box.height - 1
    for y in range(box.y, bottom + 1):
        for x in (
            range(box.x, right + 1) if y in (box.y, bottom) and box.height > 1 else (box.x, right)
        ):
            yield x, y


# The map of it all


def inset(scene: Scene, small: Minimap) -> list[Line]:
    """Return a small map of the drawing that highlights the window and marks the cursor."""
    boxes = scene.drawing.layout.boxes
    tones = [[Tone.DIM] * len(row) for row in small.rows]
    _fill(tones, small.place(scene.window), Tone.PLAIN)
    for name, box in boxes.items():
        tone = box_tone(scene.standing.get(name))
        if tone is not Tone.PLAIN:
            _fill(tones, small.place(box), tone)
    if scene.cursor is not None and not scene.cursor.is_edge:
        _fill(tones, small.place(boxes[scene.cursor.name]), Tone.HERE)
    return [_line(row, line) for row, line in zip(small.rows, tones, strict=True)]


def _fill(tones: list[list[Tone]], box: Box, tone: Tone) -> None:
    for row in tones[max(0, box.y) : box.y + box.height]:
        first, last = max(0, box.x), min(len(row), box.x + box.width)
        row[first:last] = [tone] * max(0, last - first)
