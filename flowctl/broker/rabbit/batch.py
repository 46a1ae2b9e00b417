"""The messages of one `publish` call: counts unconfirmed ones and completes the future."""

from __future__ import annotations

from concurrent.futures import Future
from typing import Any

from flowctl.broker.rabbit.connection import RabbitConnection
from flowctl.errors import BrokerUnavailable, PublishFailed


class Batch:
    """The messages of one call, with their results."""

    def __init__(self, count: int) -> None:
        self.future: Future[None] = Future()
        self.left = count
        self.reasons: dict[str, str] = {}
        self.timer: Any = None

    def settle(self, message_id: str, reason: str = "") -> None:
        """Record the result of one message; the last one completes the future."""
        if reason:
            self.reasons[message_id] = reason
        self.left -= 1
        if self.left == 0:
            self.end(PublishFailed(self.reasons) if self.reasons else None)

    def end(self, error: Exception | None) -> None:
        """Complete the future, whatever is left."""
        if self.future.done():
            return
        if error is None:
            self.future.set_result(None)
        else:
            self.future.set_exception(error)


def late(link: RabbitConnection, left: int, timeout: float) -> BrokerUnavailable:
    """Return why `left` messages were not confirmed in time."""
    if link.connection is None:
        return link.error()
    if link.blocked:
        return BrokerUnavailable(
            f"the broker accepts no messages now ({link.blocked})",
            remedy="free memory or disk space on the broker's host; publishing then continues",
        )
    return BrokerUnavailable(f"{left} messages were not confirmed within {timeout:g} s")
