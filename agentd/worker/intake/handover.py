"""Returns the messages of a worker that reaches the broker, but not the database.

It cannot record their outcomes, and the broker gives them to no other worker while it is connected.
If the database is down for all, it must keep them: they would run a second time. The broker tells
which is the case: the leading scheduler, which needs the database to lead, consumes the queue
`LEADER_QUEUE`.
"""

import logging
import threading
from collections.abc import Collection
from contextlib import suppress
from math import inf

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.intake.consumer import Consumer
from flowctl.errors import FlowError
from flowctl.model.addresses import LEADER_QUEUE
from flowctl.services.control import Control

log = logging.getLogger(__name__)

PAUSE_AFTER = 5.0
"""Seconds without the database after which a worker stops consuming."""
LEADER_FOR = 15.0
"""Seconds for which a leader must be seen meanwhile: after a total outage, it may be back first."""
INTERVAL = 1.0
_VOID = (0, 0)
"""Replaces a returned tag.

It belongs to no connection, so the redelivery replaces it in turn, instead of being acknowledged as
a duplicate.
"""


class Handover:
    """The worker's thread calls `check`; a separate one queries the broker during an outage."""

    def __init__(self, control: Control, consumer: Consumer, held: Collection[ActiveCall]) -> None:
        self._control = control
        self._consumer = consumer
        self._held = held
        self._led_since = inf
        """Since when a leader has been seen without interruption."""
        self._over: threading.Event | None = None

    def check(self) -> bool:
        """Return the messages if others can record them; report whether to stop consuming."""
        lost_at = self._control.store.lost_at
        now = self._control.clock.monotonic()
        if lost_at is None or now - lost_at < PAUSE_AFTER:
            self.close()
            return False
        if self._over is None:
            self._over = threading.Event()
            self._led_since = inf
            threading.Thread(
                target=self._watch, args=(self._over,), name="handover", daemon=True
            ).start()
        if now - self._led_since >= LEADER_FOR:
            self._return([call for call in self._held if call.tags not in ([], [_VOID])])
        return True

    def close(self) -> None:
        """End the queries."""
        if self._over is not None:
            self._over.set()
            self._over = None

    def _return(self, calls: list[ActiveCall]) -> None:
        if not calls:
            return
        log.warning("no database: returning %d messages for other workers", len(calls))
        self._consumer.nack([tag for call in calls for tag in call.take_tags()])
        for call in calls:
            call.tags.append(_VOID)

    def _watch(self, over: threading.Event) -> None:
        while not over.wait(INTERVAL):
            is_led = False
            with suppress(FlowError):
                depths = self._control.broker.depth([LEADER_QUEUE])
                is_led = any(depth.consumers for depth in depths.values())
            if not over.is_set():
                now = self._control.clock.monotonic()
                self._led_since = min(self._led_since, now) if is_led else inf
