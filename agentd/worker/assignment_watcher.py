"""Watches the assignment of this worker and its queues, and renews what it holds.

Runs in the committer's thread, so that a worker needs only one database connection.
"""

from __future__ import annotations

import logging
import os
import random
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path

from msgspec.structs import replace

from agentd.execution.identity import Identity
from agentd.execution.worker_timeouts import current
from agentd.host.hidden_gpus import hide_gpus
from agentd.worker.backup_reports import BackupReporter
from agentd.worker.provided_queues import provide
from flowctl.broker.base import QueueSpec
from flowctl.clock import host_offset
from flowctl.errors import FlowError, Unavailable
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.networks.flow import Plug, Task
from flowctl.process.workers import agent_heartbeat
from flowctl.services.control import Control
from flowctl.services.queues import queues

log = logging.getLogger(__name__)

_TIMEOUTS = current()
CLAIM_LEASE = timedelta(seconds=_TIMEOUTS.claim_lease)
_RENEW_INTERVAL = CLAIM_LEASE.total_seconds() / 4
_REREAD_INTERVAL = 15.0
DECLARE_AFTER = 5.0
"""Seconds after which a worker that may have been started for a message declares its existing queues."""
RECALL_INTERVAL = 6 * 3600.0
"""Seconds after which a worker forgets deleted cancellations, for which it reads all others again."""
TICK, REST = 0.25, 2.0
"""Seconds between reads of the state: without and with notifications by the agent."""
_AGENT_TIMEOUT = 5.0
"""Seconds after its last heartbeat for which an agent is expected to send notifications."""
ORPHAN_AFTER = _TIMEOUTS.orphan_after
"""Seconds without a heartbeat of its agent after which a worker exits."""


class AssignmentWatcher:
    """Reports changes of the assignment to the worker, after its queues were declared.

    `prepare` gets the first assignment before that, so that the code is loaded meanwhile.
    """

    def __init__(
        self,
        control: Control,
        identity: Identity,
        assign: Callable[[Assignment | None], None],
        drop: Callable[[Sequence[str], int, bool], None],
        on_error: Callable[[str], None],
        *,
        release: str = "",
        is_notified: bool = False,
        prepare: Callable[[Assignment], None] | None = None,
    ) -> None:
        self._control = control
        self._identity = identity
        self._assign, self._prepare = assign, prepare
        self._drop = drop
        self._dropped = 0
        self._recalled = control.clock.monotonic() - random.uniform(0, RECALL_INTERVAL)
        """When all cancellations were read; first a random time, so that workers do not read them together."""
        self._confirmation = Confirmation(
            worker=identity.worker, pid=os.getpid(), network=identity.network,
            deployment=identity.deployment, position=0, release=release,
        )  # fmt: skip
        self._confirmed: tuple[int, float] | None = None
        """The position that was confirmed last, and when."""
        self._on_error = on_error
        self._backups = BackupReporter(control, identity)
        self.on_check: Callable[[Assignment | None], None] = lambda _assignment: None
        """Called in this thread at each check, and before an assignment is reported."""
        self._revision = -1
        self._listed = 0.0
        self._renewed = 0.0
        self._reported = ""
        self._last: Assignment | None = None
        self._prepared: tuple[int, Assignment] | None = None
        """The assignment that `prepare` got, and the revision before it was read."""
        self._declared: list[QueueSpec] = []
        self._tasks: tuple[Task, ...] | None = None
        self._is_notified = is_notified
        self._is_abandoned = False
        self._alone = 0.0
        """Seconds without a heartbeat of the agent, counting only time in which this worker ran."""
        self._ticked = control.clock.monotonic()

    @property
    def pace(self) -> float:
        """Seconds until the next check if no notification arrives."""
        silence = self._silence()
        relies = (
            self._is_notified
            and not self._reported
            and silence is not None
            and silence < _AGENT_TIMEOUT
        )
        return REST if relies else TICK

    @property
    def may_end(self) -> bool:
        """Whether the agent runs, and starts a worker for the next message if this one ends."""
        return self.pace == REST

    def tick(self) -> None:
        """Check for changes; errors are reported, never raised."""
        if not self._is_abandoned and self._is_orphan():
            log.warning("no heartbeat of the agent for %.0f s", ORPHAN_AFTER)
            self._is_abandoned = True
            self._assign(None)
        try:
            self._prepare_once()
            self._renew()
            self._confirm()  # before the first read of cancellations: see `flowctl.state.fleet.worker_reports`
            self._follow()
            self.on_check(self._last)
            self._save_tasks()
        except Unavailable as error:
            self._report(str(error))
        except FlowError as error:
            if str(error) != self._reported:
                log.error("%s", error)
            self._report(str(error))
        else:
            self._report("")

    def _report(self, why: str) -> None:
        if why != self._reported:
            self._reported = why
            self._on_error(why)

    def _is_orphan(self) -> bool:
        """Return whether no agent would restart or stop this worker any more.

        The calendar alone is not enough: the clock may have been set, or this host may have slept.
        """
        now = self._control.clock.monotonic()
        passed, self._ticked = now - self._ticked, now
        silence = self._silence()
        is_silent = silence is not None and silence > _AGENT_TIMEOUT
        self._alone = self._alone + min(passed, _AGENT_TIMEOUT) if is_silent else 0.0
        return self._alone > ORPHAN_AFTER

    def _silence(self) -> float | None:
        """Return the seconds since the last heartbeat of the agent.

        None if there never was one: then the worker was started by hand.
        """
        try:
            seen = agent_heartbeat(Path(self._identity.status).parent).stat().st_mtime
        except OSError:
            return None
        clock = self._control.clock
        return clock.now().timestamp() + host_offset(clock) - seen

    def show_tasks(self, tasks: tuple[Task, ...]) -> None:
        """Record the functions that the executors found."""
        self._tasks = tasks

    def _save_tasks(self) -> None:
        if self._tasks is not None and self._last is not None:
            tasks, processor = self._tasks, self._last.processor.name
            self._control.store.flows.save_tasks(self._identity.network, processor, tasks)
            if self._tasks is tasks:  # else executors have reported others meanwhile
                self._tasks = None

    def _prepare_once(self) -> None:
        if self._prepare is None:
            return
        revision = self._control.store.revision()
        if (assignment := self._read()) is not None:
            self._prepared = revision, assignment
            self._prepare(assignment)
            if assignment.processor.spec.idle_after:  # a sender may be waiting already
                self._control.broker.prepare_replies()
        self._prepare = None

    def _read(self) -> Assignment | None:
        mine = self._identity
        found = self._control.store.fleet.assignment(mine.deployment, mine.network)
        return found and hide_gpus(found, self._control, mine)

    def _follow(self) -> None:
        now = self._control.clock.monotonic()
        revision = self._control.store.revision()
        is_quiet = revision == self._revision and now - self._listed < _REREAD_INTERVAL
        if is_quiet and not self._backups.is_pending:
            return
        prepared, self._prepared = self._prepared, None
        assignment = prepared[1] if prepared and prepared[0] == revision else self._read()
        self.on_check(assignment)
        self._backups.answer(assignment)
        self._follow_ends()  # first: new queues are missing while no scheduler declares them
        if assignment is not None and not self._provide(assignment):
            now += DECLARE_AFTER - _REREAD_INTERVAL
        if assignment != self._last or self._revision < 0:
            self._assign(assignment)
        if assignment and (self._last is None or _reported(assignment) != _reported(self._last)):
            reports = self._control.store.worker_reports
            reports.report_plugs(self._confirmation, *_reported(assignment))
        self._last, self._revision, self._listed = assignment, revision, now

    def _provide(self, assignment: Assignment) -> bool:
        """Make sure that the queues exist; return False if they still have to be declared."""
        needed = needed_queues(assignment)
        if (
            needed == self._declared
            and self._last
            and self._last.priorities == assignment.priorities
        ):
            return True
        if self._revision < 0 and assignment.processor.spec.idle_after:
            # A sender may be waiting, and declaring takes many more requests.
            names = {spec.name for spec in needed}
            if names == self._control.broker.depth(names).keys():
                return False
        if other := provide(self._control, needed):
            log.warning(
                "%s; the worker keeps its present queues until the scheduler replaces this one",
                other,
            )
        self._declared = needed
        return True

    def confirm(self, position: int) -> None:
        """Confirm at the next tick that this worker starts none of the calls cancelled up to a position."""
        self._confirmation = replace(self._confirmation, position=position)

    def _confirm(self) -> None:
        """Record a new position, or the same again before its record expires."""
        now, found = self._control.clock.monotonic(), self._confirmation
        if self._confirmed is not None:
            position, at = self._confirmed
            if position == found.position and now - at < _RENEW_INTERVAL:
                return
        self._control.store.worker_reports.confirm(found, CLAIM_LEASE.total_seconds())
        self._confirmed = found.position, now

    def _follow_ends(self) -> None:
        """Read the new cancellations, and sometimes all of them, because old ones are deleted."""
        traffic, now = self._control.store.traffic, self._control.clock.monotonic()
        is_all = now - self._recalled >= RECALL_INTERVAL
        position, ended = traffic.cancels.cancelled_after(
            0 if is_all else self._dropped, self._identity.network
        )
        if is_all:
            self._recalled = now
        if is_all or position > self._dropped:
            self._dropped = max(position, self._dropped)
            self._drop(ended, self._dropped, is_all)

    def _renew(self) -> None:
        now = self._control.clock.monotonic()
        if now - self._renewed < _RENEW_INTERVAL:
            return
        owners, worker = self._control.store.traffic.owners, self._identity.worker
        if self._renewed:
            owners.renew(worker, CLAIM_LEASE.total_seconds())
        else:  # found before the first assignment, they belong to a dead worker of the same name
            owners.release_all(worker)
        self._renewed = now


def _reported(assignment: Assignment) -> tuple[tuple[Plug, ...], tuple[str, ...]]:
    """Return what a worker reports as read: its outbound plugs and its paused sockets."""
    return assignment.outbound, assignment.processor.paused_sockets


def needed_queues(assignment: Assignment) -> list[QueueSpec]:
    """Return all queues that a worker of this assignment reads or writes."""
    sockets = (*assignment.sockets, *assignment.targets)
    specs = queues.specs_of(sockets, (*assignment.inbound, *assignment.outbound))
    return list({spec.name: spec for spec in specs}.values())
