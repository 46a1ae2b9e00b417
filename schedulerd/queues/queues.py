"""Declares all queues of the flows with their present arguments.

queue_replacement.py replaces queues whose arguments changed.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence

from flowctl.broker.base import QueueSpec
from flowctl.errors import ForeignQueue, QueueMismatch
from flowctl.model.addresses import QueueName, network_of
from flowctl.model.calls.calls import Event
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from flowctl.services.leader.quiet_queues import QuietQueues, Turns
from flowctl.services.networks import renamed_queues
from schedulerd.queues.queue_replacement import (
    in_use,
    replace_queue,
    restore_messages,
    unfinished_replacements,
)

log = logging.getLogger(__name__)

SOON, LONGEST = 1.0, 5.0
"""Seconds between runs: while messages are in a temporary queue or arrive under former names, and else."""
RETRY_DELAY = 30.0
"""Seconds until the next attempt to replace a queue."""


class QueueSync:
    """The queues declared so far, in one term."""

    def __init__(
        self,
        control: Control,
        flow_cache: FlowCache,
        every: float,
        quiet: QuietQueues | None = None,
    ) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._every = every
        self._quiet, self._turns = quiet or QuietQueues(), Turns()
        self._declared: dict[str, QueueSpec] = {}
        self._priorities: Mapping[str, tuple[str, ...]] = {}
        self._revision = -1
        self._full_at = float("-inf")
        self._stuck: dict[QueueSpec, tuple[float, QueueMismatch]] = {}
        self._aside: set[str] | None = None
        self._was_renamed = self._has_late = False
        self._is_new = True
        """Whether this is the first run; no scheduler may have led since a renaming."""

    def run(self) -> int:
        """Declare new queues, and all periodically, quiet ones in turns; return the number declared.

        Raises:
            QueueMismatch: a queue could not be replaced yet.
        """
        model = self._flow_cache.fresh()
        now = self._control.clock.monotonic()
        if now - self._full_at >= self._every:
            quiet = self._quiet.names
            kept = quiet.difference(self._turns.take(quiet))
            self._declared = {name: spec for name, spec in self._declared.items() if name in kept}
            self._full_at, self._revision = now, -1
        desired, fresh = self._declared, []
        if model.revision != self._revision:
            self._was_renamed = renamed_queues.are_recent(self._control)
            desired = {spec.name: spec for spec in model.queues}
            divided = {name for name, _ in model.priorities.items() - self._priorities.items()}
            fresh = [
                s for name, s in desired.items() if name in divided or self._declared.get(name) != s
            ]
        self._declare(fresh, now)
        # Canvases that were started before a renaming send their steps to the former names.
        is_due = bool(fresh) or self._was_renamed
        self._has_late = (
            is_due and renamed_queues.follow(self._control, is_complete=self._is_new) > 0
        )
        self._is_new = False
        self._declared, self._revision = desired, model.revision
        self._priorities = model.priorities
        self._finish_moves(desired)
        self._retry(model, desired, now)
        return len(fresh)

    def rest(self) -> float:
        """Return the seconds until the next `run` if nothing changes."""
        return SOON if self._aside or self._has_late else min(self._every, LONGEST)

    def _declare(self, specs: Sequence[QueueSpec], now: float) -> None:
        if not specs:
            return
        try:
            self._control.broker.declare(specs)
        except (QueueMismatch, ForeignQueue):
            for spec in specs:
                self._declare_one(spec, now)

    def _declare_one(self, spec: QueueSpec, now: float) -> None:
        try:
            self._control.broker.declare([spec])
        except ForeignQueue as error:
            log.warning("%s", error.message)  # the workers of its processor report it, too
        except QueueMismatch as error:
            if spec not in self._stuck:
                self._stuck[spec] = (now, in_use(spec.name))
                self._record(spec, "outdated", error.message)

    def _retry(self, model: CachedFlows, desired: Mapping[str, QueueSpec], now: float) -> None:
        """Replace queues that exist with other arguments, each one periodically."""
        self._stuck = {
            spec: stuck for spec, stuck in self._stuck.items() if desired.get(spec.name) == spec
        }
        for spec, (due, _) in list(self._stuck.items()):
            if due > now or self._is_held(model, spec.name):
                continue
            try:
                replace_queue(self._control.broker, spec, atomic=self._atomic)
                self._record(spec, "replaced", "it has its new arguments")
                del self._stuck[spec]
            except QueueMismatch as error:
                self._stuck[spec] = (now + RETRY_DELAY, error)
            finally:
                self._aside = (self._aside or set()) | {spec.name}
        self._finish_moves(desired)
        if self._stuck:
            raise next(iter(self._stuck.values()))[1]

    def _finish_moves(self, desired: Mapping[str, QueueSpec]) -> None:
        """Move messages back from temporary queues, including those of earlier leaders."""
        if self._aside is None:
            self._aside = unfinished_replacements(self._control.broker, desired)
        for name in list(self._aside):
            if restore_messages(self._control.broker, name):
                self._aside.discard(name)

    def _record(self, spec: QueueSpec, action: str, note: str) -> None:
        log.info("queue %s %s: %s", spec.name, action, note)
        event = Event(
            id=0, at=self._control.clock.now(), kind="queue", object=spec.name, action=action,
            note=note, network=network_of(QueueName(spec.name)),
        )  # fmt: skip
        self._control.store.events.add([event])

    @property
    def _atomic(self) -> bool:
        return self._control.settings.broker.startswith("embedded:")

    def _is_held(self, model: CachedFlows, queue: str) -> bool:
        """Return whether a worker that no longer consumes a queue may still hold its messages."""
        if self._atomic or queue not in model.consumers:
            return False
        return bool(self._control.store.fleet.workers(*model.consumers[queue]))
