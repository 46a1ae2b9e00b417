"""Framed panels, and panels side by side.

Pure. `lines.wrap_words` wraps text to the inside of a frame, which `inside` measures.
"""

from collections.abc import Sequence
from itertools import cycle, zip_longest

from flowctl.output.render.basics.lines import (
    EMPTY,
    Line,
    Span,
    cut_off,
    join_cells,
    line,
    wrap_words,
)
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone


def inside(width: int, height: int) -> tuple[int, int]:
    """Return the room for content in a box: without the frame and a space at either side."""
    return max(0, width - 4), max(0, height - 2)


def box(
    lines: Sequence[Line],
    width: int,
    height: int,
    title: Sequence[Span],
    note: Sequence[Span] = (),
    *,
    focused: bool = False,
) -> list[Line]:
    """Return `height` lines of `width` cells: the content, cut and padded, in a rounded frame.

    >>> for row in box([Line((Span("a long line"),))], 14, 4, [Span("log")], [Span("2")]):
    ...     print(row.text)
    ╭─ log ── 2 ─╮
    │ a long li… │
    │            │
    ╰────────────╯
    """
    if width < 4 or height < 2:
        return [fit(EMPTY, width)] * height
    room, rows = inside(width, height)
    tone = Tone.FOCUS if focused else Tone.FRAME
    left = Span("│ ", tone)
    right = Span(" │", tone)
    content = [*lines[:rows], *[EMPTY] * (rows - len(lines))]
    return [
        top_border(width, title, note, focused=focused),
        *(Line((left, *fit(row, room).spans, right), row.over) for row in content),
        Line((Span(f"╰{'─' * (width - 2)}╯", tone),)),
    ]


def top_border(
    width: int, title: Sequence[Span], note: Sequence[Span] = (), *, focused: bool = False
) -> Line:
    """Return the top of a frame. The note is cut or omitted before the title is cut.

    Plain text of the title gets the tone of titles.

    >>> top_border(24, [Span("calls")], [Span("12 of 3,400 shown")]).text
    '╭─ calls ─ 12 of 3,4… ─╮'
    >>> top_border(10, [Span("processors")], [Span("12")]).text
    '╭─ pro… ─╮'
    """
    tone, title_tone = (Tone.FOCUS, Tone.HEAD) if focused else (Tone.FRAME, Tone.TITLE)
    titled = [
        Span(text, title_tone if given_tone is Tone.PLAIN else given_tone)
        for text, given_tone in title
    ]
    left = _label(titled, width - 4, 1)
    right = _label(note, width - 5 - _width_of(left), 8)
    rule = "─" * (width - 4 - _width_of(left) - _width_of(right))
    return Line((Span("╭─", tone), *left, Span(rule, tone), *right, Span("─╮", tone)))


def with_scroll_bar(frame: Sequence[Line], top: int, page: int, total: int) -> list[Line]:
    """Return a box whose right border marks the visible part of `total` lines.

    >>> "".join(row.text[-1] for row in with_scroll_bar(box([], 6, 6, []), 4, 4, 8))
    '╮││┃┃╯'
    """
    marked = list(frame)
    rows = len(frame) - 2
    if total > page and rows > 0:
        length = max(1, rows * page // total)
        first = 1 + round((rows - length) * min(1, top / (total - page)))
        for y in range(first, first + length):
            *spans, edge = marked[y].spans
            marked[y] = Line((*spans, Span(" ┃", edge.tone)), marked[y].over)
    return marked


def centered(text: str, width: int, height: int, tone: Tone = Tone.STRONG) -> list[Line]:
    """Return a statement and the advice after its semicolon, in the middle of an empty panel.

    Text between backticks is shown as something to type.

    >>> [row.text for row in centered("no calls; `J` sends one", 16, 4)]
    ['    no calls', '', '  J sends one']
    """
    statement, _, advice = text.partition("; ")
    pieces = list(zip(advice.split("`"), cycle((Tone.DIM, Tone.KEY))))
    room = max(8, min(width - 2, 76))
    rows = wrap_words(line((statement, tone)), room)
    if advice:
        rows += [EMPTY, *wrap_words(line(*pieces), room)]
    rows_above = (height - len(rows)) * 2 // 5
    return [EMPTY] * rows_above + [_centered_line(row, width) for row in rows]


def _centered_line(row: Line, width: int) -> Line:
    if not row.spans:
        return row
    return line(" " * ((width - size(row.text)) // 2), *row.spans)


def beside(*columns: Sequence[Line]) -> list[Line]:
    """Return columns of lines side by side, each as wide as its longest line.

    A style for a whole line (`over`) is lost: mark a selected row with tones.

    >>> [row.text for row in beside([Line((Span("ab"),))], [Line((Span("c"),))] * 2)]
    ['abc', '  c']
    """
    widths = [max((size(row.text) for row in column), default=0) for column in columns]
    lines = []
    for parts in zip_longest(*columns, fillvalue=EMPTY):
        spans: list[Span] = []
        for part, width in zip(parts, widths, strict=True):
            spans += fit(part, width).spans
        lines.append(Line(tuple(spans)))
    return lines


def fit(whole: Line, width: int) -> Line:
    """Return a line of exactly `width` cells: cut with an ellipsis, or padded.

    >>> fit(Line((Span("ab    "),)), 4).text, fit(Line((Span("東京都"),)), 4).text
    ('ab  ', '東… ')
    """
    if width <= 0:
        return Line((), whole.over)
    if size(whole.text) > width:
        whole = join_cells(cut_off(whole, width).cells()[:width], whole.over)
    room = width - size(whole.text)
    return Line((*whole.spans, Span(" " * room)), whole.over) if room > 0 else whole


def _label(spans: Sequence[Span], room: int, least: int) -> tuple[Span, ...]:
    """Return text between spaces in at most `room` cells; nothing if under `least` would remain."""
    length = _width_of(spans)
    if not length or room - 2 < min(least, length):
        return ()
    return (Span(" "), *fit(Line(tuple(spans)), min(length, room - 2)).spans, Span(" "))


def _width_of(spans: Sequence[Span]) -> int:
    return sum(size(span.text) for span in spans)
