"""Run-time schedules: those that a program creates for a task, each under a key."""

from __future__ import annotations

import builtins
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, ParamSpec

from flowctl.portable.tasks import sending

if TYPE_CHECKING:
    from flowctl.portable.tasks.pending_approvals import Tags

P = ParamSpec("P")


@dataclass(frozen=True)
class ScheduleSummary:
    """A run-time schedule. It has one of `cron`, `every` and `at`."""

    task: str
    key: str
    arguments: Mapping[str, Any] | None
    """By name, with the types of the parameters, or as JSON values if they no longer fit these.
    None if the account may not read payloads.
    """
    tags: tuple[str, ...]
    """Such as `tenant=acme`."""
    cron: str | None
    every: float | None
    """Seconds."""
    at: datetime | None
    timezone: str
    catchup: str
    overlap: str
    paused: bool
    next_at: datetime | None
    """The next due time, in the schedule's time zone; None if it is paused, stranded or over.

    It is also None if this machine does not know the time zone.
    """


class UnsavedSchedule(Generic[P]):
    """The key and the options of a schedule; `save` adds the arguments of its calls."""

    def __init__(self, task: Any, key: str, options: dict[str, Any]) -> None:
        self.task = task
        self.key = key
        self.options = options

    def save(self, /, *args: P.args, **kwargs: P.kwargs) -> ScheduleSummary:
        """Create the schedule, or replace the one that has its key.

        Raises:
            InvalidInput: the key, an option or an argument is invalid; nothing has changed.
        """
        return self._client().save(self, args, kwargs)  # type: ignore[no-any-return]

    async def asave(self, /, *args: P.args, **kwargs: P.kwargs) -> ScheduleSummary:
        """Do the same as `save`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.save(*args, **kwargs))

    def _client(self) -> Any:
        return sending.dispatcher().schedule_client(self.task.app, self.task)


class Schedules:
    """The run-time schedules of a task, or of all tasks of an app.

    A method selects the schedules that have the `key` and all the `tags`. `pause`, `resume` and
    `delete` need one of the two, and return the number of selected schedules. An invalid key or tag
    raises `InvalidInput`.
    """

    def __init__(self, app: Any, task: Any = None) -> None:
        self._app = app
        self._task = task

    def list(
        self, key: str | None = None, *, tags: Tags | None = None
    ) -> builtins.list[ScheduleSummary]:
        """Return the schedules, sorted by task and key."""
        return self._client().find(key, tags)  # type: ignore[no-any-return]

    def pause(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Pause schedules, and cancel their calls that still wait in a queue."""
        return self._client().pause(key, tags)  # type: ignore[no-any-return]

    def resume(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Resume schedules; the due times during the pause do not run."""
        return self._client().resume(key, tags)  # type: ignore[no-any-return]

    def delete(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Delete schedules, and cancel their calls that still wait in a queue."""
        return self._client().delete(key, tags)  # type: ignore[no-any-return]

    async def alist(
        self, key: str | None = None, *, tags: Tags | None = None
    ) -> builtins.list[ScheduleSummary]:
        """Return the same as `list`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.list(key, tags=tags))

    async def apause(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Do the same as `pause`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.pause(key, tags=tags))

    async def aresume(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Do the same as `resume`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.resume(key, tags=tags))

    async def adelete(self, key: str | None = None, *, tags: Tags | None = None) -> int:
        """Do the same as `delete`, without blocking the event loop."""
        return await sending.in_thread(lambda: self.delete(key, tags=tags))

    def _client(self) -> Any:
        return sending.dispatcher().schedule_client(self._app, self._task)
