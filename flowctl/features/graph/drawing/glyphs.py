"""Characters of a picture: box drawing, or plain ASCII of the same shape."""

from msgspec import Struct


class Stroke(Struct, frozen=True):
    """The characters of a line."""

    across: str
    down: str


class Glyphs(Struct, frozen=True, kw_only=True):
    """All characters of a style. Corners are named by the two sides they join."""

    plain: Stroke
    error: Stroke
    back: Stroke
    calls: Stroke
    south_east: str
    south_west: str
    north_east: str
    north_west: str
    arrows: str
    """Right, down, left, up."""
    box: str
    """Corners from the upper left on, clockwise, then across and down."""
    pins: str
    """Where lines leave a box: right, bottom, left, top."""
    frame: str
    """The border of a group."""


UNICODE = Glyphs(
    plain=Stroke("─", "│"),
    error=Stroke("┄", "┆"),
    back=Stroke("╌", "╎"),
    calls=Stroke("┈", "┊"),
    south_east="╭",
    south_west="╮",
    north_east="╰",
    north_west="╯",
    arrows="▶▼◀▲",
    box="╭╮╯╰─│",
    pins="├┬┤┴",
    frame="·",
)

ASCII = Glyphs(
    plain=Stroke("-", "|"),
    error=Stroke("~", ":"),
    back=Stroke("=", '"'),
    calls=Stroke("*", ";"),
    south_east=".",
    south_west=".",
    north_east="'",
    north_west="'",
    arrows=">v<^",
    box="++++-|",
    pins="++++",
    frame=".",
)
