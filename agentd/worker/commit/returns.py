"""Returns the deliveries of calls that a worker gives up, after their leases have ended.

While a call has a lease, a message of it in a queue counts as a duplicate of a running call. A
purge would then remove the only message without ending the call.
"""

from collections.abc import Iterable, Sequence

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake.consumer import Consumer, Tag


class Returns:
    """The deliveries that wait for the end of their leases; any thread may use it."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._waiting: dict[Tag, bool] = {}
        """No set, because `pop` must decide which thread returns a delivery."""

    def begin(self, calls: Sequence[ActiveCall]) -> list[Tag]:
        """Give the deliveries back now, unless a call may have a lease.

        The result has the tags that still wait. Pass them to `finish` after the leases have ended.
        """
        tags = [tag for call in calls for tag in call.take_tags()]
        if any(call.may_be_duplicate for call in calls):
            self._waiting.update(dict.fromkeys(tags, True))
            return tags

        self._consumer.nack(tags)
        return []

    def finish(self, tags: Iterable[Tag]) -> None:
        """Return those of these deliveries that still wait."""
        if waiting := [tag for tag in tags if self._waiting.pop(tag, False)]:
            self._consumer.nack(waiting)

    def finish_all(self) -> None:
        """Return all at once, for an outage of the database: other workers may still reach it."""
        self.finish(list(self._waiting))
