"""Braille characters as the columns of a chart."""

DOTS_BELOW = ((0, 0x40, 0x44, 0x46, 0x47), (0, 0x80, 0xA0, 0xB0, 0xB8))
"""Bits of the lowest 0 to 4 dots in the left and the right column of a braille cell."""
PLAIN_DOTS = {
    0x2800 + (left | right): " _.:#"[max(a, b)]
    for a, left in enumerate(DOTS_BELOW[0])
    for b, right in enumerate(DOTS_BELOW[1])
}
"""An ASCII character of similar height for each pair of columns."""
