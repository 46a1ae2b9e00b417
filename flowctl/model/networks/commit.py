"""A commit of a git source, and that of the working tree of a recipe."""

from datetime import datetime

from msgspec import Struct


class Commit(Struct, frozen=True, kw_only=True):
    """A commit, with the tags and branches that name it."""

    id: str
    at: datetime
    author: str
    subject: str
    tags: tuple[str, ...] = ()
    branches: tuple[str, ...] = ()


SHORT_ID = 12
"""Digits by which a commit is shown, and named among the ancestors of another one."""


class Checkout(Struct, frozen=True, kw_only=True):
    """The commit of the working tree from which a recipe was read."""

    commit: str
    at: datetime | None = None
    """The time of the commit; None if it is unknown."""
    is_dirty: bool | None = None
    """Whether the files differed from the commit; None if that is unknown."""
    ancestors: tuple[str, ...] = ()
    """The short IDs of the nearest ones; a shallow clone knows at least the parents."""

    @property
    def short_id(self) -> str:
        """The first digits of the commit."""
        return self.commit[:SHORT_ID]

    def is_older_than(self, other: Checkout) -> bool:
        """Return whether this is the earlier commit: by ancestry if it is known, else by time."""
        if self.commit == other.commit or other.short_id in self.ancestors:
            return False
        is_earlier = bool(self.at and other.at and self.at < other.at)
        return self.short_id in other.ancestors or is_earlier

    def diverges_from(self, other: Checkout) -> bool:
        """Return whether the commits are known to be on different branches of one history."""
        are_in_line = self.short_id in other.ancestors or other.short_id in self.ancestors
        return not are_in_line and not set(self.ancestors).isdisjoint(other.ancestors)
