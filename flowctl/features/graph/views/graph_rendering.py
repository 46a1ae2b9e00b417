"""Renders a part of a drawing, with numbers, colors, the cursor and staged changes. Pure.

Nothing is shown by color alone: the selection has heavy lines, and problems have a sign and a word.

An `Item` is a box (card) or a line (wire), and the `Overlay` has their numbers. `Scene.window` is
the part of the drawing that is on the screen.
"""

import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import groupby

from flowctl.features.graph.drawing.cards import Role, state, troubles
from flowctl.features.graph.drawing.cursor import Item, runs
from flowctl.features.graph.drawing.frames import Frame
from flowctl.features.graph.drawing.labels import cut
from flowctl.features.graph.drawing.layout import Box, Point, Wire
from flowctl.features.graph.drawing.minimap import Minimap
from flowctl.features.graph.drawing.picture import Drawing, TextKind, Written, texts
from flowctl.features.graph.drawing.renderer import TextSlot, pad
from flowctl.features.monitoring.rules.build import Edge
from flowctl.features.monitoring.rules.live import Overlay, PlugLive, ProcessorLive
from flowctl.model.summaries import Trend
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone

HEAVY = str.maketrans("─┄╌│┆╎╭╮╰╯├┬┤┴[]", "━┅╍┃┇╏┏┓┗┛┠┯┨┷▐▌")
"""The characters of the selected line or card."""
HEAVY_ASCII = str.maketrans("+-|~:=\".'[]", "#########{}")
_DOWN = frozenset('│┆╎|:"')
_TONES = {role: Tone(role) for role in Role}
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
    prints: Mapping[Item, Sequence[Span]] = field(default_factory=dict)
    """Lines below the notes, for cards with further rows."""
    highlighted: frozenset[Item] = frozenset()
    """The matches of a search, or the items of a path."""
    dims_others: bool = False
    """Whether everything else is dimmed."""


class _Sheet:
    """The cells of the window."""

    def __init__(self, rows: Sequence[str], window: Box) -> None:
        self.window = window
        self.chars = [list(row[window.x : window.x + window.width]) for row in rows]
        self.tones = [[Tone.PLAIN] * len(row) for row in self.chars]

    def tint(self, x: int, y: int, width: int, tone: Tone) -> None:
        """Set the color of cells in a row."""
        y -= self.window.y
        if 0 <= y < len(self.tones):
            row = self.tones[y]
            x = x - self.window.x
            first = max(0, x)
            last = min(len(row), x + width)
            if first < last:
                row[first:last] = [tone] * (last - first)

    def write(self, x: int, y: int, text: str) -> None:
        """Replace the characters of cells in a row."""
        y -= self.window.y
        if 0 <= y < len(self.chars):
            row = self.chars[y]
            x = x - self.window.x
            first = max(0, x)
            last = min(len(row), x + len(text))
            if first < last:
                row[first:last] = text[first - x : last - x]

    def thicken(self, x: int, y: int, table: Mapping[int, int]) -> None:
        """Draw a cell with heavy lines."""
        x = x - self.window.x
        y = y - self.window.y
        if 0 <= y < len(self.chars) and 0 <= x < len(self.chars[y]):
            self.chars[y][x] = self.chars[y][x].translate(table)

    def char(self, x: int, y: int) -> str:
        """Return the character of a cell."""
        x = x - self.window.x
        y = y - self.window.y
        inside = 0 <= y < len(self.chars) and 0 <= x < len(self.chars[y])
        return self.chars[y][x] if inside else ""

    def lines(self) -> list[Line]:
        """Return the rows, with adjacent cells of one color combined."""
        return [_line("".join(c), t) for c, t in zip(self.chars, self.tones, strict=True)]


def _line(text: str, tones: list[Tone]) -> Line:
    spans = []
    x = 0
    for tone, run in groupby(tones):
        size = len(list(run))
        spans.append(Span(text[x : x + size], tone))
        x += size
    return Line(tuple(spans))


def compose(scene: Scene) -> list[Line]:
    """Return the lines of the window."""
    window = scene.window
    sheet = _Sheet(scene.drawing.picture.rows[window.y : window.y + window.height], window)
    for frame in scene.drawing.layout.frames:
        _tint_frame(sheet, frame)
    _tint_wires(scene, sheet)
    for name, box in scene.drawing.layout.boxes.items():
        if overlap(window, box):
            tone = _card_tone(scene, name)
            for y in range(box.y, box.y + box.height):
                sheet.tint(box.x, y, box.width, tone)
    _show_cursor(scene, sheet)
    for written in texts(scene.drawing, scene.overlay, window):
        _write(sheet, written.slot, _spans(scene, written))
    return sheet.lines()


def _write(sheet: _Sheet, slot: TextSlot, spans: Sequence[Span]) -> None:
    """Write a text into its slot; a line continues beside its label."""
    text = "".join([span.text for span in spans])
    if not text:
        return
    padded = pad(slot, text)
    x = slot.x + padded.index(text)
    margins = 2 if slot.fill == " " else 1  # a caption may end beside a card
    if slot.middle and len(text) + margins <= slot.width:
        x = x - 1
        spans = [Span(f" {text} ", spans[0].tone)]
    for piece, tone in spans:
        sheet.write(x, slot.y, piece)
        sheet.tint(x, slot.y, len(piece), tone)
        x += len(piece)


def _spans(scene: Scene, written: Written) -> list[Span]:
    """Return a text with its tones, or the note that replaces it."""
    item = Item(written.name, written.part is TextKind.LABEL)
    if written.part is TextKind.TITLE:
        return [Span(written.text, _title_tone(scene, item))]
    if item.is_edge:
        tone = label_tone(scene.overlay.plugs.get(item.name)) if written.row else Tone.PLAIN
        spans = [_label_note(scene, item, written) or Span(written.text, tone)]
        if item == scene.cursor and not written.row:
            return [Span(spans[0].text, Tone.HERE)]
    else:
        notes = _card_notes(scene, item)[written.row - 1 : written.row]
        spans = notes or [Span(piece, _TONES[role]) for piece, role in written.pieces]
    return [Span(span.text, Tone.DIM) for span in spans] if _is_dimmed(scene, item) else spans


def _title_tone(scene: Scene, item: Item) -> Tone:
    if item == scene.cursor:  # a card of one line has no frame that could show the selection
        return Tone.HERE if scene.drawing.is_one_line else Tone.TITLE
    if _is_dimmed(scene, item):
        return Tone.DIM
    return Tone.MATCH if item in scene.highlighted and not scene.dims_others else Tone.STRONG


def _label_note(scene: Scene, item: Item, written: Written) -> Span | None:
    """Return the note of a line in the slot where it is shown, and an empty text in the others."""
    note = scene.notes.get(item)
    picture = scene.drawing.picture
    if note is None:
        return None
    # Slot 0 is on the line. A note that is too long for it goes into slot 1, beside the line.
    is_above = len(note.text) > picture.labels[item.name].width and bool(
        picture.captions.get(item.name)
    )
    return Span(
        _shorten(note.text, written.slot.width) if written.row == is_above else "", note.tone
    )


def _shorten(note: str, width: int) -> str:
    """Return a note, or its first word if it is too long.

    >>> _shorten("+ added", 7), _shorten("+ added", 6)
    ('+ added', '+')
    """
    short = note if len(note) <= width else note.partition(" ")[0]
    return cut(short, width) if width > 1 else short[:1]


def _card_notes(scene: Scene, item: Item) -> list[Span]:
    """Return the first lines of a card with a note: the note, wrapped, and what was printed."""
    note = scene.notes.get(item)
    printed = scene.prints.get(item, ())
    if note is None:
        return []
    _, *slots = scene.drawing.picture.cards[item.name]
    width = slots[0].width
    if scene.drawing.layout.boxes[item.name].height == 1:
        return [Span(_shorten(note.text, width), note.tone)]
    rows = max(1, len(slots) - bool(printed))
    lines = textwrap.wrap(note.text, width) or [""]
    lines[rows - 1 :] = [cut(" ".join(lines[rows - 1 :]), width)] if len(lines) >= rows else []
    spans = [Span(line, note.tone) for line in lines]
    return [*spans, *(Span(cut(text, width), tone) for text, tone in printed)]


def _is_dimmed(scene: Scene, item: Item) -> bool:
    return scene.dims_others and item not in scene.highlighted


def _wire_tone(scene: Scene, edge: Edge, wire: Wire) -> Tone:
    item = Item(edge.name, True)
    if scene.dims_others:
        passed = Tone.ERROR_LINE if edge.error else Tone.IN
        return passed if item in scene.highlighted else Tone.FRAME
    if edge.is_faint:
        return Tone.DIM
    if edge.error or wire.back:
        return Tone.ERROR_LINE if edge.error else Tone.BACK_LINE
    numbers = scene.overlay.plugs.get(edge.name)
    if numbers and numbers.has_backlog:
        return Tone.WAITING
    return Tone.IN if numbers and numbers.out_rate else Tone.DIM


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
    xs = [point.x for point in points]
    ys = [point.y for point in points]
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


def _card_tone(scene: Scene, name: str) -> Tone:
    """Return the color of the frame of a card; in a run, that of its outcome."""
    item = Item(name)
    if scene.dims_others:
        tone = scene.notes[item].tone if item in scene.notes else Tone.FRAME
    else:
        tone = box_tone(scene.overlay.of(name))
    if item == scene.cursor and tone not in (Tone.BAD, Tone.WARN):
        return Tone.FOCUS
    return Tone.DIM if tone is Tone.PLAIN else tone


@lru_cache(512)
def box_tone(numbers: ProcessorLive | None) -> Tone:
    """Return the color of a card: fine, in need of attention, or failing."""
    roles = {fact.role for fact in (state(numbers), *troubles(numbers))} if numbers else set()
    if Role.BAD in roles:
        return Tone.BAD
    return (
        Tone.WARN
        if numbers and (Role.WARN in roles or numbers.incomplete or numbers.limiting)
        else Tone.PLAIN
    )


def label_tone(numbers: PlugLive | None) -> Tone:
    """Return the color of a queue."""
    if numbers is None or not numbers.has_backlog:
        return Tone.DIM
    full = numbers.fills_in
    if full is not None and full < SOON:
        return Tone.BAD
    return Tone.WARN if numbers.trend is Trend.GROWING else Tone.WAITING


def _show_cursor(scene: Scene, sheet: _Sheet) -> None:
    item = scene.cursor
    layout = scene.drawing.layout
    if item is None:
        return
    table = HEAVY_ASCII if scene.drawing.options.ascii else HEAVY
    if item.is_edge:
        for x, y in _wire_cells(layout.wires[item.name], sheet):
            sheet.thicken(x, y, table)
            sheet.tint(x, y, 1, Tone.FOCUS)
    else:
        for x, y in _rim(layout.boxes[item.name]):
            sheet.thicken(x, y, table)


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
    right = box.x + box.width - 1
    bottom = box.y + box.height - 1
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
        tone = box_tone(scene.overlay.of(name))
        if tone is not Tone.PLAIN:
            _fill(tones, small.place(box), tone)
    if scene.cursor is not None and not scene.cursor.is_edge:
        _fill(tones, small.place(boxes[scene.cursor.name]), Tone.HERE)
    return [_line(row, line) for row, line in zip(small.rows, tones, strict=True)]


def _fill(tones: list[list[Tone]], box: Box, tone: Tone) -> None:
    for row in tones[max(0, box.y) : box.y + box.height]:
        first = max(0, box.x)
        last = min(len(row), box.x + box.width)
        row[first:last] = [tone] * max(0, last - first)
