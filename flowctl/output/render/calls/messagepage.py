"""The page of one queued message: the failure of a dead letter, the body and the properties."""

from collections.abc import Iterator
from datetime import datetime

from flowctl.base.text.formatting import age, clock_time, printable, size
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.calls.values import HIDDEN
from flowctl.output.render.basics.lines import Line
from flowctl.output.render.calls.callpage import detail_lines, failure_section, section, value_lines
from flowctl.portable.formats.references import full_size


def message_lines(
    message: Message, queue: str, now: datetime, failure: Failure | None = None
) -> list[Line]:
    """Return the page as lines; that of a dead letter begins with its `failure`."""
    reason = f"{failure.type}: {failure.message}" if failure else message.reason
    title = "Input" if reason else "Body"
    if message.content_type != HIDDEN:
        title += f", {size(full_size(message.body))} of {printable(message.content_type)}"
    # `[1:]` drops the empty line above the first section.
    return [
        *(failure_section(reason, failure) if reason else ()),
        *section(title),
        *value_lines(message),
        *_details(message, queue, now, reason),
    ][1:]


def _details(message: Message, queue: str, now: datetime, reason: str) -> Iterator[Line]:
    sent = f"{clock_time(message.sent_at)}, {age(message.sent_at, now)} ago"
    pairs = (
        ("reason", message.reason if message.reason != reason else ""),
        ("queue", queue),
        ("id", message.id),
        ("run", message.run_id),
        ("sent", sent if message.sent_at else ""),
        ("priority", message.priority),
        ("expires", clock_time(message.expires) if message.expires else ""),
        ("plug", message.plug),
        ("parent", message.parent),
        ("argument", message.argument),
        ("attempt", str(message.attempt) if message.attempt > 1 else ""),
        ("hops", str(message.hops) if message.hops else ""),
        ("round", str(message.round) if message.round else ""),
        ("replays", message.replays),
        ("origin", message.origin),
        *((key, value) for key, value in sorted(message.extra.items())),
    )

    return detail_lines(pairs)
