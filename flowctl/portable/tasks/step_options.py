"""The delay, the priority and the deadline of a part of a composition.

A canvas has delays and priorities only at its steps, so those of a part are passed down to them.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from flowctl.portable.tasks.durations import LONGEST_DELAY, to_seconds
from flowctl.portable.tasks.sending import to_priority
from flowctl.portable.tasks.steps import (
    Branches,
    Deadline,
    Guard,
    Part,
    Series,
    Step,
    Time,
    with_deadline,
)


class StepOptions(NamedTuple):
    """Checked options; see `read_options`."""

    delay: Time = 0.0
    priority: str = ""
    deadline: Time | None = None

    def apply(self, part: Part) -> Part:
        """Return a part with these options; raises ValueError if they contradict its own."""
        if self.priority:
            part = _with_priority(part, self.priority)
        if self.deadline is not None:
            part = with_deadline(part, self.deadline)
        return _delayed(part, self.delay) if self.delay else part


def read_options(delay: Any = None, priority: Any = None, deadline: Any = None) -> StepOptions:
    """Return options as a user gives them; raises ValueError."""
    options = StepOptions(
        delay=0.0 if delay is None else to_time(delay, "delay"),
        priority=to_priority("" if priority is None else priority),
        deadline=None if deadline is None else to_time(deadline, "deadline"),
    )
    if options.deadline == 0:
        raise ValueError("the deadline must be more than 0 s; for no deadline, give None")
    return options


def to_time(value: Any, name: str) -> Time:
    """Return a duration as seconds, or a time in UTC; raises ValueError, which calls it `name`."""
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(
            f"the {name} {value} has no time zone; give one, as in datetime.now(timezone.utc)"
        )
    seconds = _checked(to_seconds(value, name), name)
    if not isinstance(value, datetime):
        return seconds
    return max(value, _EPOCH).astimezone(UTC)


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def _checked(seconds: float, name: str) -> float:
    if not 0 <= seconds <= LONGEST_DELAY:
        raise ValueError(f"the {name} must be between 0 s and 100 years, got {seconds:g} s")
    return seconds


def _with_priority(part: Part, priority: str) -> Part:
    if isinstance(part, Step):
        return part._replace(priority=part.priority or priority)
    return part._replace(parts=tuple([_with_priority(inner, priority) for inner in part.parts]))


def _delayed(part: Part, delay: Time) -> Part:
    """Return a part whose first steps, and the deadlines around them, begin later."""
    if isinstance(part, Step):
        return part._replace(delay=_sum_of_delays(delay, part.delay))
    if isinstance(part, Branches):
        return part._replace(parts=tuple([_delayed(inner, delay) for inner in part.parts]))
    if isinstance(part, Deadline):
        at = part.at if isinstance(part.at, datetime) else _after(delay, part.at, "deadline")
        return part._replace(parts=(_delayed(part.parts[0], delay),), at=at)
    return part._replace(parts=_with_first_delayed(part, delay))


def _with_first_delayed(part: Series | Guard, delay: Time) -> tuple[Part, ...]:
    """Return the inner parts; those without a step, such as an empty `map`, end at once."""
    parts = list(part.parts)
    for index, inner in enumerate(parts):
        parts[index] = _delayed(inner, delay)
        if _starts_a_step(inner):
            break
    return tuple(parts)


def _starts_a_step(part: Part) -> bool:
    if isinstance(part, Step):
        return True
    is_catch = isinstance(part, Guard) and not part.always
    return any(map(_starts_a_step, part.parts[:1] if is_catch else part.parts))


def _sum_of_delays(outer: Time, inner: Time) -> Time:
    if not isinstance(inner, datetime):
        return _after(outer, inner, "delay")
    if isinstance(outer, datetime):
        return max(outer, inner)
    raise ValueError(
        "a first step is delayed until a time, so the delay around it must be a datetime, too"
    )


def _after(start: Time, seconds: float, name: str) -> Time:
    if isinstance(start, datetime):
        return to_time(start + timedelta(seconds=seconds), name)
    return _checked(start + seconds, name)
