"""Limits of channels and consumers, which RabbitMQ reveals by closing a connection. Pure."""

import re

MAX_CONSUMERS = 8
"""Consumers of a channel. A close may add one, and Amazon MQ allows ten."""
_LEAST_CHANNELS = 4
_OF_CHANNELS = re.compile(r"number of channels opened .*has reached")
_OF_CONSUMERS = re.compile(r"reached maximum \((\d+)\) of consumers per channel")


class ChannelLimits:
    """What a connection and its successors stay within."""

    def __init__(self) -> None:
        self.channels = 1 << 16
        self.consumers = MAX_CONSUMERS
        """Of one channel."""

    def note_close(self, reason: str, open_channels: int) -> None:
        """Remember a limit for which the broker has closed a connection.

        >>> limits = ChannelLimits()
        >>> limits.note_close("number of channels opened for user 'a' has reached the maximum", 40)
        >>> limits.note_close("NOT_ALLOWED - reached maximum (5) of consumers per channel", 9)
        >>> limits.channels, limits.consumers
        (20, 4)
        """
        # The limit is that of a user or a node, so other processes need a share of it.
        if _OF_CHANNELS.search(reason):
            self.channels = max(_LEAST_CHANNELS, min(self.channels, open_channels // 2))
        if match := _OF_CONSUMERS.search(reason):
            self.consumers = max(1, min(self.consumers, int(match[1]) - 1))
