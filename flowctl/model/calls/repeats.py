"""What a retry or a replay has made of a call."""

from msgspec import Struct

from flowctl.model.addresses import NO_QUEUE, QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId, RunId


class Repeat(Struct, frozen=True, kw_only=True):
    """A replayed or retried call."""

    old: Call
    id: CallId
    """The new call; the old one itself if its dead letter was sent back."""
    run_id: RunId
    queue: QueueName = NO_QUEUE
    """For a retry, the queue that receives the call."""

    @property
    def is_retry(self) -> bool:
        """Whether it continues the run of the old call."""
        return self.run_id == self.old.run_id
