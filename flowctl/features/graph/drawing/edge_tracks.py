"""Routes lines between two layers, each on its own track.

Between its entry and exit a line runs along a track, parallel to the layers. Two lines share a
track only if they do not meet there, and a line that enters where another exits turns before that
one arrives, so two lines share a cell only where they cross.

Entries and exits are positions along the layers, and tracks are numbered from the first layer.
Lines can form a ring, such as 1 → 3 and 3 → 1, in which each would have to turn before the other.
One of them is then split into two bends that meet at a free position.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush


@dataclass(slots=True)
class _Bend:
    """A part of a line that runs along one track."""

    line: int
    begin: int
    end: int
    follows: int = -1
    """The index of the bend that must be on a later track than this one; -1 for none."""
    free: bool = True
    """Whether no bend must precede it."""
    track: int = 0
    low: int = field(init=False)
    high: int = field(init=False)

    def __post_init__(self) -> None:
        self.low = min(self.begin, self.end)
        self.high = max(self.begin, self.end)


Moves = list[list[tuple[int, int]]]
"""The moves of every line, each a track and the position it runs to; none if it is straight."""


def route(lines: Sequence[tuple[int, int]]) -> tuple[Moves, int]:
    """Return the moves of lines, given as entry and exit positions, and the number of tracks.

    No two lines have the same entry or the same exit.
    """
    bends = [_Bend(number, a, b) for number, (a, b) in enumerate(lines) if a != b]
    taken = {place for line in lines for place in line}
    bends = _untangle(bends, taken)
    ending = {bend.end: number for number, bend in enumerate(bends)}
    for bend in bends:
        follows = ending.get(bend.begin, -1)
        # The rest of the ring keeps the two parts of a split bend in order.
        if follows >= 0 and bends[follows].line != bend.line:
            bend.follows = follows
            bends[follows].free = False
    count = _assign(bends)
    moves: Moves = [[] for _ in lines]
    for bend in sorted(bends, key=lambda turn: turn.track):
        moves[bend.line].append((bend.track, bend.end))
    return moves, count


def _untangle(bends: list[_Bend], taken: set[int]) -> list[_Bend]:
    """Split a bend of every cyclic dependency of bends."""
    beginning = {bend.begin: bend for bend in bends}
    visited_lines: set[int] = set()
    untangled = []
    for bend in bends:
        if bend.line not in visited_lines and _in_ring(bend, beginning, visited_lines):
            place = _free_place(bend, taken)
            taken.add(place)
            untangled += [
                _Bend(bend.line, bend.begin, place),
                _Bend(bend.line, place, bend.end),
            ]
        else:
            untangled.append(bend)
    return untangled


def _in_ring(first: _Bend, beginning: dict[int, _Bend], visited_lines: set[int]) -> bool:
    bend: _Bend | None = first
    while bend is not None and bend.line not in visited_lines:
        visited_lines.add(bend.line)
        bend = beginning.get(bend.end)
        if bend is first:
            return True
    return False


def _free_place(bend: _Bend, taken: set[int]) -> int:
    """Return the free position nearest to the middle of a bend."""
    middle = (bend.begin + bend.end) // 2
    away = 0
    while True:
        for place in (middle + away, middle - away):
            if place >= 0 and place not in taken:
                return place
        away += 1


def _assign(bends: list[_Bend]) -> int:
    """Assign a track to every bend and return the number of tracks."""
    waiting: list[tuple[int, int, int]] = []
    for number, bend in enumerate(bends):
        if bend.free:
            heappush(waiting, (*_urgency(bend), number))

    tracks: list[list[_Bend]] = []
    least = [0] * len(bends)

    while waiting:
        number = heappop(waiting)[2]
        bend = bends[number]

        bend.track = _track(tracks, bend, least[number])
        if bend.track == len(tracks):
            tracks.append([])
        tracks[bend.track].append(bend)

        if bend.follows >= 0:
            least[bend.follows] = bend.track + 1
            heappush(waiting, (*_urgency(bends[bend.follows]), bend.follows))

    return len(tracks)


def _urgency(bend: _Bend) -> tuple[int, int]:
    """Return the sort key: of lines in one direction, the outermost turns first.

    That avoids crossings.
    """
    return (0, -bend.begin) if bend.end > bend.begin else (1, bend.begin)


def _track(tracks: list[list[_Bend]], bend: _Bend, least: int) -> int:
    """Return the first track after all bends that overlap in the same direction."""
    low = bend.low
    high = bend.high
    right = bend.end > bend.begin

    first = least
    for number in range(len(tracks) - 1, least - 1, -1):
        if any(
            other.low <= high and low <= other.high and (other.end > other.begin) is right
            for other in tracks[number]
        ):
            first = number + 1
            break

    for number in range(first, len(tracks)):
        if all(other.high < low or high < other.low for other in tracks[number]):
            return number
    return max(len(tracks), first)
