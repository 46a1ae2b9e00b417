"""The page of one queued message: its properties and its formatted body."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from flowctl.model.calls.messages import Failure, Message
from flowctl.render.basics.lines import EMPTY, Line, line
from flowctl.render.basics.message_bodies import pretty
from flowctl.render.basics.tones import Tone
from flowctl.render.calls.failures import traceback_lines
from flowctl.text.formatting import age, clock_time, printable, size


def message_lines(
    message: Message, queue: str, now: datetime, failure: Failure | None = None
) -> list[Line]:
    """Return the page as lines; that of a dead letter begins with the traceback of its `failure`."""
    trace = traceback_lines(failure) if failure else []
    return [*trace, *([EMPTY] if trace else []), *_lines(message, queue, now)]


def _lines(message: Message, queue: str, now: datetime) -> Iterator[Line]:
    sent = f"{clock_time(message.sent_at)}, {age(message.sent_at, now)} ago"
    pairs = (
        ("queue", queue),
        ("id", message.id),
        ("run", message.run_id),
        ("sent", sent if message.sent_at else ""),
        ("plug", message.plug),
        ("parent", message.parent),
        ("argument", message.argument),
        ("attempt", str(message.attempt) if message.attempt > 1 else ""),
        ("hops", str(message.hops) if message.hops else ""),
        ("replays", message.replays),
        ("origin", message.origin),
        *((key, value) for key, value in sorted(message.extra.items())),
    )
    if message.reason:
        yield line(("reason    ", Tone.DIM), (printable(message.reason), Tone.BAD))
    for name, value in pairs:
        if value:
            yield line((f"{name:<9} ", Tone.DIM), printable(value))
    yield EMPTY
    head = f"Body, {size(len(message.body))} of {message.content_type}"
    yield line((head, Tone.HEAD))
    shown = pretty(message)
    yield from (line("  ", row) for row in shown.splitlines() or ["(empty)"])
