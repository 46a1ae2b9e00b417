"""The operations on schedules.

Each action has a function that carries it out and returns the message to show. A function named
`…_arguments` returns the arguments of the command line that would do the same.
"""

from flowctl.errors import InvalidInput
from flowctl.model.networks.schedule import Overlap, Schedule
from flowctl.recipe.syntax.units import parse_duration
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Effect, change, command
from flowctl.tui.core.targets import Target
lazy from flowctl.services.calls import backfills, rebuilds, schedules


def _pause_schedule(control: Control, target: Target, _argument: str) -> str:
    return schedules.pause(control, target.address).outlook


def _resume_schedule(control: Control, target: Target, _argument: str) -> str:
    return schedules.pause(control, target.address, paused=False).outlook


def _fire_schedule(control: Control, target: Target, _argument: str) -> str:
    return f"{target.address} called: {schedules.fire(control, target.address)[:12]}"


def _delete_schedule(control: Control, target: Target, _argument: str) -> str:
    return f"schedule of {schedules.take(control, target.address)} deleted"


def _parse_times(text: str) -> Schedule:
    """Parse `every 5m`, `at 2030-01-01T00:00Z` or a cron expression."""
    head, _, rest = text.partition(" ")
    try:
        if head == "every":
            return Schedule(every=parse_duration(rest))
    except ValueError as error:
        raise InvalidInput(f'"{rest}" is {error}', remedy="write 30s, 5m or 1h30m") from error
    return Schedule(at=rest) if head == "at" else Schedule(cron=text)


def _set_times(control: Control, target: Target, argument: str) -> str:
    return schedules.put(control, target.address, _parse_times(argument)).outlook


def _times_arguments(target: Target, argument: str) -> list[str]:
    head, _, rest = argument.partition(" ")
    return [target.address, *([f"--{head}", rest] if head in ("every", "at") else [argument])]


def _set_overlap(control: Control, target: Target, argument: str) -> str:
    if argument not in tuple(Overlap):
        raise InvalidInput(f'invalid overlap "{argument}"', remedy=f"use {', '.join(Overlap)}")
    row = schedules.put(control, target.address, None, overlap=Overlap(argument))
    return f"{row.full_name}: overlap {argument}"


def _overlap_arguments(target: Target, argument: str) -> list[str]:
    return [target.address, "--overlap", argument]


def _split_range(argument: str) -> tuple[str, str]:
    """Split `FROM to TO`; the end may be omitted."""
    start, _, end = argument.partition(" to ")
    return start.strip(), end.strip()


def _run_backfill(control: Control, target: Target, argument: str) -> str:
    planned = backfills.plan(control, target.address, *_split_range(argument))
    rebuild = rebuilds.prepare(control, planned)
    rebuilds.submit(control, rebuild)
    return "; ".join([planned.sentence, *rebuild.details])


def _backfill_arguments(target: Target, argument: str) -> list[str]:
    start, end = _split_range(argument)
    return [target.address, "--from", start, *(["--to", end] if end else [])]


def _is_paused(target: Target) -> bool:
    return target.document.get("status") == "paused"


CHANGES = (
    change(
        "schedule.pause", "P", "pause the schedule", Danger.MILD,
        Effect(command("schedule pause"), _pause_schedule, "pause"),
        lambda target: not _is_paused(target),
    ),
    change(
        "schedule.resume", "P", "resume the schedule", Danger.MILD,
        Effect(command("schedule resume"), _resume_schedule, "resume"), _is_paused,
    ),
    change(
        "schedule.fire", "", "run now, without waiting for the schedule", Danger.MODERATE,
        Effect(command("schedule fire"), _fire_schedule, "fire"),
    ),
    change(
        "schedule.set", "S", "set the times of the schedule", Danger.MILD,
        Effect(
            command("schedule set", _times_arguments), _set_times, "schedule",
            argument="(*/5 * * * *, every 5m, at 2030-01-31T06:00Z)",
        ),
    ),
    change(
        "schedule.overlap", "", "set whether runs may overlap", Danger.MILD,
        Effect(
            command("schedule set", _overlap_arguments), _set_overlap, "overlap",
            argument="(allow, skip, queue-one)",
        ),
    ),
    change(
        "schedule.backfill", "", "run past due times that have not run", Danger.MODERATE,
        Effect(
            command("schedule backfill", _backfill_arguments), _run_backfill, "backfill",
            argument="(2026-11-01 to 2026-11-30, 3d)",
        ),
    ),
    change(
        "schedule.delete", "D", "delete the schedule", Danger.MODERATE,
        Effect(command("schedule rm"), _delete_schedule, "delete"),
    ),
)  # fmt: skip
