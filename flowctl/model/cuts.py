"""What a bounded read has left out.

Every read that may stop before the end of its source returns its rows with its `Cut`s. Each
interface reports them in one place, and adds how its user gets the rest.
"""

from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

MOST_COUNTED = 100_000
"""The maximum number of calls that are counted: counting millions takes seconds."""
ALL = 2**31 - 1_000
"""The limit of a read that must be complete."""

End = Literal["newest", "oldest", "first"]
"""The end of a source at which a read begins."""


class Cut(NamedTuple):
    """A reason why rows may be missing."""

    note: str
    """A sentence for the user."""
    part: str = ""
    """The rows that were read, such as `the newest 50 of 74`; empty if that is not the reason."""
    is_limit: bool = False
    """Whether a higher limit or the next page returns more."""

    def sentence(self, how_to_raise: str) -> str:
        """Return the note; for a limit, with the way in which this interface raises it."""
        return f"{self.note}; {how_to_raise}" if self.is_limit else self.note

    def referring_to(self, command: str) -> Cut:
        """Return the cut of a list whose limit is fixed, with the command that shows more."""
        return Cut(f"{self.note}; see {command}", self.part)


class Bounded[T](NamedTuple):
    """The rows of a bounded read; without cuts they are complete."""

    rows: list[T]
    cuts: tuple[Cut, ...] = ()

    def referring_to(self, command: str) -> Bounded[T]:
        """Return the same rows with a fixed limit, as `Cut.referring_to` describes."""
        return Bounded(self.rows, tuple(cut.referring_to(command) for cut in self.cuts))


def at_limit(rows: int, end: End = "newest", total: int = 0) -> Cut:
    """Return the cut after a number of rows; `total` is 0 if it is unknown.

    >>> at_limit(200, "oldest", 230).note
    'only the oldest 200 of 230 are listed'
    """
    part = f"the {end} {rows:,}"
    if total > rows:
        part += f" of more than {MOST_COUNTED:,}" if total == MOST_COUNTED + 1 else f" of {total:,}"
    return Cut(f"only {part} are listed", part, is_limit=True)


def titled(title: str, cuts: Sequence[Cut]) -> str:
    """Return the title of a list within the details of an object, with what the list lacks."""
    return "; ".join([title, *(cut.note for cut in cuts)])


def bounded[T](read: Callable[[int], Sequence[T]], limit: int, end: End = "newest") -> Bounded[T]:
    """Return up to `limit` rows; `read` is asked for one more, which shows whether that is all.

    >>> bounded(lambda count: "abc"[:count], 2).cuts[0].part, bounded(lambda _: "abc", 3).cuts
    ('the newest 2', ())
    """
    rows = read(limit + 1)
    return Bounded(list(rows[:limit]), (at_limit(limit, end),) if len(rows) > limit else ())
