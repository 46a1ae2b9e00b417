"""Decides when the publishing channel is replaced because a node of the cluster has died.

A channel looks up the leader of a queue at its first message. If that node is dead and no other is
elected yet, RabbitMQ 3.10 refuses this message and all later ones of the channel, exactly as for a
full queue.
"""

from __future__ import annotations

from math import inf
from typing import Generic, TypeVar

from flowctl.clock import Clock
from flowctl.model.addresses import QueueName

ELECTION = 15.0
"""Seconds after a lost connection in which such refusals are repeated instead of reported."""
INTERVAL = 5.0
"""Seconds between replacements at other times: the queue is probably just full."""

T = TypeVar("T")


class ChannelRenewal(Generic[T]):
    """What the present channel has experienced; used only in the loop's thread."""

    def __init__(self, clock: Clock) -> None:
        self.working: set[QueueName] = set()
        """Queues that have accepted a message of this channel."""
        self.is_requested = False
        self._clock = clock
        self._held: list[T] = []
        self._lost_at = -inf
        self._refusing: dict[QueueName, float] = {}
        """When each of the other queues first refused a message of this channel."""

    def connection_lost(self) -> None:
        """Record that a node may have died."""
        self._lost_at = self._clock.monotonic()

    def holds(self, queue: QueueName, message: T) -> bool:
        """Record a refusal; return whether the message is kept for the next channel."""
        if queue in self.working:
            return False
        now = self._clock.monotonic()
        if now - self._lost_at < ELECTION:
            self._held.append(message)
            self.is_requested = True
            return True
        self.is_requested |= now - self._refusing.setdefault(queue, now) >= INTERVAL
        return False

    def reset(self) -> list[T]:
        """Forget the channel, and return the messages that were kept."""
        held = self._held
        self._held = []
        self.working = set()
        self._refusing = {}
        self.is_requested = False
        return held
