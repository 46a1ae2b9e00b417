"""Base class of views with a list on the left, and panels about its selected row beside it."""

from collections.abc import Mapping

from textual.geometry import Region

from flowctl.tui.core.dashboard import Dashboard, Tile, columns, rows
from flowctl.tui.core.detailed_list import DetailedList
from flowctl.tui.core.view import View

_NARROW = 110
"""Below this width, the summary is beside the list, and the texts are under both."""


class Browser(DetailedList):
    """Its tiles are the list, a summary, and texts as tabs."""

    scopes = Dashboard.scopes
    keeps_data = False

    # Its rows are no objects that actions could change.
    target = View.target
    targets = View.targets

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Put the texts to the right of list and summary, or below them."""
        if area.width < _NARROW:
            top, rest = rows(area, 1.0, 1.2)
            first, second = columns(top, 1.5, 1.0)
        else:
            left, rest = columns(area, 1.0, 1.1)
            first, second = rows(left, 1.2, 1.0)
        listed, summary, *texts = self.tiles
        return {listed: first, summary: second, **dict.fromkeys(texts, rest)}
