"""The tasks of the leading scheduler that move messages, each as a thread with the interval of the daemon."""

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from math import inf

from flowctl.errors import PublishFailed, Unavailable
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from flowctl.services.runs.request_passes import RequestPasses
from flowctl.state.db.fields import micros
from schedulerd.policy import Policy
from schedulerd.queues import outbox, unrun_calls
from schedulerd.queues.approvals import DecidedCalls
from schedulerd.schedules.cron import Cron
from schedulerd.timer import RETRY_DELAY
from tests.simulation.workers.stepping import Process, Threads

_NO_TERM = 0
_TIMERS_INTERVAL = 0.5
_OUTBOX_INTERVAL = 2.0
_LEASES_INTERVAL = 5.0
_AGE = Policy().sweep_after


def connection_of(control: Control) -> sqlite3.Connection:
    """Return the connection to the database that all processes share."""
    session = control.store._database._session()
    if session.connection is None:
        session.connect()
    return session.connection


class SchedulerProcess(Process):
    can_crash = True

    def __init__(self, threads: Threads, control: Control, on_crash: Callable[[], None]) -> None:
        self._control = control
        self._on_crash = on_crash
        self._flows = FlowCache(control)
        self._timers = Dispatcher(control)
        self._cancelled = CancelledTimers(control)
        self._decided = DecidedCalls(control, self._flows)
        self._unrun = unrun_calls.UnrunCalls(control, self._flows)
        self._claims = outbox.LeasedCalls(control)
        self._sweeps = outbox.Sweeps(control, self._flows)
        self._cron = Cron(control, self._flows, _NO_TERM)
        self._requests = RequestPasses(control, settling=0.0)
        tasks = (
            self._fire_timers,
            self._fire_schedules,
            self._publish_unsent,
            self._follow_leases,
            self._end_unrun,
        )
        self._threads = [threads.start(self, partial(self._run, task)) for task in tasks]
        self.announce_change()

    def enter(self) -> None:
        self._control.store.traffic.outbox.set_publisher("")

    def crash(self) -> None:
        self._on_crash()

    def announce_change(self) -> None:
        """Do what the daemon does after a change of the desired state."""
        self._flows.revision()
        self._control.broker.declare(self._flows.fresh().queues)
        for follower in self._threads[:2]:
            follower.wake()

    def _run(self, task: Callable[[], float]) -> float:
        try:
            pause = task()
        except Unavailable:
            pause = RETRY_DELAY
        return pause + self._control.clock.monotonic()

    def _has_row(self, rows: str, *values: object) -> bool:
        """Look for the work of a task first: its own query takes a hundred times as long."""
        return bool(
            connection_of(self._control).execute(f"SELECT 1 FROM {rows}", values).fetchone()
        )

    # Each task returns the seconds until it runs again.

    def _fire_timers(self) -> float:
        # Not a further thread, which would change the order of the steps of every seed.
        if self._has_row("tag_request"):
            self._requests.run()
        self._cancelled.run(self._flows.fresh().revision)
        until_due = self._timers.run()
        return min(until_due, 0.0 if self._decided.run() else _TIMERS_INTERVAL)

    def _fire_schedules(self) -> float:
        is_declared = any(socket.spec.schedule for socket in self._flows.fresh().sockets)
        if not (is_declared or self._has_row("schedule")):
            return inf
        self._cron.fire(self._control.clock.now())
        return self._cron.rest(self._control.clock.now())

    def _publish_unsent(self) -> float:
        now = self._control.clock.now()
        if self._has_row("outbox WHERE created_at < ?", micros(now - timedelta(seconds=_AGE))):
            with suppress(PublishFailed):  # a full queue; the messages stay in the outbox
                self._sweeps.run(now, _AGE)
        return _OUTBOX_INTERVAL

    def _follow_leases(self) -> float:
        if self._has_row("call WHERE status = 'running'"):
            self._control.store.traffic.owners.reset_unattended()
        if self._has_row("call_owner WHERE queue != ''"):
            self._claims.reissue(self._control.clock.now())
        return _LEASES_INTERVAL

    def _end_unrun(self) -> float:
        self._unrun.run()
        return unrun_calls.INTERVAL
