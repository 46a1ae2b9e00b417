"""One view of all that waits in the database: held calls, values in joins, and delayed messages."""

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.base.text.formatting import age, one_line, plural
from flowctl.model.addresses import SocketName
from flowctl.model.calls.held_calls import UNTIL_DECIDED, HeldCall, HoldReason

JOIN, DELAY, PAUSE = "join", "delay", "pause"
"""Reasons beside those of `HoldReason`."""
REASONS = {
    HoldReason.APPROVAL.value: "a decision",
    HoldReason.EVENT.value: "an event",
    HoldReason.KEPT.value: "a step that receives the event",
    JOIN: "another value",
    PAUSE: "the end of the pause",
    HoldReason.LIMIT.value: "the limit",
    HoldReason.FAIR.value: "an executor, in turn",
    HoldReason.DEBOUNCE.value: "the end of the debounce",
    HoldReason.RETRY.value: "a retry",
    DELAY: "the end of a delay",
}
"""What calls wait for, in the order of listings."""
PARTITIONED = (HoldReason.LIMIT, HoldReason.FAIR, HoldReason.DEBOUNCE, HoldReason.RETRY)
BY_NAME = (HoldReason.EVENT, HoldReason.KEPT)
"""The reasons whose partitions are the names of events."""
FOR_A_TURN = (HoldReason.LIMIT, HoldReason.FAIR)
"""The reasons that a pause replaces: no turn comes while it lasts."""


class WaitGroup(Struct, frozen=True):
    """The waiting calls of one partition, or the values of one join."""

    name: str
    """The value of the field; empty for calls without it."""
    count: int
    oldest_at: datetime

    @property
    def label(self) -> str:
        """Its name in a short text."""
        return one_line(self.name, 24) if self.name else "(none)"


class Wait(Struct, frozen=True, kw_only=True):
    """The calls of a socket that wait for one reason."""

    network: str
    socket: SocketName
    reason: str
    """A key of `REASONS`."""
    count: int
    oldest_at: datetime | None = None
    """Unknown for timers."""
    due_at: datetime | None = None
    """The next end of a delay or a debounce, or the next timeout."""
    missing: tuple[str, ...] = ()
    """join: the arguments that the oldest joins lack."""
    groups: tuple[WaitGroup, ...] = ()
    """The partitions with most calls, or the oldest joins by a field; none if payloads are hidden.
    """
    is_estimate: bool = False
    """Whether the groups were counted in a sample."""
    failed: tuple[str, ...] = ()
    """limit: the failed compositions that keep places which the calls need."""

    @property
    def name(self) -> str:
        """Its name in commands."""
        return f"{self.socket}@{self.reason}"

    @property
    def awaited(self) -> str:
        """What the calls wait for, in words."""
        if self.failed:
            return behind_text(self.failed)
        return " and ".join(self.missing) or REASONS[self.reason]

    def groups_text(self, most: int = 3) -> str:
        """Return the first groups: `acme (900), globex (20)`, or the fields of joins."""
        about = "~" if self.is_estimate else ""
        shown = self.groups[:most]
        if self.reason == JOIN:
            return ", ".join(group.label for group in shown)
        text = ", ".join(f"{group.label} ({about}{group.count:,})" for group in shown)
        has_more = len(shown) == most and sum(group.count for group in shown) < self.count
        return f"{text} and more" if has_more else text

    def sentence(self, now: datetime, *, with_socket: bool = True) -> str:
        """Return how many wait, for what, where most of them, and since when."""
        noun = plural(self.count, "value" if self.reason == JOIN else "call")
        at_socket = f" at {self.socket}" if with_socket else ""
        parts = [f"{noun}{at_socket} {'waits' if self.count == 1 else 'wait'} for {self.awaited}"]
        if groups := self.groups_text():
            kind = "name" if self.reason in BY_NAME else "partition"
            kind += "" if len(self.groups) == 1 else "s"
            parts.append(f"{'first' if self.reason == JOIN else kind} {groups}")
        if self.oldest_at:
            parts.append(f"oldest {age(self.oldest_at, now)}")
        if self.due_at:
            event = "timeout" if self.reason in (JOIN, *UNTIL_DECIDED) else "due"
            parts.append(f"next {event} {age(self.due_at, now) if self.due_at > now else 'now'}")
        return "; ".join(parts)


def behind_text(failed: Sequence[str]) -> str:
    """Return what calls wait for whose places these failed compositions keep."""
    others = f" and {len(failed) - 1:,} more" if len(failed) > 1 else ""
    verb = "are" if others else "is"
    return f"the limit, until the failed composition {failed[0]}{others} {verb} retried or removed"


def held_text(call: HeldCall, now: datetime, pause: str = "", failed: str = "") -> str:
    """Return why a call is held, in which partition, and since when.

    `pause` describes the pause of its socket, and `failed` is a composition that keeps its place.
    """
    partition = f" in partition {one_line(call.partition, 40)}" if call.partition else ""
    if call.reason in BY_NAME:
        partition = partition.replace(" in partition ", " under the name ", 1)
        if call.due_at:
            partition += f"; timeout {age(call.due_at, now) if call.due_at > now else 'now'}"
    reasons = [] if pause and call.reason in FOR_A_TURN else [f"waits for {REASONS[call.reason]}"]
    if failed:
        reasons = [f"waits for {behind_text([failed])}"]
    if pause:
        reasons.append(pause)
    return "; ".join([*reasons, f"held for {age(call.since, now)}{partition}"])
