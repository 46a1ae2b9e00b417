"""Watches the assignment of this worker and its queues, and renews what it holds.

The assignment is read again when the revision has risen. Each `tick` also renews the leases of the
worker's calls, and follows cancellations.

Runs in the committer's thread, so that a worker needs only one database connection.
"""

import logging
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path

from agentd.execution.identity import Identity
from agentd.execution.worker_timeouts import current
from agentd.host.hidden_gpus import hide_gpus
from agentd.worker.agent_signs import AgentSigns
from agentd.worker.backup_reports import BackupReporter
from agentd.worker.cancellation_watch import CancellationWatch
from agentd.worker.command_mailbox import CommandMailbox
from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable, FlowError, QueueMismatch, Unavailable
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.revisions import are_only_cancellations
from flowctl.model.networks.flow import Plug, Task
from flowctl.services.cluster import fleet
from flowctl.services.control import Control
from flowctl.services.queues import queues

log = logging.getLogger(__name__)

_TIMEOUTS = current()
CLAIM_LEASE = timedelta(seconds=_TIMEOUTS.claim_lease)
_RENEW_INTERVAL = CLAIM_LEASE.total_seconds() / 4
_REREAD_INTERVAL = 15.0
"""Seconds between reads of an unchanged assignment while the worker polls."""
_RESTING_INTERVAL = 300.0
"""The same while it rests."""
DECLARE_AFTER = 5.0
"""Seconds after which a worker that may have started for a message checks its existing queues."""
TICK = 0.25
"""Seconds between reads of the state without notifications by the agent."""
REST = 2.0
"""The same with them."""
ORPHAN_AFTER = _TIMEOUTS.orphan_after
"""Seconds without a heartbeat of its agent after which a worker exits."""


class AssignmentWatcher:
    """Reports changes of the assignment to the worker, once its queues exist.

    `prepare` gets the first assignment before that, so that the code is loaded meanwhile.
    """

    mailbox: CommandMailbox | None = None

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
        self._assign = assign
        self._prepare = prepare
        self._cancellations = CancellationWatch(
            control, identity, drop, release=release, lease=CLAIM_LEASE.total_seconds()
        )
        self._on_error = on_error
        self._backups = BackupReporter(control, identity)
        self.has_leases: Callable[[], bool] = lambda: True
        """Returns whether the worker may have leases to renew."""

        self.agent = AgentSigns(
            control.clock, Path(identity.status).parent, is_notified=is_notified
        )
        self._wakeups = self._changes = 0
        """Those of the agent that preceded the last read."""

        self._revision = -1
        self._assignment_read_at = 0.0
        self._leases_renewed_at = 0.0
        self._last_error = ""
        self._assignment: Assignment | None = None
        self._prepared: tuple[int, Assignment] | None = None
        """The assignment that `prepare` got, and the revision before it was read."""

        self._declared: list[QueueSpec] = []
        self._is_declaring = False
        """Whether the queues were only found to exist, and are still to be checked."""
        self._tasks: tuple[Task, ...] | None = None
        self._is_abandoned = False

    @property
    def pace(self) -> float:
        """Seconds until the next check if no notification arrives."""
        if self.mailbox and self.mailbox.names:  # nobody notifies of commands
            return TICK
        is_notified = not self._last_error and (self.agent.is_resting or self.agent.is_notifying)
        return REST if is_notified else TICK

    @property
    def may_end(self) -> bool:
        """Whether the agent runs, and starts a worker for the next message if this one ends."""
        return not self._last_error and self.agent.is_notifying

    def announce(self, *, has_changed: bool = True) -> None:
        """Read the cancellations at the next tick, and a changed assignment; for any thread."""
        self.agent.changes += has_changed  # first: a tick reads it last
        self.agent.wakeups += 1

    def tick(self) -> None:
        """Check for changes; errors are reported, never raised."""
        self.agent.update()
        if not self._is_abandoned and self.agent.alone > ORPHAN_AFTER:
            log.warning("no heartbeat of the agent for %.0f s", ORPHAN_AFTER)
            self._is_abandoned = True
            self._assign(None)

        try:
            self._prepare_once()
            self._renew_leases()
            # Before the first read of cancellations: see `flowctl.state.calls.worker_reports`.
            self._cancellations.record()
            if self._must_read():
                self._follow_assignment()
            self._save_tasks()
            if self.mailbox:
                self.mailbox.read()
        except Unavailable as error:
            self._report_error(str(error))
        except FlowError as error:
            if str(error) != self._last_error:
                log.error("%s", error)
            self._report_error(str(error))
        else:
            self._report_error("")

    def _must_read(self) -> bool:
        if self._backups.is_pending or self._is_declaring:
            self.agent.stay_awake()
        is_overdue = self._control.clock.monotonic() - self._assignment_read_at >= _RESTING_INTERVAL
        return not self.agent.is_resting or is_overdue or self.agent.wakeups != self._wakeups

    def _report_error(self, why: str) -> None:
        if why:
            self.agent.stay_awake()
        if why != self._last_error:
            self._last_error = why
            self._on_error(why)

    def show_tasks(self, tasks: tuple[Task, ...]) -> None:
        """Record the functions that the executors found."""
        self._tasks = tasks

    def _save_tasks(self) -> None:
        if self._tasks is not None and self._assignment is not None:
            tasks = self._tasks
            processor = self._assignment.processor.name
            self._control.store.flows.save_tasks(self._identity.network, processor, tasks)
            if self._tasks is tasks:  # else executors have reported others meanwhile
                self._tasks = None

    def _prepare_once(self) -> None:
        if self._prepare is None:
            return
        revision = self._control.store.revision()
        if (assignment := self._read_assignment()) is not None:
            self._prepared = revision, assignment
            self._prepare(assignment)
            if assignment.processor.spec.idle_after:  # a sender may be waiting already
                self._control.broker.prepare_replies()
        self._prepare = None

    def _read_assignment(self) -> Assignment | None:
        identity = self._identity
        assignment = self._control.store.fleet.assignment(identity.deployment, identity.network)
        return assignment and hide_gpus(assignment, self._control, identity)

    def _follow_assignment(self) -> None:
        """Read the assignment if it may have changed, provide its queues, and report a change."""
        now = self._control.clock.monotonic()
        wakeups = self.agent.wakeups
        changes = self.agent.changes
        revision = self._control.store.revision()
        if self._is_current(revision, changes):
            if revision != self._revision or wakeups != self._wakeups:
                self._cancellations.read()
            self._revision = revision
            self._wakeups = wakeups
            return

        prepared = self._prepared
        self._prepared = None
        is_current = prepared is not None and prepared[0] == revision and not changes
        assignment = prepared[1] if prepared and is_current else self._read_assignment()
        self._backups.answer(assignment)

        # Before the queues: new ones are missing while no scheduler declares them.
        self._cancellations.read()
        self._is_declaring = assignment is not None and not self._provide_queues(assignment)
        if self._is_declaring:
            now += DECLARE_AFTER - _REREAD_INTERVAL  # so the next read is in `DECLARE_AFTER`

        if assignment != self._assignment or self._revision < 0:
            self.agent.stay_awake()
            self._assign(assignment)

        if assignment and (
            self._assignment is None
            or _plugs_and_pauses(assignment) != _plugs_and_pauses(self._assignment)
        ):
            reports = self._control.store.worker_reports
            reports.report_plugs(self._cancellations.confirmation, *_plugs_and_pauses(assignment))

        # Last, so that the next tick reads the assignment again after an error.
        self._assignment = assignment
        self._revision = revision
        self._assignment_read_at = now
        self._wakeups = wakeups
        self._changes = changes

    def _is_current(self, revision: int, changes: int) -> bool:
        """Return whether at most cancellations have happened since the assignment was read."""
        # Some changes keep the revision, such as the GPUs and the status of the deployment.
        if changes != self._changes or self._backups.is_pending:
            return False

        age = self._control.clock.monotonic() - self._assignment_read_at
        if age >= (_RESTING_INTERVAL if self.agent.is_resting else _REREAD_INTERVAL):
            return False
        return revision == self._revision or are_only_cancellations(self._revision, revision)

    def _provide_queues(self, assignment: Assignment) -> bool:
        """Make sure that the queues exist; return False if they still have to be checked."""
        needed = needed_queues(assignment)
        if (
            needed == self._declared
            and self._assignment
            and self._assignment.priorities == assignment.priorities
        ):
            return True
        if self._revision < 0 and assignment.processor.spec.idle_after:
            # A sender may be waiting, and checking takes more requests.
            names = {spec.name for spec in needed}
            if names == self._control.broker.depth(names).keys():
                return False
        if other := provide_queues(self._control, needed):
            log.info("%s; the scheduler applies the new limits", other)
        self._declared = needed
        return True

    def confirm(self, position: int) -> None:
        """Confirm at the next tick that this worker starts no call cancelled up to a position."""
        self._cancellations.confirm(position)

    def _renew_leases(self) -> None:
        now = self._control.clock.monotonic()
        if now - self._leases_renewed_at < _RENEW_INTERVAL:
            return
        owners = self._control.store.traffic.owners
        worker = self._identity.worker
        if not self._leases_renewed_at:
            # Found before the first assignment, they belong to a dead worker of the same name.
            owners.release_all(worker)
        elif self.has_leases():
            owners.renew(worker, CLAIM_LEASE.total_seconds())
        self._leases_renewed_at = now


def _plugs_and_pauses(assignment: Assignment) -> tuple[tuple[Plug, ...], tuple[str, ...]]:
    """Return what a worker reports as read: its outbound plugs and its paused sockets."""
    return assignment.outbound, assignment.processor.paused_sockets


def needed_queues(assignment: Assignment) -> list[QueueSpec]:
    """Return all queues that a worker of this assignment reads or writes."""
    sockets = (*assignment.sockets, *assignment.targets)
    specs = queues.specs_of(sockets, (*assignment.inbound, *assignment.outbound))
    return list({spec.name: spec for spec in specs}.values())


def provide_queues(control: Control, specs: Sequence[QueueSpec]) -> str:
    """Make sure that queues exist; return a message if one has other limits.

    The scheduler declares them. The worker does so where the scheduler has not, unless it has the
    account of an agent, which may not.

    Raises:
        BrokerUnavailable: the scheduler has not declared one of them yet.
    """
    account = control.store.accounts.current()
    if account is None or account.role is not Role.AGENT:
        try:
            control.broker.adopt(specs, waits=fleet.leader(control) is not None)
        except QueueMismatch as error:
            return error.message
        return ""
    names = {spec.name for spec in specs}
    if missing := names - control.broker.depth(names).keys():
        raise BrokerUnavailable(f"waiting until a scheduler declares queue {min(missing)}")
    return ""
