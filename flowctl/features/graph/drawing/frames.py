"""Where the frames of groups are in a picture, and the rows and columns that they need. Pure.

The cards (boxes) of processors with the same `group` belong together. A group has one frame if no
other card is between its cards, otherwise several with the same name. Rows and columns are opened
for the frames in the finished layout: lines get longer, and nothing changes places.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct


class Area(NamedTuple):
    """A rectangle of cells; all ends are inside."""

    left: int
    top: int
    right: int
    bottom: int

    def meets(self, other: Area) -> bool:
        """Return whether both have a cell in common."""
        return (
            self.left <= other.right
            and other.left <= self.right
            and self.top <= other.bottom
            and other.top <= self.bottom
        )


class Frame(Struct, frozen=True, kw_only=True):
    """A frame around cards of a group."""

    name: str
    area: Area
    """The cells within the frame."""


def frames(cards: Mapping[str, Area], groups: Mapping[str, str]) -> list[Frame]:
    """Return the frames of the groups of cards, without an overlap."""
    members: dict[str, list[Area]] = {}
    for name, area in cards.items():
        if group := groups.get(name):
            members.setdefault(group, []).append(area)
    placed: list[Frame] = []
    for group, areas in members.items():
        others = [area for name, area in cards.items() if groups.get(name) != group]
        others += [frame.area for frame in placed]
        placed += [Frame(name=group, area=area) for area in _unite(sorted(areas), others)]
    return placed


def _unite(areas: Sequence[Area], others: Sequence[Area]) -> list[Area]:
    """Return few rectangles that contain these areas and meet none of the others."""
    if _is_free(whole := _hull(areas), others):
        return [whole]
    united: list[Area] = []
    for area in areas:
        for number, known in enumerate(united):
            rest = [*united[:number], *united[number + 1 :]]
            if _is_free(both := _hull((known, area)), [*others, *rest]):
                united[number] = both
                break
        else:
            united.append(area)
    return united


def _hull(areas: Iterable[Area]) -> Area:
    lefts, tops, rights, bottoms = zip(*areas, strict=True)
    return Area(min(lefts), min(tops), max(rights), max(bottoms))


def _is_free(area: Area, others: Iterable[Area]) -> bool:
    return not any(area.meets(other) for other in others)


class Opened:
    """Positions after a row or column was opened on both sides of each span.

    >>> opened = Opened([(0, 4), (5, 9)])
    >>> [opened.at(place) for place in (0, 4, 5, 9, 10)]
    [1, 5, 8, 12, 14]
    """

    def __init__(self, spans: Iterable[tuple[int, int]]) -> None:
        spans = list(spans)
        self._starts = sorted({start for start, _ in spans})
        self._ends = sorted({end for _, end in spans})

    def at(self, place: int) -> int:
        """Return where a row or column is now."""
        return place + bisect_right(self._starts, place) + bisect_left(self._ends, place)
