"""Streams: calls whose values leave when they are yielded. Pure.

A value is identified by its position. So are its messages and its index in a gather, and an attempt that
follows another drops as many values as have left.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile

from agentd.worker.call.routing import CallOutput
from flowctl.portable.references import MARK, ids_in

CREDITS = 4
"""Portions of values that an executor may send before the first of them has left."""


class Stream:
    """The values of one attempt. The worker's main thread adds them, and the committer's takes them."""

    def __init__(self) -> None:
        self.values: list[tuple[CallOutput, bool]] = []
        """Those that are not committed, and whether each ends a portion."""
        self.unstored: list[str] = []
        """The IDs of their large values that are not in the store yet; these hold back all later values."""
        self.position = 0
        """The position of the first of them."""
        self.left: int | None = None
        """How many values earlier attempts have passed on; None until that is read."""
        self.sent = 0
        """The number of messages for all values up to `position`."""
        self.has_ended = False
        self.is_announced = False
        """Whether the committer knows that there are values."""
        self.announce: Callable[[], None] | None = None
        """Notifies the committer; without it, the values stay here and the executor never waits."""
        self.send_credit: Callable[[], None] = lambda: None
        self._added = self._repeated = 0
        self.waited = 0.0
        """Seconds for which its executor had no credit, except since `_waits_since`."""
        self._portions, self._waits_since = 0, 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether its executor has no credit."""
        return self._portions >= CREDITS

    def restart(self) -> None:
        """Drop as many values as were added: the attempt starts again in another executor."""
        self._repeated, self.waited = self._added, 0.0

    def add(self, value: CallOutput, *, ends_portion: bool, now: float) -> None:
        """Add a yielded value."""
        if self._repeated:
            self._repeated -= 1
            if ends_portion:
                self.send_credit()
            return
        self._added += 1
        if MARK in value.body:
            self.unstored += ids_in(value.body)
            self.is_announced = False
        self.values.append((value, ends_portion))
        if ends_portion:
            self._portions, self._waits_since = self._portions + 1, now
        if self.announce and not self.is_announced:
            self.is_announced = True
            self.announce()

    def stored_values(self) -> list[tuple[CallOutput, bool]]:
        """Return the first values, as far as they may leave."""
        values, waiting = self.values[:], set(self.unstored)  # in this order, for the other thread
        if not waiting:
            return values
        return list(takewhile(lambda item: waiting.isdisjoint(ids_in(item[0].body)), values))

    def remove(self, count: int, messages: int) -> None:
        """Remove the first values, for which so many messages have left."""
        self.sent += messages
        del self.values[:count]
        self.position += count

    def resume(self, portions: int, now: float) -> None:
        """Let the executor send so many further portions."""
        if self.is_waiting:
            self.waited += now - self._waits_since
        self._portions -= portions
        for _ in range(portions):
            self.send_credit()
