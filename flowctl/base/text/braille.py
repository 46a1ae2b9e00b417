"""Braille characters as the lines of a chart."""

from collections import defaultdict
from collections.abc import Iterable

DOTS_BELOW = ((0, 0x40, 0x44, 0x46, 0x47), (0, 0x80, 0xA0, 0xB0, 0xB8))
"""Bits of the lowest 0 to 4 dots in the left and the right column of a braille cell."""
PLAIN_DOTS = {
    0x2800 + (left | right): " _.:#"[max(a, b)]
    for a, left in enumerate(DOTS_BELOW[0])
    for b, right in enumerate(DOTS_BELOW[1])
}
"""An ASCII character of similar height for each pair of columns."""
_DOT_ROWS = (0xC0, 0x24, 0x12, 0x09)
"""Bits of each row of dots, the lowest first."""
PLAIN_LINE = {
    0x2800 + mask: "_.-'"[max(row for row, bits in enumerate(_DOT_ROWS) if mask & bits)]
    for mask in range(1, 256)
}
"""An ASCII character at the height of the highest dot of each cell."""


def line_masks(
    levels: Iterable[int | None], across: int = 2, up: int = 4
) -> dict[tuple[int, int], int]:
    """Return the dots of a connected line by row and column of their cells; row 0 is the lowest.

    `levels` has the height of each column of dots, or None for a gap. A cell has `across` by `up`
    dots.

    >>> [chr(0x2800 + mask) for mask in line_masks([0, 0, 3, 3]).values()]
    ['⣀', '⠏']
    """
    masks: dict[tuple[int, int], int] = defaultdict(int)
    before: int | None = None
    for x, level in enumerate(levels):
        if level is not None:
            # A column begins one dot after the level of the previous one, so steps are connected.
            start = level if before is None else before + (level > before) - (level < before)
            for dot in range(min(start, level), max(start, level) + 1):
                masks[dot // up, x // across] |= _DOT_ROWS[dot % 4] & DOTS_BELOW[x % 2][4]
        before = level
    return masks
