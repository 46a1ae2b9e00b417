"""The channels of one subscription, until they have closed. Only the loop's thread uses them."""

from collections import deque
from collections.abc import Callable
from typing import Any

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.consumer_channel import ChannelListener, ConsumerChannel
from flowctl.model.addresses import QueueName

_MAX_UNUSED = 8
"""Open channels that are kept for the next requests."""


class ChannelPool:
    """A channel is first active, then retired, and is removed when it has closed."""

    def __init__(self, listener: ChannelListener) -> None:
        self.active: dict[ConsumerChannel, None] = {}
        """The one that was taken last is last."""
        self.retired: set[ConsumerChannel] = set()
        self._listener = listener
        self._unused: deque[ConsumerChannel] = deque()
        self._after_closes: list[Callable[[], object]] = []

    def take(self, connection: Any) -> ConsumerChannel:
        """Return a channel for a request: a separate one, while the server allows enough."""
        # The last one may still be busy with the cancel of its former consumer.
        if len(self._unused) > 1:
            channel = self._unused.popleft()
        elif connection.is_short_of_channels and self.active:
            channel = self._unused.popleft() if self._unused else next(iter(self.active))
        else:
            channel = ConsumerChannel(connection, self._listener)

        self.active.pop(channel, None)
        self.active[channel] = None
        return channel

    def keep(self, channel: ConsumerChannel) -> bool:
        """Keep an unused channel for a later request; return False if there are enough."""
        if is_needed := len(self._unused) < _MAX_UNUSED:
            self._unused.append(channel)
        return is_needed

    def retire(self, channel: ConsumerChannel) -> None:
        """Use an active channel for no further request."""
        channel.is_retired = True
        del self.active[channel]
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
        returning = (channel for channel in self.retired if channel.may_return)
        return {queue for channel in returning for queue in channel.queues()}
