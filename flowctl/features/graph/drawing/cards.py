"""What a card shows of its processor. The texts adapt to the card's size, never the reverse.

Each processor or socket is drawn as a box, its card. `numbers` are the measurements on the card
(`monitoring/rules/live.py`); their `sides` are the old and the new version during a rollout.
"""

from collections.abc import Iterator
from datetime import datetime
from enum import StrEnum
from itertools import dropwhile
from operator import not_
from typing import NamedTuple
from unicodedata import category, east_asian_width

from flowctl.base.text.braille import line_masks
from flowctl.base.text.formatting import duration
from flowctl.base.text.short_numbers import amount, rate
from flowctl.features.graph.drawing.labels import cut, first_fit, span
from flowctl.features.monitoring.rules.bottleneck import BUSY
from flowctl.features.monitoring.rules.live import SILENT, STALLED, ProcessorLive
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.calls.waits import JOIN, Wait
from flowctl.model.cluster.evidence import Side, Sides
from flowctl.model.cluster.rollouts import RolloutState

_HEADROOM = 1.15
"""The top of a chart in relation to its greatest value.

It keeps steady traffic from touching the line above.
"""
_CALLS_IN_WORDS = 19
"""Columns from which a rate has its noun."""
_CHART_IN_LINE = 16
"""Columns from which a chart fits beside the numbers."""
_NUMBERS = 13
"""Columns for a rate and a duration beside a chart."""


class Role(StrEnum):
    """The meaning of a text; the values are those of the tones of the cockpit."""

    PLAIN = "plain"
    DIM = "dim"
    GOOD = "good"
    WARN = "warn"
    BAD = "bad"
    RATE = "out"
    TIME = "time"
    WAITING = "waiting"
    LOAD = "in"
    SCALE = "frame"


Row = tuple[tuple[str, Role], ...]
"""The pieces of a line."""


class Fact(NamedTuple):
    """A statement about a processor."""

    sign: str
    wordings: tuple[str, ...]
    """The longest first."""
    role: Role

    def row(self, width: int) -> Row:
        """Return the longest wording that fits, or else only the sign."""
        signed = (f"{self.sign} {wording}" for wording in self.wordings)
        return ((first_fit(width, *signed, self.sign), self.role),)


_STATES = {
    "ready": Fact("○", ("no workers", "idle"), Role.DIM),
    "pending": Fact("○", ("pending: no slot", "pending"), Role.WARN),
    "starting": Fact("○", ("starting",), Role.WARN),
    "paused": Fact("‖", ("paused",), Role.WARN),
    "stopping": Fact("■", ("stopping",), Role.WARN),
    "stopped": Fact("■", ("stopped",), Role.DIM),
    SILENT: Fact("✗", ("agent is silent", "no agent", "silent"), Role.BAD),
    STALLED: Fact("✗", ("stalled",), Role.BAD),
    "error": Fact("✗", ("cannot start", "error"), Role.BAD),
}


def state(numbers: ProcessorLive) -> Fact:
    """Return what a task does; of a processor, whether it runs and with which concurrency."""
    if not (numbers.is_task and _can_run(numbers)):
        return _processor_state(numbers)
    if numbers.has_long_call:
        return Fact("●", ("running", "runs"), Role.GOOD)
    if numbers.rate or numbers.utilisation:
        return Fact("●", ("active",), Role.GOOD)
    if numbers.has_failing_attempts:
        return Fact("○", (without_rate(numbers), "no end"), Role.DIM)
    return Fact("○", ("ready" if numbers.rate is None else "idle",), Role.DIM)


def _can_run(numbers: ProcessorLive) -> bool:
    """Return whether the processor can run calls; only such states have these two signs."""
    return _processor_state(numbers).sign in "●▲"


def _processor_state(numbers: ProcessorLive) -> Fact:
    running = numbers.running
    desired = numbers.desired
    if numbers.hold_labels and numbers.status != "error":
        return Fact("‖", numbers.hold_labels, Role.WARN)
    if numbers.status in _STATES:
        return _STATES[numbers.status]
    if running is None:
        return Fact("○", ("not recorded", "unknown"), Role.DIM)
    if running and (numbers.utilisation or 0.0) >= BUSY:
        return Fact("▲", (f"{running} of {running} busy", "all busy", "busy"), Role.WARN)
    if running < desired:
        part = f"{running} of {desired}"
        return Fact("●", (f"{part} running", part), Role.WARN)
    return Fact("●", (f"{running} running", "running", "ok"), Role.GOOD)


def without_rate(numbers: ProcessorLive) -> str:
    """Return what a processor does if no call has ended recently."""
    if numbers.status == STALLED or numbers.has_failing_attempts:
        return "no call ends"
    return "working" if numbers.utilisation else "idle"


def troubles(numbers: ProcessorLive) -> Iterator[Fact]:
    """Yield what fails or holds work at a processor, the most urgent first."""
    letters = "dead letter" if numbers.dead_letters == 1 else "dead letters"
    yield from _count("✗", numbers.dead_letters, Role.BAD, letters, "dead")
    if not numbers.dead_letters:
        yield from _count("✗", numbers.failures, Role.BAD, "just failed", "failed")
    if numbers.is_failing and not (numbers.dead_letters or numbers.failures):
        wordings = ("attempts fail", "failing") if numbers.has_failing_attempts else ("failing",)
        yield Fact("✗", wordings, Role.BAD)

    yield from _count("‖", numbers.paused_sockets, Role.WARN, "paused")
    if numbers.sides:
        yield _canary(numbers.sides)

    if numbers.limiting and _can_run(numbers) and not numbers.is_rate_limited:
        is_limited = any(wait.reason == HoldReason.LIMIT for wait in numbers.waits)
        yield Fact("▲", ("bottleneck", "limited" if is_limited else "slow"), Role.WARN)
    if numbers.is_rate_limited:
        limit = f"limit {rate(numbers.rate_limit)}/s"
        yield Fact("▲", (f"rate {limit}", limit, "limit"), Role.WARN)

    collecting = ("gathering", "open") if numbers.gathers else ("incomplete", "joins")
    yield from _count("◌", numbers.incomplete, Role.WAITING, *collecting)
    yield from _count("↻", numbers.retrying, Role.WARN, "retrying", "retry")
    for wait in numbers.waits:
        yield _wait(wait, numbers.measured_at)

    yield from _count("◇", numbers.waiting, Role.WAITING, "waiting", "wait")
    yield from _count("◇", numbers.delayed, Role.PLAIN, "delayed", "later")
    if numbers.lock:
        yield Fact("◆", ("locked",), Role.PLAIN)


def _canary(sides: Sides) -> Fact:
    if sides.status == RolloutState.UNDECIDED:
        return Fact("▲", ("canary undecided", "undecided"), Role.WARN)
    share = f"{sides.new.share:g}%"
    return Fact("◇", (f"canary at {share}", f"canary {share}", "canary"), Role.WAITING)


def _rollout_rows(numbers: ProcessorLive, sides: Sides, width: int, height: int) -> list[Row]:
    """Return the lines of both versions, and above them as much else as fits."""
    state_fact = state(numbers)
    facts = [_canary(sides) if _can_run(numbers) else state_fact]
    failures = [fact for fact in troubles(numbers) if fact.role is Role.BAD]
    if height > 4:
        facts += failures[:1]
    first, *failed = (fact.row(width) for fact in facts)
    activity = _activity(numbers, width, max(0, height - 2 - len(facts)))
    return [first, *activity, *failed, *_side_rows(sides, width)][-height:]


def _side_rows(sides: Sides, width: int) -> list[Row]:
    """Return a line per version: its share, failures and median duration, as far as they fit."""
    old = sides.old
    new = sides.new
    both = old, new
    is_worse = new.failed * old.calls > old.failed * new.calls

    name = [f"@{side.version}" for side in both], (Role.PLAIN, Role.WAITING)
    title = [f"old @{old.version}", f"new @{new.version}"], name[1]
    share = [f"{side.share:g}%" for side in both], (Role.DIM, Role.DIM)
    failed = [*map(_failures, both)], (Role.DIM, Role.BAD if is_worse else Role.DIM)
    took = [_mean(side.median) for side in both], (Role.TIME, Role.TIME)

    for columns in (title, share, failed, took), (name, failed, took), (name, failed):
        first, *others = (max(map(len, texts)) for texts, _ in columns)
        if gap := max(0, width - first - sum(others)) // len(others):
            widths = [first, *(cells + gap for cells in others)]
            return [
                tuple(
                    (texts[row].rjust(cells), roles[row])
                    for (texts, roles), cells in zip(columns, widths, strict=True)
                )
                for row in (0, 1)
            ]

    return [((cut(text, width), role),) for text, role in zip(*name, strict=True)]


def _failures(side: Side) -> str:
    if not side.calls:
        return "-"
    percent = 100 * side.failed / side.calls
    decimals = 1 if 0 < percent < 9.95 else 0
    return f"✗{percent:.{decimals}f}%"


def _wait(wait: Wait, now: datetime | None) -> Fact:
    """Return how many calls wait, for what, and since when."""
    nouns = [f"held by {wait.reason}", f"held: {wait.reason}", "held"]
    if wait.reason == JOIN:
        nouns = [f"await {wait.awaited}", "in joins", "joins"]
    elif wait.reason == HoldReason.APPROVAL:
        nouns = ["await a person", "to decide"]
    elif wait.reason == HoldReason.EVENT:
        nouns = ["await an event", "await event", "wait"]
    elif wait.reason == HoldReason.KEPT:
        nouns = ["kept for a step", "kept"]
    if now and wait.oldest_at:
        oldest = span(max(0.0, (now - wait.oldest_at).total_seconds()))
        nouns[:0] = [f"{noun}, {oldest}" for noun in nouns[:2]]
    return next(_count("◌", wait.count, Role.WAITING, *nouns))


def _partitions(numbers: ProcessorLive, width: int) -> list[Row]:
    """Return lines for the partitions with most waiting calls."""
    wait = next((wait for wait in numbers.waits if wait.reason != JOIN), None)
    if not wait or width < _NUMBERS:
        return []
    rows: list[Row] = []
    for group in wait.groups:
        figure = amount(group.count)
        name = cut(f"  {_in_single_cells(group.label)}", width - len(figure) - 1)
        rows.append(((name.ljust(width - len(figure)), Role.DIM), (figure, Role.WAITING)))
    return rows


def _in_single_cells(text: str) -> str:
    """Replace the characters that would shift the rest of a picture."""
    return "".join(
        "?" if east_asian_width(char) in "WF" or category(char)[0] == "M" else char for char in text
    )


def _count(sign: str, number: int, role: Role, *nouns: str) -> Iterator[Fact]:
    if number:
        shown = amount(number)
        yield Fact(sign, (*(f"{shown} {noun}" for noun in nouns), shown), role)


def headline(numbers: ProcessorLive, trigger: str = "") -> Fact:
    """Return the most important fact: a state in which no calls run, a trouble, or else the state.

    The state of a task is its rate, or while it is idle, the `trigger` that calls it.
    """
    state_fact = state(numbers)
    worst = next(troubles(numbers), None)
    if not _can_run(numbers):
        return state_fact
    if worst and worst.role is not Role.PLAIN:
        return worst
    if numbers.is_task and numbers.rate:
        return _pace(numbers)
    if trigger and state_fact.role is Role.DIM:
        shorter = trigger.removeprefix("cron "), trigger.partition(" ")[0]
        return state_fact._replace(wordings=(trigger, *shorter, *state_fact.wordings))
    return state_fact


def _pace(numbers: ProcessorLive) -> Fact:
    """Return the state of a task, as its rate and its mean duration if it has calls."""
    if not numbers.rate:
        return state(numbers)
    pace = f"{rate(numbers.rate)}/s"
    return state(numbers)._replace(wordings=(f"{pace} {_mean(numbers.seconds)}", pace))


def card_rows(numbers: ProcessorLive, width: int, height: int) -> list[Row]:
    """Return two or more lines: the state, the recent calls, and the troubles or else the load."""
    if numbers.sides and (height > 2 or _can_run(numbers)):
        return _rollout_rows(numbers, numbers.sides, width, height)

    facts = list(troubles(numbers))
    if numbers.is_task and height <= 3 and _can_run(numbers):
        return _task_rows(numbers, facts, width, height)

    shown = facts[: max(1, min(height - 1, 2), height - 2)]
    last = [fact.row(width) for fact in shown]
    omitted_count_text = f" +{len(facts) - len(shown)}"
    if len(facts) > len(shown) and len(last[-1][0][0] + omitted_count_text) <= width:
        last[-1] += ((omitted_count_text, Role.DIM),)

    if not last and height > (2 if width >= _CHART_IN_LINE else 3):
        last = [_load(numbers, width)]
    if (partitions := _partitions(numbers, width)) and (room := height - 1 - len(last)) > 0:
        last += partitions[: max(1, room - bool(numbers.rate))]  # the first one replaces the chart

    activity = _activity(numbers, width, height - 1 - len(last))
    return [state(numbers).row(width), *activity, *last]


def _task_rows(numbers: ProcessorLive, facts: list[Fact], width: int, height: int) -> list[Row]:
    """Return the lines of a small card: the troubles, and above them the rate and the chart."""
    troubled = [fact.row(width) for fact in facts[:height]]
    room = height - len(troubled)
    chart = _chart(numbers, width, room - 1) if room > 1 else []
    return [_pace(numbers).row(width), *chart, *troubled] if room else troubled


def _activity(numbers: ProcessorLive, width: int, height: int) -> list[Row]:
    """Return a chart of the calls per second, with the present rate and the mean duration."""
    if not height or numbers.rate is None:
        return [()] * height
    has_figure = numbers.rate or (numbers.is_task and numbers.status != STALLED)
    pace = f"{rate(numbers.rate)}/s" if has_figure else without_rate(numbers)
    took = _mean(numbers.seconds)
    role = Role.RATE if numbers.rate else Role.DIM
    if height > 1:
        pace_text = cut(pace.replace("/s", " calls/s") if width >= _CALLS_IN_WORDS else pace, width)
        figures = (pace_text, role), (_right(took, width - len(pace_text)), Role.TIME)
        return [*_chart(numbers, width, height - 1), figures]
    if width < _CHART_IN_LINE:
        return [((cut(pace, width), role), (_right(took, width - len(pace)), Role.TIME))]
    (chart,) = _chart(numbers, width - _NUMBERS, 1)
    return [(*chart, (pace.rjust(7), role), (_right(took, 6), Role.TIME))]


def _mean(seconds: float | None) -> str:
    """Return a duration with few digits, since a mean changes all the time.

    >>> _mean(0.0262), _mean(0.0021), _mean(None)
    ('26ms', '2.1ms', '')
    """
    return "" if seconds is None else duration(round(seconds, 3) if seconds >= 0.01 else seconds)


def _right(text: str, width: int) -> str:
    """Return a text at the right of some columns, or nothing if it would touch its neighbour."""
    return text.rjust(width) if len(text) < width else ""


def _chart(numbers: ProcessorLive, width: int, height: int) -> list[Row]:
    if numbers.rate and not numbers.history:  # not sampled, which is not the same as idle
        return [((" " * width, Role.PLAIN),)] * height
    values = [*dropwhile(not_, numbers.history)]
    if not values:
        return [*[((" " * width, Role.PLAIN),)] * (height - 1), (("⣀" * width, Role.SCALE),)]
    # The line is drawn in braille characters, which have two by four dots.
    scale = (4 * height - 1) / (_HEADROOM * max(values))
    masks = line_masks(round(scale * value) for value in _spread(values, 2 * width))
    rows = []
    for row in reversed(range(height)):
        cells = (masks.get((row, column), 0) for column in range(width))
        rows.append("".join(chr(0x2800 + cell) if cell else " " for cell in cells))
    return [((row, Role.RATE),) for row in rows]


def _spread(values: list[float], number: int) -> list[float]:
    """Return the last `number` values; fewer ones are repeated, so that a chart spans its data."""
    values = values[-number:]
    return [values[column * len(values) // number] for column in range(number)]


def _load(numbers: ProcessorLive, width: int) -> Row:
    """Return a gauge of the busy part of the concurrency."""
    if numbers.utilisation is None:
        return ()
    percentage = f"{100 * numbers.utilisation:.0f}% {'time' if numbers.is_task else 'busy'}"
    cells = width - len(" 100% busy")
    if cells < 3:
        return ((first_fit(width, percentage), Role.DIM),)
    full = round(cells * numbers.utilisation)
    gauge = ("■" * full, Role.LOAD), ("·" * (cells - full), Role.SCALE)
    return (*gauge, (percentage.rjust(width - cells), Role.DIM))
