"""A miniature of a picture in braille dots, two by four dots per character."""

from collections.abc import Iterator

from msgspec import Struct

from flowctl.features.graph.drawing.cursor import runs
from flowctl.features.graph.drawing.layout import Box, Layout

_DOTS = ((0x01, 0x08), (0x02, 0x10), (0x04, 0x20), (0x40, 0x80))
"""The bits of the two dots in each row of a character."""
_BLANK = 0x2800


class Minimap(Struct, frozen=True):
    """A miniature: its rows, and the number of cells per dot."""

    rows: tuple[str, ...]
    across: float
    down: float

    def place(self, box: Box) -> Box:
        """Return the characters that show a box of the picture."""
        left = int(box.x / self.across / 2)
        top = int(box.y / self.down / 4)
        right = int((box.x + box.width - 1) / self.across / 2)
        bottom = int((box.y + box.height - 1) / self.down / 4)
        return Box(x=left, y=top, width=right - left + 1, height=bottom - top + 1)


def minimap(layout: Layout, width: int, height: int) -> Minimap:
    """Return a layout in at most `width` by `height` characters, never enlarged."""
    across = max(1.0, layout.width / (2 * width))
    down = max(1.0, layout.height / (4 * height))
    columns = int((layout.width - 1) / across / 2) + 1 if layout.width else 0
    rows = int((layout.height - 1) / down / 4) + 1 if layout.height else 0
    bits = [[0] * columns for _ in range(rows)]
    for x, y in _dots(layout, across, down):
        bits[y // 4][x // 2] |= _DOTS[y % 4][x % 2]
    text = tuple("".join([chr(_BLANK + dots) for dots in row]) for row in bits)
    return Minimap(text, across, down)


def _dots(layout: Layout, across: float, down: float) -> Iterator[tuple[int, int]]:
    for box in layout.boxes.values():
        for y in _range(box.y, box.y + box.height - 1, down):
            for x in _range(box.x, box.x + box.width - 1, across):
                yield x, y
    for wire in layout.wires.values():
        for one, two in runs(wire):
            for y in _range(one.y, two.y, down):
                for x in _range(one.x, two.x, across):
                    yield x, y


def _range(first: int, last: int, scale: float) -> range:
    return range(int(first / scale), int(last / scale) + 1)
