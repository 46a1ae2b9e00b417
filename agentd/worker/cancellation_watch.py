"""Follows the cancellations of a worker's network.

Cancellations are numbered. The worker records the number (`position`) up to which it has applied
them, and `flowctl cancel` waits for that record.
"""

import os
import random
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from agentd.execution.identity import Identity
from flowctl.model.cluster.reports import Confirmation
from flowctl.services.control import Control

RECALL_INTERVAL = 6 * 3600.0
"""Seconds after which a worker forgets deleted cancellations, by reading all others again."""
_RENEWALS = 4
"""How often a confirmation is recorded within its lease."""


class CancellationWatch:
    """Passes cancellations to `drop`, and keeps the worker's confirmation for `lease` seconds."""

    def __init__(
        self,
        control: Control,
        identity: Identity,
        drop: Callable[[Sequence[str], int, bool], None],
        *,
        release: str,
        lease: float,
    ) -> None:
        self._control = control
        self._drop = drop
        self._lease = lease

        self._position = 0
        self._all_read_at = control.clock.monotonic() - random.uniform(0, RECALL_INTERVAL)
        """When all cancellations were read; random at first, so that workers read them apart."""

        self.confirmation = Confirmation(
            worker=identity.worker,
            pid=os.getpid(),
            network=identity.network,
            deployment=identity.deployment,
            position=0,
            release=release,
        )
        self._confirmed: tuple[int, float] | None = None
        """The position that was confirmed last, and when."""

    def read(self) -> None:
        """Read the new cancellations, and sometimes all of them, because old ones are deleted."""
        now = self._control.clock.monotonic()
        is_all = now - self._all_read_at >= RECALL_INTERVAL
        position, ended = self._control.store.traffic.cancels.cancelled_after(
            0 if is_all else self._position, self.confirmation.network
        )
        if is_all:
            self._all_read_at = now
        if is_all or position > self._position:
            self._position = max(position, self._position)
            self._drop(ended, self._position, is_all)

    def confirm(self, position: int) -> None:
        """Note that this worker starts no call cancelled up to a position."""
        self.confirmation = replace(self.confirmation, position=position)

    def record(self) -> None:
        """Record a new position, or the same again before its record expires."""
        now = self._control.clock.monotonic()
        if self._confirmed is None:
            # It reads these before its first message; with 0, their calls would seem queued again.
            self.confirm(self._control.store.traffic.cancels.last_cancellation())
        confirmation = self.confirmation
        if self._confirmed is not None:
            position, at = self._confirmed
            if position == confirmation.position and now - at < self._lease / _RENEWALS:
                return
        self._control.store.worker_reports.confirm(confirmation, self._lease)
        self._confirmed = confirmation.position, now
