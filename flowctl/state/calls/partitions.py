"""Decides which held call of a socket with a limit, `fair` or `debounce` runs next."""

from __future__ import annotations

from flowctl.state.db.database import Repository


class Partitions(Repository):
    """The places and turns of held calls."""
