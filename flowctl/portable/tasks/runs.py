"""What an `App` learns when it finds runs, and when it deletes their records."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from flowctl.portable.tasks.handles import Handle


@dataclass(frozen=True)
class Run:
    """A run that `App.list_runs` has found."""

    id: str
    task: str
    """The name of its first task, or of its pattern if a program has sent a composition."""
    status: str
    """As in `flowctl ls runs`, such as `running`, `delayed`, `failed` or `done`."""
    tags: tuple[str, ...]
    """The first 50, such as `order=4711`."""
    began_at: datetime | None
    handle: Handle[Any]
    """That of its first call."""
    due: str | None = None
    """The period, such as `2026-12-29`, or the due time of a scheduled run as ISO 8601 text."""


@dataclass(frozen=True)
class DeletedCalls:
    """The outcome of a deletion by tags."""

    count: int = 0
    """The number of deleted records."""
    open_runs: tuple[str, ...] = ()
    """The runs of which nothing was deleted, because they have not ended or await a repair."""
    shared_runs: tuple[str, ...] = ()
    """The runs that keep the calls without the tags; the values of these may contain the data."""
