"""Schedules of sockets."""

from enum import StrEnum
from typing import Annotated

from msgspec import Struct, structs

from flowctl.base.text.formatting import duration
from flowctl.model.declarations import RecipeKey


class Catchup(StrEnum):
    """Which missed runs of a schedule are caught up on."""

    SKIP = "skip"  # none
    ONCE = "once"  # the latest
    ALL = "all"


class Overlap(StrEnum):
    """What happens at a due time while the previous run has not ended."""

    ALLOW = "allow"  # it runs, too
    SKIP = "skip"
    QUEUE_ONE = "queue-one"  # the latest runs afterwards


class PeriodSize(StrEnum):
    """The length of the periods of a task."""

    HOUR = "hour"
    DAY = "day"
    WEEK = "week"
    MONTH = "month"


class Schedule(Struct, frozen=True, kw_only=True):
    """Times at which a socket is called: one of cron, every and at, or the ends of its periods."""

    cron: Annotated[
        str,
        RecipeKey("Cron expression: five or six fields, or a name such as @daily.", "some_text"),
    ] = ""
    every: Annotated[float, RecipeKey("Call the socket at this interval.", "span")] = 0.0
    at: Annotated[str, RecipeKey("Call the socket once, at this time.", "moment")] = ""
    """ISO time with an offset."""
    period: Annotated[
        PeriodSize | None,
        RecipeKey(
            "Pass the last complete hour, day, week or month as the first argument, and run each "
            "once. Without cron, it is due when it ends."
        ),
    ] = None
    after: Annotated[
        tuple[str, ...],
        RecipeKey("Tasks whose periods must be good before a period starts.", "tasks"),
    ] = ()
    ready_by: Annotated[
        str, RecipeKey("Raise an alert if a period is not good by this time.", "some_text")
    ] = ""
    payload: Annotated[str, RecipeKey("Input of scheduled calls.", "json")] = "null"
    timezone: Annotated[str, RecipeKey("Time zone of cron and period.", "some_text")] = "UTC"
    catchup: Annotated[
        Catchup,
        RecipeKey(
            "Missed runs to catch up on: none (skip), the latest (once) or all.",
            default="once; all with period",
        ),
    ] = Catchup.ONCE
    overlap: Annotated[
        Overlap,
        RecipeKey("While a run lasts, further ones start (allow), are skipped, or one waits."),
    ] = Overlap.ALLOW
    paused: Annotated[bool, RecipeKey("Pause the schedule.")] = False
    """Runs that are missed during a pause are not caught up on."""

    def has_times_of(self, other: Schedule | None) -> bool:
        """Return whether both have the same times; what happens at these may differ."""
        if other is None:
            return False
        others = {name: getattr(other, name) for name in _NOT_TIMES}
        return structs.replace(self, **others) == other


_NOT_TIMES = ("payload", "overlap", "after", "ready_by")


def default_catchup(period: PeriodSize | None) -> Catchup:
    """Return the `catchup` of a schedule that states none."""
    return Catchup.ALL if period else Catchup.ONCE


def schedule_text(schedule: Schedule | None) -> str:
    """Return a schedule in one line; empty without a schedule."""
    if schedule is None:
        return ""
    if schedule.period:
        cron = f", cron {schedule.cron}" if schedule.cron else ""
        return f"each {schedule.period}{cron} {schedule.timezone}"
    if schedule.cron:
        return f"cron {schedule.cron} {schedule.timezone}"
    return f"every {duration(schedule.every)}" if schedule.every else f"at {schedule.at}"
