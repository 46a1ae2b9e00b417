"""Shows at the broker that a scheduler leads, for workers that do not reach the database.

See `agentd/worker/intake/handover.py`. Nothing is sent to the queue; only its consumer counts.
"""

import logging
from collections.abc import Callable

from flowctl.broker.base import QueueSpec, Subscription
from flowctl.errors import FlowError
from flowctl.model.addresses import LEADER_QUEUE
from flowctl.services.control import Control

log = logging.getLogger(__name__)

INTERVAL = 2.0


class LeaderSign:
    """A consumer that exists while this process leads."""

    def __init__(self, control: Control, term: Callable[[], int | None]) -> None:
        self._control = control
        self._term = term
        self._subscription: Subscription | None = None

    def update(self) -> float:
        """Start or end the consumer; return the seconds until the next check."""
        if self._term() is None:
            self.close()
        elif self._subscription is None:
            try:
                self._control.broker.declare([QueueSpec(name=LEADER_QUEUE)])
                self._subscription = self._control.broker.consume(
                    [LEADER_QUEUE], prefetch=1, on_delivery=lambda _batch: None
                )
            except FlowError as error:  # the other tasks report the broker
                log.debug("cannot consume %s: %s", LEADER_QUEUE, error)
        return INTERVAL

    def close(self) -> None:
        """End the consumer."""
        subscription = self._subscription
        self._subscription = None
        if subscription is not None:
            subscription.close()
