"""Send only changed cells to the terminal.

Textual sends a changed line from its beginning; this compositor sends it from the first changed cell.
Only this module uses private parts of Textual's compositor. `tests/tui/test_tui_wire.py` counts the bytes.
"""

from __future__ import annotations

from typing import Any

from rich.console import Console
from rich.control import Control
from rich.segment import Segment
from textual._compositor import ChopsUpdate, Compositor
from textual._styles_cache import StylesCache
from textual.screen import Screen


class Changes(ChopsUpdate):
    """An update of parts of lines."""

    def render_segments(self, console: Console) -> str:
        """Return the text to send."""
        sent: list[str] = []
        for y, first, last in self.spans:
            for end, (x, strip) in zip(self.chop_ends[y], self.chops[y].items(), strict=False):
                start, stop = max(x, first), min(end, last)
                if strip is None or start >= stop:
                    continue
                part = strip if (start, stop) == (x, end) else strip.crop(start - x, stop - x)
                sent += [Control.move_to(start, y).segment.text, part.render(console)]
        return "".join(sent)


def cells(screen: Screen[Any]) -> list[list[Segment]]:
    """Return the content of a screen as a list of segments per line."""
    return [list(strip) for strip in screen._compositor.render_strips()]  # noqa: SLF001 - see above


def settle(screen: Screen[Any]) -> None:
    """Compute the layout now instead of with the next repaint."""
    screen._refresh_layout()  # noqa: SLF001 - see above


class PartialCompositor(Compositor):
    """A compositor that sends only changed cells."""

    def render_partial_update(self) -> ChopsUpdate | None:
        """Return the update of the changed cells."""
        update = super().render_partial_update()
        if update is None:
            return None
        return Changes(update.chops, update.spans, update.chop_ends)


def clear_style_caches() -> None:
    """Free the cached content of removed widgets; Textual keeps that of the last thousand."""
    StylesCache.get_inner_outer.cache_clear()
