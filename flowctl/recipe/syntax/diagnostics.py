"""Problems of a recipe, with their positions in the text.

`path` names a value of the recipe, such as `processors.price.retry` or `plugs[2].to`. The reader
marks the position of each path. Later checks give only a path, and their problem gets the position
of that path, or of the nearest one above it that the text has.
"""

import difflib
from collections.abc import Iterable, Mapping
from itertools import islice

from flowctl.errors import Problem
from flowctl.recipe.syntax.document import Position

_HINTS = 100
_CANDIDATES = 1000
_MOST = 1000


class Notes:
    """The problems found, and the positions of all paths."""

    def __init__(self) -> None:
        self.problems: list[Problem] = []
        self._positions: dict[str, Position] = {}
        self._left_out = 0

    def mark(self, path: str, position: Position) -> None:
        """Record the position of a path."""
        self._positions[path] = position

    @property
    def positions(self) -> Mapping[str, Position]:
        """The positions of all paths."""
        return self._positions

    def add(
        self, path: str, message: str, remedy: str = "", *, position: Position | None = None
    ) -> None:
        """Report a problem at a path."""
        if len(self.problems) >= _MOST:
            self._left_out += 1
            return
        at = position or self._position(path) or Position(0, 0)
        self.problems.append(Problem(message, at.line, at.column, path, remedy, at.source))

    def has(self, path: str) -> bool:
        """Return whether there is a problem at a path or below it."""
        below = (f"{path}.", f"{path}[")
        return any(p.path == path or p.path.startswith(below) for p in self.problems)

    def near(self, name: str, known: Iterable[str]) -> str:
        """Return the known name that is most similar to `name`, or an empty text.

        The search is slow, so only the first problems of a recipe get one.
        """
        if len(self.problems) >= _HINTS:
            return ""
        near = difflib.get_close_matches(name, islice(known, _CANDIDATES), n=1)
        return near[0] if near else ""

    def hint(self, name: str, known: Iterable[str]) -> str:
        """Return a suggestion with the most similar known name, or a list of the known ones."""
        names = list(known)
        if near := self.near(name, names):
            return f'did you mean "{near}"?'
        return f"known: {', '.join(names)}" if 0 < len(names) <= 12 else ""

    def in_order(self) -> tuple[Problem, ...]:
        """Return all problems in the order of the text."""
        ordered = sorted(dict.fromkeys(self.problems), key=lambda p: (p.line, p.column, p.path))
        rest = [Problem(f"and {self._left_out:,} more problems")] if self._left_out else []
        return (*ordered, *rest)

    def _position(self, path: str) -> Position | None:
        while path and path not in self._positions:
            path = path[: max(path.rfind("."), path.rfind("["), 0)]
        return self._positions.get(path)
