"""Work queued for the committer's thread, and the callbacks by which it reports."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime

from msgspec import Struct, field

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.canvas_steps import reject, settle
from agentd.worker.call.routing import CallEnd, skip
from agentd.worker.commit.outputs import Batch
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Claim, Finished
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus

MAX_BATCH = 256
"""Maximum outcomes in one commit."""


class Commit(Struct):
    """A call that has ended, with what to record and send for it."""

    item: ActiveCall
    finished: Finished


def commit_of(item: ActiveCall, outcome: CallEnd) -> Commit:
    """Return what to record and send for a call that has ended."""
    outcome.gathers = item.gathers
    jitter = random.random()  # jitter, not a secret
    finished = settle(item.route, item.message, outcome, item.received_at, jitter)
    finished.is_told = item.begun or item.is_recorded
    if finished.result is not None or finished.call.status is not CallStatus.FINISHED:
        finished.given = item.given()
    finished.events = (*item.emitted.give(), *finished.events)
    return Commit(item, finished)


def unrun_commits(
    absent: Iterable[ActiveCall], refused: Iterable[tuple[ActiveCall, Failure]], at: datetime
) -> list[Commit]:
    """Return what to record and send for deliveries that are skipped or refused."""
    return [
        *(Commit(item, skip(item.route, item.message, at)) for item in absent),
        *(Commit(item, reject(item.route, item.message, why, at)) for item, why in refused),
    ]


class PendingWork(Struct):
    """Work for the committer, added by other threads while they hold its condition."""

    commits: deque[Commit] = field(default_factory=deque)
    lookups: list[ActiveCall] = []
    arrivals: list[tuple[ActiveCall, Arrival]] = []
    starts: list[ActiveCall] = []
    begun: list[Call] = []
    claims: list[tuple[ActiveCall, Claim]] = []
    emitted: list[Event] = []
    running: list[CallId] = []
    """Calls to lease, as their messages may also be delivered to another worker."""
    returned: list[CallId] = []
    """Calls that this worker returned before they started: their leases end."""
    late: list[Batch] = []
    """Published outputs whose calls were leased while they waited."""
    sent: list[Outgoing] = []

    def is_empty(self) -> bool:
        """Return whether there is nothing but `sent`, which can wait for the next commit."""
        return not self.commits and not self._is_urgent()

    def is_lingering(self) -> bool:
        """Return whether there are only outcomes, and less than a full batch."""
        return 0 < len(self.commits) < MAX_BATCH and not self._is_urgent()

    def _is_urgent(self) -> bool:
        return bool(
            self.lookups or self.arrivals or self.starts or self.begun or self.claims or self.emitted
            or self.running or self.returned or self.late
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class CommitterCallbacks:
    """Called in the committer's thread; they must not block."""

    run: Callable[[list[ActiveCall]], None]
    """Run these calls, which were looked up or joined."""
    run_step: Callable[[ActiveCall, Outgoing], bool]
    """Run the step that follows this call as an eager step; return False if it must be published."""
    release: Callable[[list[ActiveCall]], None]
    """These calls are acknowledged and can be dropped."""
    trouble: Callable[[str], None]
    """Why state or broker are unavailable; empty when they answer again."""
    full: Callable[[str], None]
    """Outputs wait for this full queue; empty when none do."""
    tick: Callable[[], None]
    """Called periodically and after `wake`; may use the database."""
    pace: Callable[[], float]
    """Seconds until the next `tick`."""
