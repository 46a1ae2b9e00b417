"""Sorts deliveries: run, look up first, join, skip, drop or refuse."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import arguments_of
from agentd.worker.call.active_call import ActiveCall, active_call_of
from agentd.worker.call.builtin_processors import call_extras
from agentd.worker.call.joins import arrival, is_join
from agentd.worker.call.routing import MAX_HOPS, Route
from agentd.worker.intake.cancellations import Cancellations
from flowctl.broker.base import Broken, Delivery
from flowctl.broker.replies import is_reply
from flowctl.clock import Clock
from flowctl.errors import Malformed
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.plug_messages import ABSENT
from flowctl.model.calls.values import Value
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId, derived_id
from flowctl.model.networks.flow import Plug, Socket, Task

log = logging.getLogger(__name__)

Key = tuple[CallId, int]
_CYCLE = Failure(type="cycle", message=f"it passed more than {MAX_HOPS} plugs")


def key_of(message: Message) -> Key:
    """Return the key of one execution; a retry is a separate one, and may arrive very early."""
    return message.id, message.attempt


class TriagedBatch(Struct):
    """A batch of deliveries, sorted by what to do with each."""

    run: list[ActiveCall] = []
    look: list[ActiveCall] = []
    """Possible duplicates: the records of their calls are looked up first."""
    arrive: list[ActiveCall] = []
    absent: list[ActiveCall] = []
    refused: list[tuple[ActiveCall, Failure]] = []
    ended: list[ActiveCall] = []
    """They were cancelled, or belong to something cancelled."""
    duplicates: list[tuple[int, int]] = []
    """Deliveries of calls that this worker already holds, and replies: to be acknowledged."""
    unbound: list[tuple[int, int]] = []
    """Deliveries of queues that this worker no longer serves: to be returned."""
    calls: dict[Key, ActiveCall] = {}
    """All calls of the batch."""

    def arrivals(self, tasks: tuple[Task, ...]) -> list[tuple[ActiveCall, Arrival]]:
        """Return the values for joins; those that do not fit the tasks are added to `refused`."""
        found = []
        for item in self.arrive:
            arguments = arguments_of(tasks, item.route.socket.spec.task)
            try:
                found.append((item, arrival(item, arguments)))
            except Malformed as error:
                self.refused.append((item, Failure(type="malformed", message=str(error))))
        return found


class Triage:
    """Maps queues to sockets, as of the last assignment."""

    def __init__(
        self,
        identity: Identity,
        clock: Clock,
        ended: Cancellations,
        has_accounts: Callable[[], bool] = lambda: False,
    ) -> None:
        self._identity = identity
        self._clock = clock
        self._ended = ended
        self._has_accounts = has_accounts
        self._routes: dict[str, Route] = {}

    def assign(self, assignment: Assignment) -> None:
        """Set the sockets and plugs of the assignment."""
        sockets = {socket.name: socket for socket in assignment.sockets}
        routes = {s.queue: self._route(assignment, s, s.queue, None) for s in sockets.values()}
        for plug in assignment.inbound:
            if target := sockets.get(plug.spec.target):
                routes[plug.queue] = self._route(assignment, target, plug.queue, plug)
        self._routes = routes

    def queues(self) -> set[str]:
        """Return the queues to consume."""
        return set(self._routes)

    def sort(
        self,
        batch: Sequence[Delivery | Broken],
        flight: Mapping[Key, ActiveCall],
        delivered: float = 0.0,
    ) -> TriagedBatch:
        """Sort a batch by what happens to each delivery; `delivered` is the monotonic time of arrival."""
        found = TriagedBatch()
        placed = found.calls
        for delivery in batch:
            route = self._routes.get(delivery.queue)
            if isinstance(delivery, Broken):
                self._place_broken(delivery, route, found)
                continue
            # Without accounts, every sender may call this socket anyway.
            if is_reply(delivery.message) and self._has_accounts():
                log.warning("dropped a reply that was sent to queue %s", delivery.queue)
                found.duplicates.append(delivery.tag)
                continue
            key = key_of(delivery.message)
            if (held := flight.get(key) or placed.get(key)) is not None:
                if held.merge(delivery):
                    found.duplicates.append(delivery.tag)
            elif route is None:
                found.unbound.append(delivery.tag)
            else:
                placed[key] = item = active_call_of(delivery, route, self._clock.now())
                item.delivered = delivered
                self._place(item, delivery, found)
        return found

    def eager(self, step: Outgoing, flight: Mapping[Key, ActiveCall]) -> ActiveCall | None:
        """Return the call for a step that was not published; None unless it can run here at once."""
        if step.delay or step.queue not in self._routes or key_of(step.message) in flight:
            return None
        delivery = Delivery(
            tag=(0, 0), queue=step.queue, message=step.message, redelivered=False, deliveries=0
        )
        for item in self.sort([delivery], flight).run:
            item.tags, item.outbox_entry = [], step
            return item
        return None

    def _place(self, item: ActiveCall, delivery: Delivery, found: TriagedBatch) -> None:
        message = delivery.message
        if message.hops > MAX_HOPS:
            found.refused.append((item, _CYCLE))
        elif self._ended.covers(message):
            found.ended.append(item)
        elif is_join(item):
            found.arrive.append(item)
        elif message.content_type == ABSENT:
            found.absent.append(item)
        elif item.may_be_duplicate:
            found.look.append(item)
        else:
            found.run.append(item)

    def _place_broken(self, broken: Broken, route: Route | None, found: TriagedBatch) -> None:
        if route is None:
            found.unbound.append(broken.tag)
        else:
            item, failure = self._broken(broken, route)
            found.calls[key_of(item.message)] = item
            found.refused.append((item, failure))

    def _broken(self, broken: Broken, route: Route) -> tuple[ActiveCall, Failure]:
        # The same bytes from the same queue get the same id, so that a redelivery is not a second call.
        call_id = CallId(derived_id("broken", broken.queue, broken.body.hex()))
        message = Message.first(call_id, Value(broken.body))
        item = ActiveCall([broken.tag], message, route, self._clock.now())
        return item, Failure(type="malformed", message=broken.reason)

    def _route(
        self, assignment: Assignment, socket: Socket, queue: str, inbound: Plug | None
    ) -> Route:
        outbound = tuple(p for p in assignment.outbound if p.spec.source == socket.name)
        return Route(
            network=self._identity.network,
            worker=self._identity.worker,
            agent=self._identity.agent,
            processor=assignment.processor,
            socket=socket,
            queue=queue,
            outbound=outbound,
            gathering=assignment.gathering,
            inbound=inbound,
            waits=_waits(assignment, socket),
            generator=assignment.generators.get(inbound.spec.gather, "") if inbound else "",
            extras=call_extras(assignment.processor.spec, socket, outbound),
        )


def _waits(assignment: Assignment, socket: Socket) -> tuple[str, ...]:
    if not socket.spec.wait_all:
        return ()
    return tuple(plug.name for plug in assignment.inbound if plug.spec.target == socket.name)
