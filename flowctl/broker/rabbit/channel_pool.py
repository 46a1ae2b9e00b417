"""The channels of one subscription, until they have closed. Only the loop's thread uses them.

A delivery returns only with all others of its channel, so a consumer that is in use is best alone.
But servers limit channels. So the consumers that only watch a queue share channels, and so do those
beyond an allowance that grows with the deliveries.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.consumer_channel import ChannelListener, ConsumerChannel
from flowctl.model.addresses import QueueName

_MAX_UNUSED = 8
"""Open channels that are kept for the next requests."""
_LEAST_SEPARATE, _MOST_SEPARATE = 8, 32
"""The allowance of separate channels; between these, each delivery adds two."""


class ChannelPool:
    """A channel is first active, then retired, and is removed when it has closed."""

    def __init__(self, listener: ChannelListener) -> None:
        self.active: dict[ConsumerChannel, None] = {}
        self.shared: dict[ConsumerChannel, None] = {}
        """The active ones that take further consumers."""
        self.retired: set[ConsumerChannel] = set()
        self._listener = listener
        self._unused: deque[ConsumerChannel] = deque()
        self._after_closes: list[Callable[[], object]] = []

    def allows_separate(self, connection: Any, passed: int) -> bool:
        """Return whether a further consumer may be alone, beside so many passed deliveries."""
        separate = len(self.active) - len(self.shared) - len(self._unused)
        allowance = min(_LEAST_SEPARATE + 2 * passed, _MOST_SEPARATE)
        return separate < allowance and not connection.is_short_of_channels

    def take_separate(self, connection: Any) -> ConsumerChannel:
        """Return a channel without consumers, unless the server allows too few."""
        if connection.is_short_of_channels:
            return self.take_shared(connection, avoids_deliveries=False)
        return self._take_empty(connection)

    def take_shared(self, connection: Any, *, avoids_deliveries: bool) -> ConsumerChannel:
        """Return a channel that may have other consumers; if possible, one without deliveries."""
        candidates = self.active if connection.is_short_of_channels else self.shared
        with_room = (c for c in candidates if len(c.consumers) < connection.limits.consumers)
        channel = min(with_room, key=lambda candidate: len(candidate.unacked), default=None)

        if channel is None or (avoids_deliveries and channel.unacked):
            channel = self._take_empty(connection)
        elif channel in self._unused:
            self._unused.remove(channel)

        channel.is_shared = True
        self.shared[channel] = None
        return channel

    def _take_empty(self, connection: Any) -> ConsumerChannel:
        # The last one may still be busy with the cancel of its former consumer.
        if len(self._unused) > 1:
            return self._unused.popleft()

        channel = ConsumerChannel(connection, self._listener)
        self.active[channel] = None
        return channel

    def keep(self, channel: ConsumerChannel) -> bool:
        """Keep an unused channel for a later request; return False if there are enough."""
        if is_needed := len(self._unused) < _MAX_UNUSED:
            channel.is_shared = False
            self.shared.pop(channel, None)
            self._unused.append(channel)
        return is_needed

    def retire(self, channel: ConsumerChannel) -> None:
        """Use an active channel for no further request."""
        channel.is_retired = True
        del self.active[channel]
        self.shared.pop(channel, None)
        self.retired.add(channel)
        if channel in self._unused:
            self._unused.remove(channel)

    def remove(self, channel: ConsumerChannel) -> None:
        """Forget a retired channel that has closed."""
        self.retired.discard(channel)
        checks, self._after_closes = self._after_closes, []
        for check in checks:
            check()

    def when_closed(self, act: Callable[[], object]) -> None:
        """Call `act` when the channels that are closing now have closed."""
        closing = {channel for channel in self.retired if channel.is_closing}

        def check() -> None:
            if closing & self.retired:
                self._after_closes.append(check)
            else:
                act()

        check()

    def unacked(self) -> list[Delivery | Broken]:
        """Return the deliveries of all channels."""
        channels = (*self.active, *self.retired)
        return [fetched.delivery for channel in channels for fetched in channel.unacked.values()]

    def returning_queues(self) -> set[QueueName]:
        """Return the queues to which retired channels may return messages."""
        return _returning_queues(self.retired)

    def closed_queues(self) -> set[QueueName]:
        """Return the queues not to ask, because their messages would overtake returning ones."""
        return _returning_queues(channel for channel in self.retired if not channel.is_stuck)


def _returning_queues(retired: Iterable[ConsumerChannel]) -> set[QueueName]:
    return {queue for channel in retired if channel.may_return for queue in channel.queues()}
