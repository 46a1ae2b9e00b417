"""Gives existing queues a new `max_length` or `ttl`, while senders and workers use them.

The embedded broker changes a queue in place. On RabbitMQ, the queue gets a successor
(`flowctl/model/calls/queue_switches.py`). No queue is deleted.
"""

import logging
from datetime import timedelta
from itertools import count

from msgspec import structs

from flowctl.broker.base import QueueSpec
from flowctl.errors import QueueMismatch
from flowctl.model.addresses import QueueName, network_of, priority_queue, successor
from flowctl.model.calls.calls import Event
from flowctl.model.calls.queue_switches import SEEN_WITHIN, Switch, Switches, with_successors
from flowctl.services.control import Control
from flowctl.services.priority_broker import is_ordered, physical

log = logging.getLogger(__name__)

MARGIN = timedelta(seconds=1)
"""For the clocks of senders, and for messages on their way."""
SWITCH_DELAY = timedelta(seconds=SEEN_WITHIN) + MARGIN


class LimitChanges:
    """Changes limits, and lets workers read successors."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._backlogs: dict[QueueName, int] = {}
        """By successor that is not read yet: the messages before it at the last check."""

    def change(self, spec: QueueSpec) -> None:
        """Give each part of a queue these limits.

        Raises:
            Refused: older daemons run, which would not read a successor.
        """
        priorities, switches = self._control.store.queue_parts.read()
        others = (priority_queue(spec.name, priority) for priority in priorities.get(spec.name, ()))
        for part in (spec.name, *others):
            queues = with_successors(part, switches)
            present = structs.replace(spec, name=queues[-1])
            physical(self._control.broker).set_limits(present)
            if not self._is_declared(present):
                self._switch(structs.replace(spec, name=part), queues)

        self._record_event(spec)

    def _switch(self, spec: QueueSpec, queues: list[QueueName]) -> None:
        """Declare the successor of a part with these `queues`, and tell the senders."""
        store = self._control.store
        store.fleet.refuse_older_daemons(f"a new `max_length` or `ttl` of {spec.name}")

        # A name may be taken by a queue whose switch was never recorded, as after a crash.
        unused = (name for n in count(2) if (name := successor(spec.name, n)) not in queues)
        name = next(name for name in unused if self._is_declared(structs.replace(spec, name=name)))
        store.queue_traits.add_switch(Switch(name, self._control.clock.now() + SWITCH_DELAY))

    def _is_declared(self, spec: QueueSpec) -> bool:
        try:
            physical(self._control.broker).declare([spec])
        except QueueMismatch:
            return False
        return True

    def open_successors(self, switches: Switches) -> bool:
        """Let workers read the successors whose turn has come; return whether any was unread."""
        has_unread = False
        for part, of_part in switches.items():
            queues = with_successors(part, switches)
            for position, switch in enumerate(of_part, 1):
                if switch.is_read:
                    continue
                has_unread = True
                if not self._has_its_turn(switch, queues[:position]):
                    break
                self._control.store.queue_traits.note_read(switch.successor)
                self._backlogs.pop(switch.successor, None)
        return has_unread

    def _has_its_turn(self, switch: Switch, earlier: list[QueueName]) -> bool:
        """Return whether workers have received the messages that were sent before a switch."""
        has_switched = self._control.clock.now() > switch.at + MARGIN
        depths = physical(self._control.broker).depth(earlier)
        backlog = sum(depth.ready for depth in depths.values())
        before = self._backlogs.get(switch.successor, backlog)
        if has_switched:
            self._backlogs[switch.successor] = backlog

        if is_ordered(self._control.store, switch.successor):
            return has_switched and not backlog
        # Senders that do not know the successor may keep the earlier queues filled for ever.
        return not backlog or backlog > before

    def _record_event(self, spec: QueueSpec) -> None:
        ttl = f"{spec.ttl:g} s" if spec.ttl else "none"
        note = f"max_length {spec.max_length or 'none'}, ttl {ttl}"
        log.info("queue %s has new limits: %s", spec.name, note)
        event = Event(
            id=0,
            at=self._control.clock.now(),
            kind="queue",
            object=spec.name,
            action="changed",
            note=note,
            network=network_of(spec.name),
        )
        self._control.store.events.add([event])
