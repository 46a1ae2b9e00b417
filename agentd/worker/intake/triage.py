"""Turns deliveries into calls; those that are no new call are acknowledged, returned or refused.

Each queue has a `CallRoute`, and a further physical queue (`QUEUE:high`) for each other priority
that is used. `flight` has the calls that are in the worker already.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from math import inf
from operator import attrgetter

from msgspec import Struct, structs

from agentd.execution.identity import Identity
from agentd.worker.applications.registry import new_call
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.call.builtin_processors import call_extras
from agentd.worker.call.routing import CallRoute
from agentd.worker.intake.consumer import CALLS, GATHERS, ranked_lane
from flowctl.base.clock import Clock
from flowctl.broker.base import Broken, Delivery
from flowctl.broker.replies import is_reply
from flowctl.model.addresses import QueueName, SocketName, priority_queue
from flowctl.model.calls.keyed_inputs import has_other_arguments
from flowctl.model.calls.messages import Failure, Message, Outgoing, rank_of
from flowctl.model.calls.tickets import is_gathered_value
from flowctl.model.calls.values import Value
from flowctl.model.cluster.placement import Assignment
from flowctl.model.ids import CallId, derived_id
from flowctl.model.networks.flow import Plug, Processor, Socket

log = logging.getLogger(__name__)
_MICROSECOND = timedelta(microseconds=1)
_LANE_CHANGE = 0.5
"""Seconds for which a queue that changes its lane is not consumed.

Meanwhile RabbitMQ requeues what it had sent to the former lane.
"""

Key = tuple[CallId, int]
key_of: Callable[[Message], Key] = attrgetter("id", "attempt")
"""Return the key of one execution; a retry is a separate one, and may arrive very early."""


def local_delivery(outgoing: Outgoing) -> Delivery:
    """Return the delivery of a message that reaches its worker without a broker."""
    return Delivery(
        tag=(0, 0), queue=outgoing.queue, message=outgoing.message, redelivered=False, deliveries=0
    )


class TriagedBatch(Struct):
    """A batch of deliveries, sorted by what to do with each."""

    calls: dict[Key, ActiveCall] = {}
    """The new calls, for their admission."""
    unreadable: list[tuple[ActiveCall, Failure]] = []
    """Deliveries that are no message: to be refused."""
    duplicates: list[tuple[int, int]] = []
    """Deliveries of calls that this worker already holds, and replies: to be acknowledged."""
    rivals: list[ActiveCall] = []
    """Deliveries of a call that this worker holds with other arguments, or as another attempt."""
    unbound: list[tuple[int, int]] = []
    """Deliveries of queues that this worker no longer serves: to be returned."""

    def add_repeat(self, held: ActiveCall, delivery: Delivery) -> None:
        """Add another delivery of a call that the worker holds."""
        if held.state is CallState.STORING:
            # It may be the stored message itself, which a decision or cancellation has released.
            held.deferred_tags += (delivery.tag,)
            return
        if has_other_arguments(held.message, delivery.message):
            self.rivals.append(new_call(delivery, held.route, held.received_at))
        else:
            self.duplicates += held.merge(delivery)


class Triage:
    """Maps queues to sockets, as of the last assignment."""

    def __init__(
        self, identity: Identity, clock: Clock, has_accounts: Callable[[], bool] = lambda: False
    ) -> None:
        self._identity = identity
        self._clock = clock
        self._has_accounts = has_accounts
        self.routes: dict[QueueName, CallRoute] = {}
        """By the queue, or the part of one, that is consumed."""
        self.separate: frozenset[str] = frozenset()
        """The sockets with a separate lane."""
        self.unloaded: set[str] = set()
        """New functions, whose queues wait.

        Without its parameters, a join would run with one argument.
        """
        self.canary_tasks: frozenset[str] = frozenset()
        """Those of them that a canary has loaded, and runs."""
        self.blocked: dict[str, float] = {}
        """The sockets that have waited for a full queue, and when they get a separate lane."""
        self.lanes_due = inf
        """When `lanes` changes for the last of them."""
        self._waiting: set[str] = set()
        self._has_several_sockets = False

    def assign(self, assignment: Assignment) -> None:
        """Set the sockets and plugs of the assignment.

        A paused socket gets no routes, unless its calls are held: RabbitMQ would shuffle the
        returned ones.
        """
        self.separate = _sockets_with_lanes(assignment)
        self._has_several_sockets = len(assignment.sockets) > 1

        sockets = {s.name: s for s in assignment.sockets if s.spec.has_partitions or not s.paused}
        routes: dict[QueueName, CallRoute] = {
            s.queue: self._route(assignment, s, s.queue, None) for s in sockets.values()
        }
        for plug in assignment.inbound:
            if target := sockets.get(SocketName(plug.spec.target)):
                routes[plug.queue] = self._route(assignment, target, plug.queue, plug)

        for queue, priorities in assignment.priorities.items():
            if queue not in routes:
                continue
            for priority in priorities:
                routes[priority_queue(queue, priority)] = replace(
                    routes[queue], rank=rank_of(priority)
                )

        for part, successors in assignment.successors.items():
            if part in routes:
                routes |= dict.fromkeys(successors, routes[part])

        self.routes = routes

    def queues(self) -> set[QueueName]:
        """Return the queues to consume."""
        return set(self.routes)

    def lanes(self) -> dict[QueueName, str]:
        """Return the subscription of the `Consumer` for each queue."""
        now = self._clock.monotonic()
        lanes = {}
        for queue, route in sorted(self.routes.items(), key=lambda entry: entry[1].rank):
            lane = lane_of(route)
            socket = route.socket.name
            if socket in self.blocked and lane != socket and self._has_several_sockets:
                if now < self.blocked[socket]:
                    continue
                lane = f"{lane}:{socket}"
            elif lane == GATHERS and (route.socket.spec.rate or route.processor.spec.rate):
                lane = f"{lane}:{socket}"  # the rate may have to narrow it
            lanes[queue] = ranked_lane(lane, route.rank)
        return self.of_loaded(lanes)

    @property
    def missing_tasks(self) -> set[str]:
        """The functions that no executor of this worker can run yet."""
        return self.unloaded - self.canary_tasks

    def of_loaded(self, lanes: Mapping[QueueName, str]) -> dict[QueueName, str]:
        """Return lanes without the queues of these functions."""
        missing = self.missing_tasks
        waiting = {
            queue for queue, route in self.routes.items() if route.socket.spec.task in missing
        }
        return {queue: lane for queue, lane in lanes.items() if queue not in waiting}

    def set_waiting(self, sockets: set[str]) -> bool:
        """Set the sockets that wait for a full queue now; return whether `lanes` has changed."""
        self._waiting = sockets
        if new := sockets - self.blocked.keys():
            self.lanes_due = self._clock.monotonic() + _LANE_CHANGE
            self.blocked |= dict.fromkeys(new, self.lanes_due)
        return bool(new)

    def stopped_queues(self) -> set[QueueName]:
        """Return the queues of the sockets that wait for a full queue now."""
        return {queue for queue, route in self.routes.items() if route.socket.name in self._waiting}

    def sort(
        self,
        batch: Sequence[Delivery | Broken],
        flight: Mapping[Key, ActiveCall],
        delivered: float = 0.0,
    ) -> TriagedBatch:
        """Sort a batch by what happens to each delivery; it arrived at monotonic `delivered`."""
        triaged = TriagedBatch()
        placed = triaged.calls
        received_at = self._clock.now()

        for delivery in batch:
            route = self.routes.get(delivery.queue)
            if isinstance(delivery, Broken):
                self._place_broken(delivery, route, triaged)
                continue

            # Without accounts, every sender may call this socket anyway.
            if is_reply(delivery.message) and self._has_accounts():
                log.warning("dropped a reply that was sent to queue %s", delivery.queue)
                triaged.duplicates.append(delivery.tag)
                continue

            key = key_of(delivery.message)
            held = flight.get(key) or placed.get(key)
            if held is not None and _is_second_send(held, delivery.message):
                delivery = _as_own_call(delivery)
                key = key_of(delivery.message)
                held = flight.get(key) or placed.get(key)

            if held is not None:
                triaged.add_repeat(held, delivery)
            elif route is None:
                triaged.unbound.append(delivery.tag)
            elif _has_twin(delivery, flight, placed):
                triaged.rivals.append(new_call(delivery, route, received_at))
            else:
                route = self._gather_route(route, delivery.message)
                placed[key] = call = new_call(delivery, route, received_at)
                call.delivered = delivered
                # Listings keep their order; to read the clock takes longer.
                received_at += _MICROSECOND

        return triaged

    def _gather_route(self, direct: CallRoute, value: Message) -> CallRoute:
        """Return the route for a value of a gather that was moved to the queue of a socket.

        It is `direct` for any other message, and if no plug gathers the value.
        """
        if direct.inbound or not is_gathered_value(value):
            return direct

        for route in self.routes.values():
            plug = route.inbound
            is_gather = plug and plug.spec.gather and route.socket.name == direct.socket.name
            if plug and is_gather and plug.name in route.tickets(value).carried:
                return route
        return direct

    def eager(self, step: Outgoing, flight: Mapping[Key, ActiveCall]) -> ActiveCall | None:
        """Return the call for an unpublished step; None unless it is new, due and served here."""
        route = self.routes.get(step.queue)
        if route is None or step.delay or route.socket.spec.rate or key_of(step.message) in flight:
            return None
        if route.socket.spec.at_most_once:  # it is looked up, and may then need its queue
            return None
        if route.socket.name in self.blocked:  # it would keep a delivery of another socket waiting
            return None
        if step.message.priority and rank_of(step.message.priority) != route.rank:
            return None
        call = new_call(local_delivery(step), route, self._clock.now())
        call.tags = []
        call.outbox_entry = step
        return call

    def _place_broken(self, broken: Broken, route: CallRoute | None, triaged: TriagedBatch) -> None:
        if route is None:
            triaged.unbound.append(broken.tag)
            return
        # The same bytes from the same queue get the same id, so that a redelivery is not a second
        # call.
        call_id = CallId(derived_id("broken", broken.queue, broken.body.hex()))
        message = Message.first(call_id, Value(broken.body))
        call = ActiveCall([broken.tag], message, route, self._clock.now())
        call.move(CallState.ENDED)
        triaged.unreadable.append((call, Failure(type="malformed", message=broken.reason)))

    def _route(
        self, assignment: Assignment, socket: Socket, queue: QueueName, inbound: Plug | None
    ) -> CallRoute:
        outbound = tuple(p for p in assignment.outbound if p.spec.source == socket.name)
        route = CallRoute(
            network=self._identity.network,
            worker=self._identity.worker,
            agent=self._identity.agent,
            processor=assignment.processor,
            socket=socket,
            queue=queue,
            outbound=outbound,
            collectors=assignment.collectors,
            inbound=inbound,
            waits=_waits(assignment, socket),
            plugged=frozenset(
                plug.spec.argument for plug in assignment.inbound if plug.spec.target == socket.name
            ),
            linked=assignment.linked.get(socket.name, frozenset()),
            extras=call_extras(assignment.processor.spec, socket, outbound),
            queues=assignment.queues,
            tagging=assignment.tagging,
            names=assignment.names,
            priority=(priority := socket.default_priority(inbound)),
            rank=rank_of(priority),
            has_lane=socket.name in self.separate,
        )
        return _with_canary(route, assignment.canary.processor) if assignment.canary else route


def _has_twin(delivery: Delivery, *held: Mapping[Key, ActiveCall]) -> bool:
    """Return whether a repeated delivery meets the attempt before or after it in this worker.

    If a worker dies between a claim and its acknowledgement, the message returns, and so does the
    claim, as the next attempt. Their lease keeps only other workers from running both. An
    attempt that has ended counts too, because its outcome may not be on record yet.
    """
    if not (delivery.redelivered or delivery.message.again):
        return False

    call_id, attempt = key_of(delivery.message)
    return any((call_id, attempt + step) in calls for calls in held for step in (-1, 1))


def _is_second_send(held: ActiveCall, message: Message) -> bool:
    """Return whether a message is another send of a task ID, which Celery would run too.

    Its sender could not know of the first send, because a waiting call may have no record.
    """
    if not held.route.processor.spec.source.celery or message.sent_at == held.message.sent_at:
        return False
    may_be_copy = (
        one.again or one.keyed or one.scheduled or one.reason for one in (held.message, message)
    )
    return not any(may_be_copy)


def _as_own_call(delivery: Delivery) -> Delivery:
    """Return a delivery with another call ID, which is the same for each copy of its message."""
    message = delivery.message
    call_id = CallId(derived_id("second send", message.id, str(message.sent_at)))
    return structs.replace(delivery, message=structs.replace(message, id=call_id))


def _with_canary(route: CallRoute, processor: Processor) -> CallRoute:
    """Return a route that also has the settings of a canary, if the canary has its socket."""
    for spec in processor.spec.sockets:
        if spec.name == route.socket.spec.name:
            # Executors know only the timeout of the stable processor.
            timeout = processor.spec.timeout if spec.timeout is None else spec.timeout
            socket = structs.replace(route.socket, spec=structs.replace(spec, timeout=timeout))
            return replace(route, canary=replace(route, processor=processor, socket=socket))
    return route


def lane_of(route: CallRoute) -> str:
    """Return the lane of a queue, apart from its priority."""
    if route.inbound and route.inbound.spec.gather:
        return GATHERS
    return route.socket.name if route.has_lane else CALLS


def _sockets_with_lanes(assignment: Assignment) -> frozenset[str]:
    """Return the names of the sockets that have a separate lane."""
    sockets = assignment.sockets
    names: set[str] = {socket.name for socket in sockets if socket.spec.rate or socket.spec.batch}
    if len(sockets) > 1:
        names |= {socket.name for socket in sockets if socket.spec.queue.max_length}
        names |= {plug.spec.target for plug in assignment.inbound if plug.spec.queue.max_length}
    return frozenset(names)


def _waits(assignment: Assignment, socket: Socket) -> tuple[str, ...]:
    if not socket.spec.wait_all:
        return ()
    return tuple(plug.name for plug in assignment.inbound if plug.spec.target == socket.name)
