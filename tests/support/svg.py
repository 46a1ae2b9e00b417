"""A screen as an SVG that a browser shows and a person reads line by line, and the text of one again.

Every row of the screen is a line of the file: a `<text>` in which each run of one style is a
`<tspan>`, after the `<rect>`s that lie behind it. So a row that changed is a line that changed.
Blanks are kept as they are; those at the end of a row are left out, and the width of the picture
gives them back. A class is named after the style it stands for and not numbered: a style that
comes or goes renames no other. Frames, blocks, braille dots and signs are paths, because fonts
leave gaps between them or lack them; their characters stay in the text, invisible.

    <text y="50"> <tspan class="c5fafff-b" x="9">NAME</tspan>   <tspan class="cafd7ff" x="72">orders</tspan></text>
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import chain, groupby
from operator import attrgetter
from typing import NamedTuple
from unicodedata import name as name_of
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from rich.cells import cell_len
from rich.color import Color
from rich.segment import Segment
from rich.style import Style
from rich.terminal_theme import TerminalTheme
from textual.filter import dim_color

WIDE, HIGH, FONT, BASE = 9, 18, 15, 14
"""The size of a cell, that of its letters (which are 0.6 as wide), and how far down they stand."""
_SPACE = "http://www.w3.org/2000/svg"
_HEAD = f"""<svg xmlns="{_SPACE}" width="{{width}}" height="{{height}}" viewBox="0 0 {{width}} {{height}}" xml:space="preserve">
<style>
text{{{{font:{FONT}px "DejaVu Sans Mono",Menlo,"Liberation Mono","Courier New",monospace;white-space:pre}}}}
rect,.block{{{{shape-rendering:crispEdges}}}}.line,.dots,.drawn{{{{fill:none}}}}.dots{{{{stroke-width:2.6;stroke-dasharray:2.6 1.9}}}}
{{classes}}
</style>
<rect width="{{width}}" height="{{height}}" fill="{{ground}}"/>
"""
_RULES = {"b": "font-weight:bold", "i": "font-style:italic"}
_LINES = {"u": "underline", "s": "line-through"}


class Paint(NamedTuple):
    """What is seen of a style where the colours are known."""

    fore: str
    back: str
    marks: str = ""
    """Those of `bdius` that hold; what is dim (`d`) has its colour already."""

    @property
    def name(self) -> str:
        """The class of the text."""
        return "c" + "-".join(filter(None, (self.fore[1:], self.marks)))

    @property
    def rule(self) -> str:
        """What the class says."""
        parts = [f"fill:{self.fore}", *(_RULES[mark] for mark in self.marks if mark in _RULES)]
        lines = [_LINES[mark] for mark in self.marks if mark in _LINES]
        parts += ["text-decoration:" + " ".join(lines)] * bool(lines)
        return f".{self.name}{{{';'.join(parts)}}}"


class Run(NamedTuple):
    """A piece of a row in one style."""

    at: int
    """Its first cell."""
    text: str
    paint: Paint

    @property
    def lined(self) -> bool:
        """Whether blanks are seen, too."""
        return bool(set(self.paint.marks) & set(_LINES))


@lru_cache(1024)
def paint(style: Style | None, theme: TerminalTheme) -> Paint:
    """Return what is seen of a style on a terminal with these colours."""
    style = style or Style.null()
    fore = (style.color or Color.default()).get_truecolor(theme)
    back = (style.bgcolor or Color.default()).get_truecolor(theme, foreground=False)
    if style.reverse:
        fore, back = back, fore
    if style.dim:
        dim = dim_color(Color.from_triplet(back), Color.from_triplet(fore)).triplet
        assert dim is not None
        fore = dim
    marks = {
        "b": style.bold,
        "d": style.dim,
        "i": style.italic,
        "u": style.underline,
        "s": style.strike,
    }
    return Paint(fore.hex, back.hex, "".join(mark for mark, holds in marks.items() if holds))


def runs(row: Sequence[Segment], theme: TerminalTheme) -> Iterator[Run]:
    """Yield the runs of a row; letters of another width or of another page of Unicode, which may be
    of another font, are a run of their own, so that each begins in its column."""
    at, seen = 0, filter(attrgetter("text"), row)
    for shown, parts in groupby(seen, key=lambda part: paint(part.style, theme)):
        for text in _pieces("".join(part.text for part in parts)):
            yield Run(at, text, shown)
            at += cell_len(text)


def _pieces(text: str) -> Iterator[str]:
    if text.isascii():
        return iter([text])
    alike = groupby(text, key=lambda char: (cell_len(char), ord(char) >> 8, _is_drawn(char)))
    return ("".join(chars) for _, chars in alike)


def write(rows: Sequence[Sequence[Segment]], theme: TerminalTheme) -> str:
    """Return the picture of rows that are all equally wide."""
    drawn = [list(runs(row, theme)) for row in rows]
    ground = _ground(drawn)
    rules = {run.paint.rule for row in drawn for run in row if run.lined or run.text.strip(" ")}
    width = max((sum(cell_len(part.text) for part in row) for row in rows), default=0)
    head = _HEAD.format(
        width=width * WIDE, height=len(rows) * HIGH, ground=ground, classes="\n".join(sorted(rules))
    )
    lines = (_backs(y, row, ground) + _paths(y, row) + _text(y, row) for y, row in enumerate(drawn))
    return head + "\n".join(lines) + "\n</svg>\n"


def _ground(drawn: Sequence[Sequence[Run]]) -> str:
    """Return the colour that lies behind most cells."""
    cells: Counter[str] = Counter()
    for run in chain.from_iterable(drawn):
        cells[run.paint.back] += cell_len(run.text)
    return max(cells, key=cells.__getitem__, default="")


def _backs(y: int, row: Sequence[Run], ground: str) -> str:
    """Return what lies behind a row, where it is not the ground."""
    found = []
    for colour, same in groupby(row, key=lambda run: run.paint.back):
        first, *rest = same
        cells = sum(cell_len(run.text) for run in (first, *rest))
        if colour != ground:
            found.append(
                f'<rect x="{first.at * WIDE}" y="{y * HIGH}" width="{cells * WIDE}" height="{HIGH}" fill="{colour}"/>'
            )
    return "".join(found)


_ARMS = {
    "LEFT": "l", "RIGHT": "r", "UP": "u", "DOWN": "d", "HORIZONTAL": "lr", "VERTICAL": "ud",
}  # fmt: skip
_DOTS = ((0, 3), (1, 4), (2, 5), (6, 7))
"""The bits of each row of a braille character."""
_CIRCLE, _DIAMOND = "m1 9.5a3.5 3.5 0 1 0 7 0a3.5 3.5 0 1 0-7 0", "m.5 9.5l4-4 4 4-4 4z"
_FILLED, _OUTLINE = 'fill="{}"', 'class="line" stroke="{}" stroke-width="1.3"'
_SIGNS = {
    "●": (_FILLED, _CIRCLE), "○": (_OUTLINE, _CIRCLE), "◌": (_OUTLINE + ' stroke-dasharray="1.4"', _CIRCLE),
    "◆": (_FILLED, _DIAMOND), "◇": (_OUTLINE, _DIAMOND), "■": (_FILLED, "m1 6h7v7h-7z"),
    "▲": (_FILLED, "m.5 13.5h8l-4-8z"), "▼": (_FILLED, "m.5 5.5h8l-4 8z"), "▸": (_FILLED, "m2 7v5l5-2.5z"),
    "▶": (_FILLED, "m0 5.5v8l9-4z"), "◀": (_FILLED, "m9 5.5v8l-9-4z"), "‖": (_OUTLINE, "m3 4v11m3 0v-11"),
    "✗": (_OUTLINE, "m1 6l7 7m0-7l-7 7"), "✓": (_OUTLINE, "m1 10l2.5 3 4.5-7.5"),
    "→": (_OUTLINE, "m0 9.5h8m-3-3l3 3-3 3"), "←": (_OUTLINE, "m9 9.5h-8m3-3l-3 3 3 3"),
    "░": (_FILLED + ' opacity=".3"', "m0 2h9v14h-9z"), "▒": (_FILLED + ' opacity=".5"', "m0 2h9v14h-9z"),
}  # fmt: skip
"""The attributes of each sign, and its path from the corner of its cell."""


def _is_drawn(char: str) -> bool:
    """Return whether a character is a solid line, a block, braille or a sign."""
    if "─" <= char <= "╿":
        return not {"DASH", "DIAGONAL"} & set(name_of(char).split())
    return char in _SIGNS or "▀" <= char <= "▐" or "\u2800" <= char <= "\u28ff"


def _paths(y: int, row: Sequence[Run]) -> str:
    """Return a path for each colour and kind of the drawn characters of a row."""
    found: dict[str, str] = {}
    for run in (run for run in row if _is_drawn(run.text[0])):
        at, colour = run.at, run.paint.fore
        if run.text[0] >= "\u2800":
            look = f'class="dots" stroke="{colour}"'
            found[look] = found.get(look, "") + _dots(run.text, at * WIDE, y * HIGH)
            continue
        for char, same in groupby(run.text):
            count = len(list(same))
            step = count if char in "─━═▀▁▂▃▄▅▆▇█" else 1
            if char in _SIGNS:
                look, shape = _SIGNS[char][0].format(colour), _sign
            elif char < "▀":
                heavy = ' stroke-width="2.5"' * ("HEAVY" in name_of(char))
                look, shape = f'class="line" stroke="{colour}"{heavy}', _line
            else:
                look, shape = f'class="block" fill="{colour}"', _block
            for cell in range(at, at + count, step):
                found[look] = found.get(look, "") + shape(char, cell * WIDE, y * HIGH, step * WIDE)
            at += count
    return "".join(f'<path {look} d="{path}"/>' for look, path in found.items() if path)


def _line(char: str, x: int, y: int, width: int) -> str:
    """Return the arms of a line character, which its Unicode name lists."""
    words = name_of(char).split()
    arms = "".join(_ARMS.get(word, "") for word in words)
    found = ""
    for shift in (-1.5, 1.5) if "DOUBLE" in words else (0,):
        centre, middle = x + WIDE / 2 + shift, y + HIGH / 2 + 0.5 + shift
        left, right = x if "l" in arms else centre, x + width if "r" in arms else centre
        top, bottom = y if "u" in arms else middle, y + HIGH if "d" in arms else middle
        if "ARC" in words:
            side, end, bend = (
                (x if "l" in arms else right),
                *((top, -5) if "u" in arms else (bottom, 5)),
            )
            return (
                f"M{side:g} {middle:g}Q{centre:g} {middle:g} {centre:g} {middle + bend:g}V{end:g}"
            )
        found += f"M{left:g} {middle:g}H{right:g}" * (left != right)
        found += f"M{centre:g} {top:g}V{bottom:g}" * (top != bottom)
    return found


def _sign(char: str, x: int, y: int, _width: int) -> str:
    return f"M{x} {y}{_SIGNS[char][1]}"


def _dots(text: str, x: int, y: int) -> str:
    """Return a dashed line for each horizontal series of braille dots."""
    found = ""
    for row, bits in enumerate(_DOTS):
        marks = "".join(str(ord(char) >> bit & 1) for char in text for bit in bits)
        for dots in re.finditer("1+", marks):
            found += f"M{x + 1 + 4.5 * dots.start():g} {y + 2.5 + 4.5 * row:g}h{4.5 * len(dots[0]) - 1:g}"
    return found


def _block(char: str, x: int, y: int, width: int) -> str:
    """Return the rectangle of a block."""
    code = ord(char)
    if char in "▀▐":
        left, top, w, h = (0, 0, width, HIGH / 2) if char == "▀" else (WIDE / 2, 0, WIDE / 2, HIGH)
    elif char <= "█":
        height = HIGH * (code - 0x2580) / 8
        left, top, w, h = 0, HIGH - height, width, height
    else:
        left, top, w, h = 0, 0, WIDE * (0x2590 - code) / 8, HIGH
    return f"M{x + left:g} {y + top:g}h{w:g}v{h:g}h-{w:g}z"


def _text(y: int, row: Sequence[Run]) -> str:
    return f'<text y="{y * HIGH + BASE}">{"".join(map(_span, row)).rstrip(" ")}</text>'


def _span(run: Run) -> str:
    """Return a run; blanks behind it that nothing is seen of need no style."""
    seen = run.text if run.lined else run.text.rstrip(" ")
    if not seen:
        return run.text
    # Letters that the font lacks come from others: they are told how much room there is.
    size = "" if seen.isascii() else f' textLength="{cell_len(seen) * WIDE}"'
    look = "drawn" if _is_drawn(seen[0]) else run.paint.name
    span = f'<tspan class="{look}" x="{run.at * WIDE}"{size}>{escape(seen)}</tspan>'
    return span + run.text[len(seen) :]


def read(picture: str) -> list[str]:
    """Return the rows of a picture as text, as wide as they were."""
    root = ElementTree.fromstring(picture)
    width = int(root.attrib["width"]) // WIDE
    texts = ("".join(row.itertext()) for row in root.iter(f"{{{_SPACE}}}text"))
    return [text + " " * (width - cell_len(text)) for text in texts]
