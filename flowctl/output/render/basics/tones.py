"""The tone of a value: good, in progress, bad. The themes of the cockpit map tones to colours.

A tone never carries information on its own: the text in the cell is sufficient.

Tones also decide which rows the cockpit shows as faults: those with a value whose tone is `BAD` or
`WARN` (`is_fault`).
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Any


class Tone(StrEnum):
    """The role of a piece of text."""

    PLAIN = "plain"
    STRONG = "strong"
    DIM = "dim"
    HEAD = "head"  # titles of columns and sections
    NAME = "name"  # names of objects
    GOOD = "good"
    WARN = "warn"
    BAD = "bad"
    NOTE = "note"  # changing numbers
    CHIP = "chip"  # staged changes
    MATCH = "match"  # search matches
    ERROR_LINE = "error-line"  # error plugs in a graph, failures in a chart
    BACK_LINE = "back-line"  # plugs that lead back in a graph
    HERE = "here"  # the selected item in a graph, the current tab
    FRAME = "frame"  # frames of panels, axes of charts
    FOCUS = "focus"  # the frame of the panel that receives keys
    TITLE = "title"  # titles of the other panels; the focused one has HEAD
    KEY = "key"  # a key to press
    IN = "in"  # series of charts: what arrives
    OUT = "out"  # what is finished
    WAITING = "waiting"  # what is queued
    TIME = "time"  # durations
    VALUE = "value"  # any other series


STATUS_TONES: dict[str, Tone] = {
    **dict.fromkeys(
        ("running", "finished", "leader", "done", "ok", "promoted", "active"), Tone.GOOD
    ),
    **dict.fromkeys(
        ("pending", "starting", "building", "updating", "stopping", "draining", "retrying"),
        Tone.WARN,
    ),
    **dict.fromkeys(("paused", "suspect", "waiting", "received", "cancelled", "warn"), Tone.WARN),
    **dict.fromkeys(("approval", "join", "held", "undecided", "withdrawn", "partial"), Tone.WARN),
    **dict.fromkeys(("event", "stranded"), Tone.WARN),
    **dict.fromkeys(("overdue", "missed", "lagging", "bottleneck", "limited"), Tone.WARN),
    **dict.fromkeys(("failing", "stalled", "silent"), Tone.BAD),
    **dict.fromkeys(("error", "failed", "fail", "lost", "unreachable", "dead letter"), Tone.BAD),
    **dict.fromkeys(("stopped", "idle", "ready", "joined", "superseded", "removed"), Tone.DIM),
}
_TROUBLE = frozenset({"error", "reason", "failure"})
_LOADS = frozenset({"cpu_percent", "memory_percent", "disk_percent"})
_STATES = frozenset({"status", "action", "verdict", "postgres", "rabbitmq", "scheduler"})


def tone_of(key: str, value: object) -> Tone:
    """Return the tone of a value by its key.

    >>> str(tone_of("status", "failed")), str(tone_of("error", "no module"))
    ('bad', 'bad')
    >>> str(tone_of("slots", 2))
    'plain'
    """
    if key in _STATES:
        return STATUS_TONES.get(str(value), Tone.PLAIN)
    if key == "severity":
        return Tone.BAD if value == "critical" else Tone.WARN
    if key in _TROUBLE:
        return Tone.BAD if value else Tone.DIM
    if key == "name":
        return Tone.NAME
    if not value:
        return Tone.DIM
    return Tone.WARN if key == "partial" else Tone.PLAIN


def tone_of_load(value: float) -> Tone:
    """Return the tone of a usage percentage.

    >>> str(tone_of_load(40)), str(tone_of_load(85)), str(tone_of_load(99))
    ('note', 'warn', 'bad')
    """
    if value >= 95:
        return Tone.BAD
    return Tone.WARN if value >= 80 else Tone.NOTE


def tone_in(key: str, document: Mapping[str, Any]) -> Tone:
    """Return the tone of a value in a document, which may depend on other keys."""
    value = document.get(key)
    if key in _LOADS and isinstance(value, int | float):
        return tone_of_load(value)
    if key == "name" and is_fault("verdict", document.get("verdict")):
        return tone_of("verdict", document["verdict"])
    if key in ("ready", "waiting", "note") and value and document.get("role") == "dead":
        return Tone.BAD
    if key == "reason" and "awaited" in document:  # the kind of a wait, which is no error
        return tone_of("status", value)
    if key == "waiting" and isinstance(value, int) and value:
        return Tone.WAITING
    return tone_of(key, value)


def is_fault(key: str, value: object) -> bool:
    """Return whether a value indicates a problem."""
    return tone_of(key, value) in (Tone.BAD, Tone.WARN)
