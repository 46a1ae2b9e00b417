"""Renders a layout as characters: first the static picture, then texts into reserved slots.

Each vertex is drawn as a box (card), and each edge as a `Wire` that starts at a cell in the border
of the card (pin).
"""

import re
from collections.abc import Iterable, Mapping
from functools import partial

from msgspec import Struct

from flowctl.features.graph.drawing.frames import Frame
from flowctl.features.graph.drawing.glyphs import Glyphs, Stroke
from flowctl.features.graph.drawing.layout import Box, Layout, Orient, Point, Wire
from flowctl.features.monitoring.rules.build import Edge, Graph, Vertex
from flowctl.features.monitoring.rules.tasks import title_widths

NOTE = "*"
"""The sign of a description, in the border of a card without measurements."""
_CAPTION = len("169 waiting")
"""Columns to which a narrower caption is extended, where there is room."""
_LEAST_WORDS = 9
"""Columns for the state in a card of one line; with fewer, it shows only the sign."""
_MOST_WORDS = 19
_SIDES = ((1, 0), (0, 1), (-1, 0), (0, -1))
"""Right, down, left, up: the order of arrows and pins."""


class TextSlot(Struct, frozen=True, kw_only=True):
    """Cells reserved for a text."""

    x: int
    y: int
    width: int
    fill: str = " "
    """The character after a shorter text."""
    middle: bool = False
    """Whether the text is centred."""


class Picture(Struct, frozen=True, kw_only=True):
    """A rendered graph without texts, and the slots for them."""

    layout: Layout
    rows: tuple[str, ...]
    labels: dict[str, TextSlot]
    """Slot by plug."""
    captions: dict[str, tuple[TextSlot, ...]]
    """Further slots by plug, where there is room: above its label, and then below it."""
    cards: dict[str, tuple[TextSlot, ...]]
    """Slots by vertex: for its name, and then one per line of its card."""


def paint(graph: Graph, layout: Layout, glyphs: Glyphs, *, has_numbers: bool = False) -> Picture:
    """Render a layout without texts; with `has_numbers` it has slots for measurements."""
    canvas = [[" "] * layout.width for _ in range(layout.height)]
    wires = [(edge, layout.wires[edge.name]) for edge in graph.edges]

    # Horizontal, then vertical, then corners: where two lines cross, the horizontal one has the
    # gap.
    for edge, wire in wires:
        _paint_across(canvas, wire, stroke(edge, wire, glyphs).across)
    for edge, wire in wires:
        _paint_down(canvas, wire, stroke(edge, wire, glyphs).down)
    for _, wire in wires:
        _paint_corners(canvas, [_pin(wire, layout.orient), *wire.points], glyphs)

    for box in layout.boxes.values():
        _paint_box(canvas, box, glyphs)
    for _, wire in wires:
        _paint_ends(canvas, wire, layout, glyphs)

    if not has_numbers:
        _paint_notes(
            canvas, [layout.boxes[vertex.name] for vertex in graph.vertices if vertex.note]
        )
    for frame in layout.frames:
        _paint_frame(canvas, frame, glyphs.frame)

    labels = _label_slots(wires, layout, glyphs)
    slots = (
        partial(_slots_with_numbers, titles=title_widths(graph))
        if has_numbers
        else _slots_without_numbers
    )

    return Picture(
        layout=layout,
        rows=tuple(["".join(row) for row in canvas]),
        labels=labels,
        captions=_caption_slots(canvas, labels)
        if has_numbers and layout.orient is Orient.LR
        else {},
        cards={vertex.name: slots(vertex, layout.boxes[vertex.name]) for vertex in graph.vertices},
    )


def stroke(edge: Edge, wire: Wire, glyphs: Glyphs) -> Stroke:
    """Return the style of a line: errors dotted, backward lines dashed, non-plugs faint."""
    if edge.is_faint:
        return glyphs.calls
    if edge.error:
        return glyphs.error
    return glyphs.back if wire.back else glyphs.plain


def _pairs(wire: Wire) -> Iterable[tuple[Point, Point]]:
    return zip(wire.points, wire.points[1:], strict=False)


def _paint_across(canvas: list[list[str]], wire: Wire, glyph: str) -> None:
    for one, two in _pairs(wire):
        if one.y == two.y:
            left, right = (one.x, two.x) if one.x < two.x else (two.x, one.x)
            canvas[one.y][left : right + 1] = [glyph] * (right + 1 - left)


def _paint_down(canvas: list[list[str]], wire: Wire, glyph: str) -> None:
    points = wire.points
    if len(points) == 2 and points[0] == points[1]:
        canvas[points[0].y][points[0].x] = glyph
    for one, two in _pairs(wire):
        if one.x == two.x:
            for y in range(min(one.y, two.y), max(one.y, two.y) + 1):
                canvas[y][one.x] = glyph


def _paint_corners(canvas: list[list[str]], way: list[Point], glyphs: Glyphs) -> None:
    points = [point for n, point in enumerate(way) if not n or point != way[n - 1]]
    for before, here, after in zip(points, points[1:], points[2:], strict=False):
        south = max(before.y, after.y) > here.y
        north = min(before.y, after.y) < here.y
        east = max(before.x, after.x) > here.x
        west = min(before.x, after.x) < here.x
        if north is not south and east is not west:
            if south:
                glyph = glyphs.south_east if east else glyphs.south_west
            else:
                glyph = glyphs.north_east if east else glyphs.north_west
            canvas[here.y][here.x] = glyph


def _paint_box(canvas: list[list[str]], box: Box, glyphs: Glyphs) -> None:
    left = box.x
    right = box.x + box.width - 1
    bottom = box.y + box.height - 1
    inside = box.width - 2
    if box.height == 1:
        canvas[box.y][left : right + 1] = ["[", *[" "] * inside, "]"]
        return
    nw, ne, se, sw, across, down = list(glyphs.box)
    canvas[box.y][left : right + 1] = [nw, *[across] * inside, ne]
    canvas[bottom][left : right + 1] = [sw, *[across] * inside, se]
    for y in range(box.y + 1, bottom):
        canvas[y][left : right + 1] = [down, *[" "] * inside, down]


def _paint_notes(canvas: list[list[str]], boxes: Iterable[Box]) -> None:
    """Mark cards that have a description; those of one line have no room."""
    for box in boxes:
        if box.height > 1:
            canvas[box.y][box.x + box.width - 2] = NOTE


def _paint_frame(canvas: list[list[str]], frame: Frame, glyph: str) -> None:
    """Draw a frame behind everything else, with its title where no line crosses it."""
    left, top, right, bottom = frame.area
    start, title = _title(canvas[top - 1][left : right + 1], frame.name)
    border = [(x, y) for y in (top - 1, bottom + 1) for x in range(left - 1, right + 2)]
    border += [(x, y) for y in range(top, bottom + 1) for x in (left - 1, right + 1)]
    for x, y in border:
        canvas[y][x] = glyph if canvas[y][x] == " " else canvas[y][x]
    canvas[top - 1][left + start : left + start + len(title)] = title


def _title(row: list[str], name: str) -> tuple[int, str]:
    """Return where a title fits into a border that lines may cross, and the title.

    The title is cut if it fits nowhere.
    """
    gaps = [gap.span() for gap in re.finditer(" +", "".join(row))]
    title = f" {name} "
    fitting = [gap for gap in gaps if gap[1] - gap[0] >= len(title)]
    start, end = next(iter(fitting or sorted(gaps, key=lambda gap: gap[0] - gap[1])), (0, 0))
    return start, title[: end - start]


def _side(wire: Wire, orient: Orient) -> int:
    """Return the directions in which a line leaves its source and reaches its target."""
    return (0 if orient is Orient.LR else 1) + (2 if wire.back else 0)


def _pin(wire: Wire, orient: Orient) -> Point:
    """Return the cell of the card where a line starts."""
    dx, dy = _SIDES[_side(wire, orient)]
    return Point(wire.points[0].x - dx, wire.points[0].y - dy)


def _paint_ends(canvas: list[list[str]], wire: Wire, layout: Layout, glyphs: Glyphs) -> None:
    side = _side(wire, layout.orient)
    pin = _pin(wire, layout.orient)
    head = wire.points[-1]
    canvas[head.y][head.x] = glyphs.arrows[side]
    if canvas[pin.y][pin.x] in glyphs.box:
        canvas[pin.y][pin.x] = glyphs.pins[side]


def _label_slots(
    wires: list[tuple[Edge, Wire]], layout: Layout, glyphs: Glyphs
) -> dict[str, TextSlot]:
    if not layout.label:
        return {}
    is_horizontal = layout.orient is Orient.LR
    return {
        edge.name: TextSlot(
            x=wire.label.x,
            y=wire.label.y,
            width=layout.label,
            fill=stroke(edge, wire, glyphs).across if is_horizontal else " ",
            middle=is_horizontal,
        )
        for edge, wire in wires
    }


def _caption_slots(
    canvas: list[list[str]], labels: dict[str, TextSlot]
) -> dict[str, tuple[TextSlot, ...]]:
    """Return the free cells above and below each label, as wide as the straight end of its line."""
    captions: dict[str, tuple[TextSlot, ...]] = dict.fromkeys(labels, ())
    taken: set[tuple[int, int]] = set()
    for step, most in ((-1, 1), (1, 1), (1, 2)):
        for name, label in labels.items():
            y = label.y + step
            left = label.x - 1
            right = label.x + label.width + 1
            is_free = 0 <= y < len(canvas) and set(canvas[y][left:right]) == {" "}
            if is_free and (label.x, y) not in taken and len(captions[name]) < most:
                taken.add((label.x, y))
                before = "".join(canvas[y][max(0, min(left, right - _CAPTION) - 1) : left])
                # One cell stays free beside a card or a line.
                left -= len(before) - len(before.rstrip()) - bool(before.strip())
                captions[name] += (TextSlot(x=left, y=y, width=right - left, middle=True),)
    return captions


def _slots_without_numbers(vertex: Vertex, box: Box) -> tuple[TextSlot, ...]:
    """Return slots in the middle of a card for its name and its rows."""
    count = 1 if box.height == 1 else min(1 + len(vertex.rows), box.height - 2)
    top = box.y + (box.height - count) // 2
    return tuple(
        TextSlot(x=box.x + 1, y=y, width=box.width - 2, middle=True)
        for y in range(top, top + count)
    )


def _slots_with_numbers(
    vertex: Vertex, box: Box, titles: Mapping[str, int]
) -> tuple[TextSlot, ...]:
    """Return a slot in the border for the name, and one for each line; or both between brackets."""
    name = titles[vertex.name] if box.height == 1 else len(vertex.title)
    if box.height == 1:
        rest = box.width - name - 5
        if rest < _LEAST_WORDS:
            sign = TextSlot(x=box.x + 1 + rest // 2, y=box.y, width=1)
            return TextSlot(x=sign.x + 2, y=box.y, width=name), sign
        rest = min(rest, _MOST_WORDS)
        state = TextSlot(x=box.x + box.width - 1 - rest, y=box.y, width=rest)
        return TextSlot(x=box.x + 2, y=box.y, width=name), state
    indent = 2 if box.width >= name + 6 else 1
    title = TextSlot(x=box.x + indent, y=box.y, width=name + 2, middle=True)
    inside = range(box.y + 1, box.y + box.height - 1)
    return (title, *(TextSlot(x=box.x + 2, y=y, width=box.width - 3) for y in inside))


def write(picture: Picture, texts: Iterable[tuple[TextSlot, str]]) -> list[str]:
    """Return the rows of a picture with texts in their slots."""
    by_row: dict[int, list[tuple[int, str]]] = {}
    for slot, text in texts:
        by_row.setdefault(slot.y, []).append((slot.x, pad(slot, text)))
    rows = list(picture.rows)
    for y, pieces in by_row.items():
        row = rows[y]
        done = 0
        parts = []
        for x, text in sorted(pieces):
            parts += [row[done:x], text]
            done = x + len(text)
        rows[y] = "".join([*parts, row[done:]])
    return rows


def pad(slot: TextSlot, text: str) -> str:
    """Return a text padded to the width of its slot."""
    if slot.middle:
        if text and slot.fill != " " and len(text) + 2 <= slot.width:
            text = f" {text} "
        return text.center(slot.width, slot.fill)
    return text.ljust(slot.width, slot.fill)
