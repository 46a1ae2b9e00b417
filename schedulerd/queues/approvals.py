"""Returns approvals, events and their waits to their queues after a decision or a timeout."""

from math import inf

from flowctl.base.failpoints import reach
from flowctl.model.addresses import QueueName, network_of, socket_of
from flowctl.model.calls.awaited_events import socket_pair
from flowctl.model.ids import CallId
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.queues.outbox import publish
from schedulerd.queues.queue_progress import QueueProgress

FORGET_INTERVAL = 600.0
"""Seconds for which a late user may still learn who has decided."""


class DecidedCalls:
    """Releases the calls of approvals, and deletes the decisions of those that have ended.

    Without an approval or event in any network, it only deletes the decisions that are left, once.
    """

    def __init__(self, control: Control, flow_cache: FlowCache) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._revision: int | None = None
        self._sockets: list[QueueName] = []
        self._events: list[QueueName] = []
        self._partners: dict[QueueName, QueueName] = {}
        """The socket of the events for each socket of waits, and the reverse."""
        self._progress: dict[QueueName, QueueProgress] = {}
        """For each socket whose timeouts are postponed: that of the queues of its partner."""
        self._forget_at = control.clock.monotonic() + FORGET_INTERVAL
        self._may_have_decisions = True

    def run(self) -> int:
        """Release some calls, and return their number."""
        sockets = self._approval_sockets()
        self._forget_ended(has_approvals=bool(sockets))
        if not sockets:
            return 0
        approvals = self._control.store.traffic.approvals
        if self._events:
            approvals.end_reservations(self._events)
        if late := self._timed_out(sockets):
            approvals.expire(late)
        if (decided := approvals.unreleased()) and (messages := approvals.release(decided)):
            reach("approval.released")
            publish(self._control, messages)
        return len(decided)

    def seconds_left(self) -> float:
        """Return the seconds until the next timeout of an approval; infinity if there is none."""
        sockets = [socket for socket in self._approval_sockets() if socket not in self._progress]
        now = self._control.clock.now()
        totals = self._control.store.traffic.waits.totals(sockets, ()) if sockets else []
        waits = ((total.due_at - now).total_seconds() for total in totals if total.due_at)
        return max(0.0, min(waits, default=inf))

    def _timed_out(self, sockets: list[QueueName]) -> list[CallId]:
        """Return some calls whose timeout has passed, and whose partner cannot be on its way."""
        approvals = self._control.store.traffic.approvals
        # After an error, all checks begin again: workers may have had the same outage.
        earlier, self._progress = self._progress, {}
        timed_out = []
        for socket, late in approvals.late(sockets).items():
            if (partner := self._partners.get(socket)) is None:
                timed_out += late
                continue

            progress = earlier.get(socket) or QueueProgress(self._control, partner)
            flows = self._flow_cache.fresh()
            if progress.has_arrived(self._queues_of(partner), {*flows.priorities, *flows.switches}):
                timed_out += approvals.late([socket], progress.sent_until).get(socket, [])
            else:
                self._progress[socket] = progress
        return timed_out

    def _queues_of(self, socket: QueueName) -> list[QueueName]:
        """Return the queues of a socket and of its plugs."""
        flows = self._flow_cache.fresh()
        return [
            queue
            for queue, target in flows.targets.items()
            if (flows.consumers[queue][0], target) == (network_of(socket), socket_of(socket))
        ]

    def _forget_ended(self, *, has_approvals: bool) -> None:
        self._may_have_decisions |= has_approvals
        now = self._control.clock.monotonic()
        if self._may_have_decisions and now >= self._forget_at:
            self._control.store.traffic.approvals.forget_ended()
            self._forget_at = now + FORGET_INTERVAL
            self._may_have_decisions = has_approvals

    def _approval_sockets(self) -> list[QueueName]:
        flows = self._flow_cache.fresh()
        if flows.revision != self._revision:
            self._sockets = list(flows.holding)
            self._events = [socket.queue for socket in flows.sockets if socket.spec.named_by]
            self._partners = dict(map(socket_pair, self._events))
            self._partners |= {waits: events for events, waits in self._partners.items()}
            self._revision = flows.revision
        return self._sockets
