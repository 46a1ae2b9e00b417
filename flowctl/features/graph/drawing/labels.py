"""Labels of lines, with a width that does not depend on the numbers.

A picture reserves cells (a `Slot`) for each label. They show the numbers of the plug, or its title
in a picture without numbers. A label has several texts, of which the first that fits is shown.
"""

from collections.abc import Sequence
from enum import StrEnum

from flowctl.base.text.braille import PLAIN_LINE
from flowctl.base.text.formatting import duration
from flowctl.base.text.short_numbers import amount, rate
from flowctl.features.monitoring.rules.build import DELAY, Graph
from flowctl.features.monitoring.rules.live import PlugLive
from flowctl.model.summaries import Trend


class Level(StrEnum):
    """The amount of detail on lines."""

    FULL = "full"  # both rates, waiting messages, time until empty or full
    SHORT = "short"  # rate, waiting messages
    RATE = "rate"  # the rate, and waiting messages where there is room
    NONE = "none"


_ON_LINE = {Level.FULL: 19, Level.SHORT: 9, Level.RATE: 6, Level.NONE: 0}
"""Columns of labels with numbers on horizontal lines, which have more room above them."""
_BESIDE_LINE = {Level.FULL: 38, Level.SHORT: 20, Level.RATE: 6, Level.NONE: 0}
_WITHOUT_NUMBERS = {Level.FULL: 28, Level.SHORT: 12, Level.RATE: 0, Level.NONE: 0}
_ARROWS = {Trend.GROWING: " ▲", Trend.SHRINKING: " ▼", Trend.STEADY: ""}
_PLAIN = str.maketrans("▲▼→…●○◌◇◆■‖✗↻·◷", "^v>~*ooo##=x@.+")


def label_width(
    graph: Graph, level: Level, *, has_numbers: bool, is_horizontal: bool = True
) -> int:
    """Return the width of all edge labels in cells."""
    if graph.of_tasks and not graph.edges:
        return 0
    if has_numbers:
        return (_ON_LINE if is_horizontal else _BESIDE_LINE)[level]
    return min(_WITHOUT_NUMBERS[level], max((len(edge.title) for edge in graph.edges), default=0))


def plug_texts(numbers: PlugLive | None, level: Level, widths: Sequence[int]) -> list[str]:
    """Return a text for each slot of a plug: on its line, above and below it.

    An idle plug has only empty texts.
    """
    if numbers is None:
        return [""] * len(widths)

    leaving = f"{rate(numbers.out_rate)}/s" if numbers.out_rate else ""
    if not numbers.has_backlog:
        texts = _delay_texts(numbers, leaving, widths) if numbers.delay else [(leaving,), (), ()]
        return [first_fit(width, *wordings) for width, wordings in zip(widths, texts, strict=False)]

    depth = amount(numbers.waiting)
    is_full = level is Level.FULL
    waiting = f"{depth} waiting{_ARROWS[numbers.trend]}", f"{depth} waiting"
    forecast = _forecast(numbers) if is_full else ""

    if len(widths) == 1:
        parts = [leaving, waiting[0], forecast]
        together = (", ".join(filter(None, included)) for included in (parts, parts[:2]))
        return [first_fit(widths[0], *together, *waiting, f"{depth} wait", leaving)]

    differs = is_full and numbers.trend is not Trend.STEADY and numbers.in_rate is not None
    both = f"in {rate(numbers.in_rate)}, out {rate(numbers.out_rate)}/s" if differs else leaving
    choices = (both, leaving), (*waiting, f"◇ {depth}"), (forecast,)
    return [first_fit(width, *texts) for width, texts in zip(widths, choices, strict=False)]


def _delay_texts(numbers: PlugLive, leaving: str, widths: Sequence[int]) -> list[tuple[str, ...]]:
    """Return the wordings for each slot of a plug with a delay."""
    delay = (
        f"{DELAY} {numbers.delay}",
        f"{DELAY} until" if "until" in numbers.delay else DELAY,
        DELAY,
    )
    count = amount(numbers.delayed)
    delayed = (f"{count} delayed", f"◇ {count}") if numbers.delayed else ()
    if len(widths) > 1:
        return [delay, delayed, (leaving,)]
    return [(f"{delay[0]}, {delayed[0]}", delayed[1], DELAY) if delayed else delay]


def _forecast(numbers: PlugLive) -> str:
    full = numbers.fills_in
    empty = numbers.drains_in
    if full is not None:
        return f"full in {span(full)}"
    return f"empty in {span(empty)}" if empty else ""


def first_fit(width: int, *texts: str) -> str:
    """Return the first text that is not wider than `width`, or an empty one."""
    return next((text for text in texts if len(text) <= width), "")


def plain(text: str) -> str:
    """Return a text in ASCII; unknown characters become question marks."""
    return text.translate(_PLAIN).translate(PLAIN_LINE).encode("ascii", "replace").decode()


def cut(text: str, width: int) -> str:
    """Return a text truncated to a width, with an ellipsis."""
    if len(text) <= width:
        return text
    return text[: width - 1] + "…" if width > 0 else ""


def span(seconds: float) -> str:
    """Return a duration in at most six characters.

    >>> span(4.2), span(250), span(7300), span(90_000), span(9e9)
    ('4s', '4m10s', '2h1m', '1d1h', '>1y')
    """
    whole = round(seconds)
    if whole >= 31_536_000:
        return ">1y"
    return duration(float(whole)) if whole else "0s"
