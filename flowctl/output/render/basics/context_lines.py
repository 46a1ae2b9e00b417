"""Matching lines with context lines before and after them, from a stream of lines. Pure."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator


class ContextFilter[T]:
    """Filters a stream of lines for matches with context; None marks a gap."""

    def __init__(self, matches: Callable[[T], bool], lines: int) -> None:
        self._matches = matches
        self.around = lines
        self._before: deque[T] = deque(maxlen=max(0, lines))
        self._after = 0
        """The number of lines still to show after the last match."""
        self._skipped = self._has_shown = False

    def take(self, fresh: Iterable[T]) -> Iterator[T | None]:
        """Yield the lines near a match, in order.

        >>> list(ContextFilter("x".__eq__, 1).take("abxcdefxx"))
        ['b', 'x', 'c', None, 'f', 'x', 'x']
        """
        for line in fresh:
            if self._matches(line):
                if self._skipped and self._has_shown and self.around:
                    yield None
                yield from self._before
                yield line

                self._before.clear()
                self._after = self.around
                self._skipped = False
                self._has_shown = True
            elif self._after:
                self._after -= 1
                yield line
            else:
                # A full `_before` now drops a line, which makes a gap before the next match.
                self._skipped |= len(self._before) == self.around
                self._before.append(line)
