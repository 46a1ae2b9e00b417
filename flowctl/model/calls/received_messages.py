"""Messages that workers have received from RabbitMQ, which shows them to nobody else."""

from msgspec import Struct

from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing


class ReceivedMessages(Struct, frozen=True, kw_only=True):
    """What the subscriptions of a process have received and not acknowledged."""

    messages: tuple[Outgoing, ...] = ()
    """Those that it holds now."""
    returned: dict[str, QueueName] = {}
    """The queue by ID of those that it has returned since it was last asked."""
    is_complete: bool = True
    """False if it returned more than it remembers."""


class ReceivedReport(Struct, frozen=True, kw_only=True):
    """The answer of a worker to a backup, after it has stored copies of the messages it holds."""

    agent: str
    process: str
    """The worker and its process ID."""
    queues: tuple[QueueName, ...] = ()
    """The queues that it consumes."""
    returned: dict[str, QueueName] = {}
    """As in `ReceivedMessages`, like `is_complete`."""
    is_complete: bool = True
