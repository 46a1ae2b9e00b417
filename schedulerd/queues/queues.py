"""Declares all queues of the flows, and replaces those whose arguments have changed.

A queue that exists with other arguments is recorded as `outdated` until `replace_queue` succeeds.
Of the queues in `QuietQueues`, only some are declared again in each period.
"""

import logging
import threading
import time
from collections.abc import Iterable, Mapping, Sequence

from flowctl.broker.base import Broker, Depth, QueueSpec
from flowctl.errors import FlowError, ForeignQueue, QueueMismatch
from flowctl.model.addresses import QueueName, aside_queue, network_of
from flowctl.model.calls.calls import Event
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from flowctl.services.leader.quiet_queues import QuietQueues, Turns
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import outdated_queues
from flowctl.services.queues.outdated_queues import OUTDATED, REPLACED

log = logging.getLogger(__name__)

SOON, LONGEST = 1.0, 5.0
"""Seconds between runs.

`SOON` applies while a queue is being replaced or messages arrive under former names.
"""
RETRY_DELAY = 30.0
"""Seconds until the next attempt to replace a queue."""
QUIET = 1.0
"""Seconds for which a queue of RabbitMQ must receive nothing before it is deleted."""

_ROUNDS = 10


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
        self.locks = PublishLocks()
        self._quiet = quiet or QuietQueues()
        self._turns = Turns()

        self._declared: dict[QueueName, QueueSpec] = {}
        self._priorities: Mapping[QueueName, tuple[str, ...]] = {}
        self._revision = -1
        self._all_declared_at = float("-inf")

        self._outdated: dict[QueueSpec, float] = {}
        """The queues that exist with other arguments, and the time of the next attempt."""
        self._may_have_outdated = True
        """Whether events may show a queue as outdated; an earlier leader may have written them."""

        self._moved_aside: set[QueueName] | None = None
        self._was_renamed = self._has_late_messages = False
        self._is_first_run = True
        """Whether this is the first run; no scheduler may have led since a renaming."""

    def run(self) -> int:
        """Declare new queues, and all periodically, quiet ones in turns.

        Returns the number of declared queues.

        Raises:
            QueueMismatch: a queue could not be replaced yet.
        """
        model = self._flow_cache.fresh()
        now = self._control.clock.monotonic()

        if now - self._all_declared_at >= self._every:
            quiet = self._quiet.names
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
        self._declare(undeclared, now)

        # Canvases that were started before a renaming send their steps to the former names.
        is_due = bool(undeclared) or self._was_renamed
        self._has_late_messages = (
            is_due and renamed_queues.follow(self._control, is_complete=self._is_first_run) > 0
        )
        self._is_first_run = False

        self._declared = desired
        self._revision = model.revision
        self._priorities = model.priorities

        self._finish_moves(desired)
        self._replace_outdated(model, desired, now)
        self._correct_events()

        if self._outdated:
            raise in_use(next(iter(self._outdated)).name)
        return len(undeclared)

    def rest(self) -> float:
        """Return the seconds until the next `run` if nothing changes."""
        is_busy = self._moved_aside or self._has_late_messages or self._outdated
        return SOON if is_busy else min(self._every, LONGEST)

    def _declare(self, specs: Sequence[QueueSpec], now: float) -> None:
        if not specs:
            return
        try:
            self._control.broker.declare(specs)
        except QueueMismatch, ForeignQueue:
            for spec in specs:
                self._declare_one(spec, now)
        else:
            for spec in specs:  # a user may have deleted the old queue
                self._outdated.pop(spec, None)

    def _declare_one(self, spec: QueueSpec, now: float) -> None:
        try:
            self._control.broker.declare([spec])
        except ForeignQueue as error:
            log.warning("%s", error.message)  # the workers of its processor report it, too
        except QueueMismatch as error:
            if spec not in self._outdated:
                self._outdated[spec] = now
                self._may_have_outdated = True
                self._record_event(spec.name, OUTDATED, error.message)
        else:
            self._outdated.pop(spec, None)

    def _replace_outdated(
        self, model: CachedFlows, desired: Mapping[QueueName, QueueSpec], now: float
    ) -> None:
        """Replace queues that exist with other arguments, each one periodically."""
        self._outdated = {
            spec: due for spec, due in self._outdated.items() if desired.get(spec.name) == spec
        }
        for spec, due in list(self._outdated.items()):
            if due > now or self._is_held(model, spec.name):
                continue
            try:
                self._change_arguments(spec)
                del self._outdated[spec]
            except QueueMismatch:
                self._outdated[spec] = now + RETRY_DELAY
        self._finish_moves(desired)

    def _change_arguments(self, spec: QueueSpec) -> None:
        """Give a queue its arguments, in place if possible; raise QueueMismatch if it is in use."""
        broker = self._control.broker
        broker.set_max_length(spec.name, spec.max_length)
        try:
            broker.declare([spec])
        except QueueMismatch:
            self._moved_aside = (self._moved_aside or set()) | {spec.name}
            replace_queue(broker, spec, atomic=self._is_embedded, locks=self.locks)

    def _correct_events(self) -> None:
        """Let the events show exactly the queues that are outdated; old events expire."""
        if not self._may_have_outdated:
            return
        recorded = outdated_queues.names(self._control)
        outdated = {spec.name for spec in self._outdated}
        for queue in sorted(recorded - outdated):
            self._record_event(queue, REPLACED, "it has the desired arguments")
        for queue in sorted(outdated - recorded):
            self._record_event(queue, OUTDATED, in_use(queue).message)
        self._may_have_outdated = bool(outdated)

    def _finish_moves(self, desired: Mapping[QueueName, QueueSpec]) -> None:
        """Move messages back from temporary queues, including those of earlier leaders."""
        if self._moved_aside is None:
            self._moved_aside = unfinished_replacements(self._control.broker, desired)
        for name in list(self._moved_aside):
            if restore_messages(self._control.broker, name):
                self._moved_aside.discard(name)

    def _record_event(self, queue: QueueName, action: str, note: str) -> None:
        log.info("queue %s %s: %s", queue, action, note)
        event = Event(
            id=0,
            at=self._control.clock.now(),
            kind="queue",
            object=queue,
            action=action,
            note=note,
            network=network_of(queue),
        )
        self._control.store.events.add([event])

    @property
    def _is_embedded(self) -> bool:
        return self._control.settings.broker.startswith("embedded:")

    def _is_held(self, model: CachedFlows, queue: QueueName) -> bool:
        """Return whether a worker may still hold messages of a queue, or keeps offering it some."""
        if self._is_embedded or queue not in model.consumers:
            return False
        fleet = self._control.store.fleet
        if fleet.workers(*model.consumers[queue]):
            return True
        reports = filter(None, (worker.call_report for worker in fleet.workers()))
        return any(wait.queue == queue for report in reports for wait in report.queue_waits)


class PublishLocks:
    """Held by the threads of the scheduler that keep retrying full queues, while they publish.

    RabbitMQ would confirm a message that arrives just before its queue is deleted.
    """

    def __init__(self) -> None:
        self.outbox = threading.Lock()
        self.timers = threading.Lock()


def replace_queue(
    broker: Broker, spec: QueueSpec, *, atomic: bool, locks: PublishLocks | None = None
) -> None:
    """Replace the existing queue by one with these arguments.

    In any case its messages are in the temporary queue afterwards: see `restore_messages`.

    Messages move to a temporary queue, the old queue is deleted when it is empty, the new one is
    declared, and the messages move back. After a crash they are in the temporary queue, where the
    next leader finds them.

    The embedded broker deletes a queue in one step only if it holds no messages. RabbitMQ has no
    such step and does not report unacknowledged messages of others: there a queue is replaced only
    while its processor has no workers, it has no consumers and nothing has arrived for `QUIET`.

    Raises:
        QueueMismatch: it is in use; no message was lost.
    """
    if not atomic and _depth(broker, spec.name).consumers:
        raise in_use(spec.name)
    broker.declare([QueueSpec(name=aside_queue(spec.name))])
    broker.move(spec.name, aside_queue(spec.name))  # without the locks, as it may take long
    locks = locks or PublishLocks()
    with locks.outbox, locks.timers:
        if not atomic:
            _require_quiet(broker, spec.name)

        for _ in range(_ROUNDS):
            moved = broker.move(spec.name, aside_queue(spec.name))
            # Without an atomic delete, a queue counts as quiet after a round without arrivals.
            if not atomic and (moved or _depth(broker, spec.name).consumers):
                continue
            if broker.delete(spec.name, if_empty=True) and _is_declared(broker, spec):
                return
    raise in_use(spec.name)


def _require_quiet(broker: Broker, name: QueueName) -> None:
    """Raise `QueueMismatch` if a sender is active: the deletion could take its next message."""
    # Emptied first, because a full queue would refuse the sender and so look quiet.
    broker.move(name, aside_queue(name))
    time.sleep(QUIET)  # noqa: TID251 - rare and short, so a shutdown can wait

    if _depth(broker, name).ready:
        raise in_use(name)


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


def _is_declared(broker: Broker, spec: QueueSpec) -> bool:
    """Declare the new queue; False if a consumer declared the old one again."""
    try:
        broker.declare([spec])
    except QueueMismatch:
        return False
    return True


def _depth(broker: Broker, name: QueueName) -> Depth:
    return broker.depth([name]).get(name, Depth())


def in_use(name: QueueName) -> QueueMismatch:
    """Return the error for a queue that cannot be replaced now."""
    return QueueMismatch(
        f"queue {name} is in use and keeps its old arguments",
        remedy="stop its processor and all senders for a moment",
    )
