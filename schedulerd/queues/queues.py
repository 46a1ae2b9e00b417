"""Declares all queues of the flows, and applies the limits that have changed.

Of the queues in `QuietQueues`, only some are declared again in each period.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence

from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import FlowError, ForeignQueue, QueueMismatch
from flowctl.model.addresses import QueueName, aside_queue
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.quiet_queues import QuietQueues, Turns
from flowctl.services.networks import renamed_queues
from schedulerd.queues.changed_limits import LimitChanges

log = logging.getLogger(__name__)

SOON, LONGEST = 1.0, 5.0
"""Seconds between runs while queues have successors, or were renamed recently.

`SOON` applies while workers do not read a successor yet, or messages arrive under former names.
"""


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
        self._quiet = quiet or QuietQueues()
        self._turns = Turns()

        self._declared: dict[QueueName, QueueSpec] = {}
        self._priorities: Mapping[QueueName, tuple[str, ...]] = {}
        self._revision = -1
        self._all_declared_at = float("-inf")

        self._limit_changes = LimitChanges(control)
        self._outdated: set[QueueSpec] = set()
        """The queues that exist with other limits."""
        self._has_unread_successors = False

        self._moved_aside: set[QueueName] | None = None
        self._former_queues: set[QueueName] = set()
        self._was_renamed = self._has_late_messages = False
        self._is_first_run = True
        """Whether this is the first run; no scheduler may have led since a renaming."""

    def run(self) -> int:
        """Declare new queues, and all periodically, quiet ones in turns.

        Returns the number of declared queues.

        Raises:
            Refused: older daemons keep a queue from getting its new limits.
        """
        model = self._flow_cache.fresh()
        now = self._control.clock.monotonic()

        if now - self._all_declared_at >= self._every:
            quiet = self._quiet.names | self._quiet.calm
            kept = quiet.difference(self._turns.take(quiet))
            self._declared = {name: spec for name, spec in self._declared.items() if name in kept}
            self._all_declared_at = now
            self._revision = -1

        desired = self._declared
        undeclared: list[QueueSpec] = []
        if model.revision != self._revision:
            self._was_renamed = renamed_queues.are_recent(self._control)
            desired = {spec.name: spec for spec in model.queues}
            # Each priority has a separate queue, so a queue with a new one is declared again.
            divided = {name for name, _ in model.priorities.items() - self._priorities.items()}
            undeclared = [
                spec
                for name, spec in desired.items()
                if name in divided or self._declared.get(name) != spec
            ]
        self._declare(undeclared)

        # Canvases that were started before a renaming send their steps to the former names.
        is_due = bool(undeclared) or self._was_renamed
        self._has_late_messages = is_due and self._follow_former_names() > 0
        self._is_first_run = False

        self._declared = desired
        self._revision = model.revision
        self._priorities = model.priorities

        self._finish_moves(desired)
        self._has_unread_successors = self._limit_changes.open_successors(model.switches)

        self._outdated = {spec for spec in self._outdated if desired.get(spec.name) == spec}
        for spec in list(self._outdated):
            self._limit_changes.change(spec)
            self._outdated.remove(spec)
            self._has_unread_successors = True
        return len(undeclared)

    def _follow_former_names(self) -> int:
        return renamed_queues.follow(
            self._control, is_complete=self._is_first_run, kept=self._former_queues
        )

    def rest(self) -> float:
        """Return the seconds until the next `run` if nothing changes."""
        is_busy = self._moved_aside or self._has_late_messages or self._has_unread_successors
        if is_busy:
            return SOON
        if self._was_renamed or self._flow_cache.fresh().switches:
            return min(self._every, LONGEST)
        return max(0.0, self._all_declared_at + self._every - self._control.clock.monotonic())

    def _declare(self, specs: Sequence[QueueSpec]) -> None:
        if not specs:
            return
        try:
            self._control.broker.declare(specs)
        except QueueMismatch, ForeignQueue:
            for spec in specs:
                self._declare_one(spec)

    def _declare_one(self, spec: QueueSpec) -> None:
        try:
            self._control.broker.declare([spec])
        except ForeignQueue as error:
            log.warning("%s", error.message)  # the workers of its processor report it, too
        except QueueMismatch:
            self._outdated.add(spec)

    def _finish_moves(self, desired: Mapping[QueueName, QueueSpec]) -> None:
        """Move back the messages that a scheduler of 0.9.0 has left in temporary queues."""
        if self._moved_aside is None:
            self._moved_aside = unfinished_replacements(self._control.broker, desired)
        for name in list(self._moved_aside):
            if restore_messages(self._control.broker, name):
                self._moved_aside.discard(name)


def unfinished_replacements(broker: Broker, names: Iterable[QueueName]) -> set[QueueName]:
    """Return the queues whose temporary queue may hold messages."""
    aside = {aside_queue(name): name for name in names}
    return {aside[temporary] for temporary in broker.depth(aside)}


def restore_messages(broker: Broker, name: QueueName) -> bool:
    """Move messages back from the temporary queue; return whether none are left there."""
    aside = aside_queue(name)
    if aside not in broker.depth([aside]):
        return True
    try:
        broker.move(aside, name)
        return broker.delete(aside, if_empty=True)
    except FlowError as error:
        log.warning("messages of %s are still in %s: %s", name, aside, error)
        return False
