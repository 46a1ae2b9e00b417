"""What a sender learns about a whole run: `Handle.run_summary` returns it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Protocol


class Named(Protocol):
    """A task or an approval."""

    socket: str


@dataclass(frozen=True)
class Parts:
    """The items of `map`, and the branches of `parallel`, that begin with one task."""

    done: int = 0
    """Those that have ended with all their steps, including the `failed` ones."""
    total: int = 0
    """Those that have been started so far."""
    failed: int = 0
    """Those whose failure was kept or omitted."""

    def __str__(self) -> str:
        failed = f" ({self.failed} failed)" if self.failed else ""
        return f"{self.done} of {self.total}{failed}"


@dataclass(frozen=True)
class RunSummary:
    """The status and the progress of a run at one moment."""

    id: str
    status: str
    """As in `flowctl ls runs`, such as `running`, `approval`, `failed` or `done`."""
    has_ended: bool = False
    """Whether nothing is left to do; a retry can reopen the run."""
    reason: str = ""
    """What it waits for, as a sentence; empty if it has ended."""
    waiting: dict[str, int] = field(default_factory=dict)
    """The numbers of the calls that run or wait, by their status, such as `approval`."""
    finished: int = 0
    failed: int = 0
    """The calls whose failure is not caught, and that have no retry."""
    caught: int = 0
    """The steps that have failed or were dropped where a composition catches that."""
    cancelled: int = 0
    omitted: int = 0
    """The calls without whose value a gather or join has continued."""
    parts: dict[str, Parts] = field(default_factory=dict)
    """By the socket of their first task, such as `tasks.document`."""

    def parts_of(self, task: Named) -> Parts:
        """Return the parts that begin with a task; 0 of 0 until the first has started."""
        return self.parts.get(task.socket, Parts())
