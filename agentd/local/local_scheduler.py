"""Runs the steps of the scheduler for a local run, and reports when the next one is due."""

from contextlib import suppress
from math import inf

from agentd.local.local_control import LocalControl
from flowctl.errors import PublishFailed
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from flowctl.services.queues import parking, unrun_calls
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from flowctl.services.runs.request_passes import RequestPasses
from schedulerd.queues import outbox
from schedulerd.queues.approvals import DecidedCalls
from schedulerd.schedules.cron import Cron

_NO_TERM = 0
"""The term of a database in which no scheduler has ever led."""


class LocalScheduler:
    """Fires timers and schedules, and ends what has timed out, expired or was cancelled."""

    def __init__(self, local: LocalControl) -> None:
        self._control = control = local.control
        self._broker = local.broker
        self._flows = FlowCache(control)
        self._timers = Dispatcher(control)
        self._cancelled = CancelledTimers(control)
        self._decided = DecidedCalls(control, self._flows)
        self._cron = Cron(control, self._flows, _NO_TERM)
        self._tag_requests = RequestPasses(control, settling=0.0)
        self._declared = -1
        self.due_in = inf
        """Seconds after the last `run` until something other than a schedule is due."""

    def declare_queues(self) -> CachedFlows:
        """Declare the queues of all networks, and return the networks."""
        self._flows.revision()
        model = self._flows.fresh()
        if model.revision != self._declared:
            self._broker.declare(model.queues)
            self._declared = model.revision
        return model

    def run(self) -> None:
        """Do all that is due, except for schedules."""
        control = self._control
        self._tag_requests.run_all()
        deadlines = unrun_calls.enforce_deadlines(control)
        model = self.declare_queues()
        parking.park_from_broker(control, self._broker.expire())
        self._cancelled.run(model.revision)
        decisions = 0.0 if self._decided.run() else self._decided.seconds_left()
        joins = self._end_overdue_values(model)
        with suppress(PublishFailed):  # a full queue; the messages stay in the outbox
            outbox.sweep(control, self._flows, control.clock.now(), 0.0)
        timers = self._timers.run()
        self.due_in = min(timers, decisions, joins, deadlines, self._broker.seconds_to_expiry())

    def fire_schedules(self) -> float:
        """Send the due calls of schedules; return the seconds until the next due time."""
        now = self._control.clock.now()
        self._cron.check_runs()
        self._cron.fire(now)
        while self._cron.can_release:
            self._cron.fire(now)
        return self._cron.seconds_to_due_time(now)

    def _end_overdue_values(self, model: CachedFlows) -> float:
        """Return the seconds until the next value of a join times out."""
        joins = self._control.store.traffic.joins
        waits = (
            unrun_calls.end_overdue_values(self._control, socket)
            for socket in model.sockets
            if socket.spec.join.timeout and joins.first_values(socket.queue, 1)
        )
        return min(waits, default=inf)
