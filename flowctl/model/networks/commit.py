"""A commit of a git source."""

from __future__ import annotations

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
