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


class Schedule(Struct, frozen=True, kw_only=True):
    """Times at which a socket is called. Exactly one of cron, every and at is set."""

    cron: Annotated[
        str,
        RecipeKey("Cron expression: five or six fields, or a name such as @daily.", "some_text"),
    ] = ""
    every: Annotated[float, RecipeKey("Call the socket at this interval.", "span")] = 0.0
    at: Annotated[str, RecipeKey("Call the socket once, at this time.", "moment")] = ""
    """ISO time with an offset."""
    payload: Annotated[str, RecipeKey("Input of scheduled calls.", "json")] = "null"
    timezone: Annotated[str, RecipeKey("Time zone of the cron expression.", "some_text")] = "UTC"
    catchup: Annotated[
        Catchup,
        RecipeKey("Missed runs to catch up on: none (skip), the latest (once) or all."),
    ] = Catchup.ONCE
    overlap: Annotated[
        Overlap,
        RecipeKey("While a run lasts, further ones start (allow), are skipped, or one waits."),
    ] = Overlap.ALLOW
    paused: Annotated[bool, RecipeKey("Pause the schedule.")] = False
    """Runs that are missed during a pause are not caught up on."""

    def has_times_of(self, other: Schedule | None) -> bool:
        """Return whether both have the same times; payload and overlap may differ."""
        if other is None:
            return False
        return structs.replace(self, payload=other.payload, overlap=other.overlap) == other


def schedule_text(schedule: Schedule | None) -> str:
    """Return a schedule in one line; empty without a schedule."""
    if schedule is None:
        return ""
    if schedule.cron:
        return f"cron {schedule.cron} {schedule.timezone}"
    return f"every {duration(schedule.every)}" if schedule.every else f"at {schedule.at}"
