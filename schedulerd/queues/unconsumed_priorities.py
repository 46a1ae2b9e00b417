"""Moves messages with a priority to the plain queue while only workers of earlier releases consume it."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress

from flowctl.broker.base import Depth
from flowctl.errors import PublishFailed
from flowctl.model.networks.naming import priority_queue
from flowctl.services.control import Control
from flowctl.services.priority_broker import physical
from flowctl.services.queues.bulk_move import SLICE

log = logging.getLogger(__name__)

AFTER = 10.0
"""Seconds within which present workers subscribe to a new queue."""


class UnconsumedPriorities:
    """The queues of priorities that have messages and no consumer, although their plain queue has one."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._since: dict[str, float] = {}

    def run(self, priorities: Mapping[str, Sequence[str]]) -> None:
        """Move the messages of those that have been so for a while."""
        plain = {
            priority_queue(queue, own): queue for queue in priorities for own in priorities[queue]
        }
        if not plain:
            return
        broker, now = physical(self._control.broker), self._control.clock.monotonic()
        parts = [
            name for name, got in broker.depth(plain).items() if got.ready and not got.consumers
        ]
        depths = broker.depth({plain[name] for name in parts}) if parts else {}
        self._since = {
            name: self._since.get(name, now)
            for name in parts
            if depths.get(plain[name], Depth()).consumers
        }
        for name in [name for name, since in self._since.items() if now - since >= AFTER]:
            log.warning("the workers of %s ignore priorities; restart them", plain[name])
            with suppress(PublishFailed):  # it is full
                broker.move(name, plain[name], limit=SLICE)
