"""The state of a run: one status, the numbers of its calls, and why it waits.

A call is open from its send to its end, whether or not it has a record. A run has ended when it has
no open call, and no gather or join awaits the retry of a failed one.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.addresses import QueueName, socket_of
from flowctl.model.calls.wait_reasons import WAIT_REASONS
from flowctl.model.calls.wait_reasons import RunStatus as RunStatus
from flowctl.model.calls.waits import behind_text
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus

_RANKS = {status: rank for rank, status in enumerate(RunStatus)}
_REASONS = {
    RunStatus.RUNNING: "running",
    **{status: reason.phrase for status, reason in WAIT_REASONS.items()},
    RunStatus.UNKNOWN: "hidden from this account",
}
_AT_REST = (RunStatus.APPROVAL, RunStatus.EVENT, RunStatus.KEPT, RunStatus.JOIN)
"""These calls continue only after a decision or a further send."""
NEXT_STEP = "its next step has not started"


OF_OPEN_RECORD: Mapping[CallStatus, RunStatus] = {
    CallStatus.QUEUED: RunStatus.QUEUED,
    CallStatus.RECEIVED: RunStatus.QUEUED,
    CallStatus.RUNNING: RunStatus.RUNNING,
    CallStatus.RETRYING: RunStatus.RETRYING,
    CallStatus.WAITING: RunStatus.JOIN,
}
"""The status of an open call by its record, unless it is held or delayed."""


class SentCall(NamedTuple):
    """A call that was sent in a run, and has no record yet."""

    id: CallId
    queue: QueueName
    parent: str
    cleans_up: bool = False


class AlikeCalls(NamedTuple):
    """The records of a run that have the same socket, plug and outcome."""

    number: int
    seconds: float | None
    """Their total running time."""
    longest_wait: float | None


class OpenCalls(Struct, frozen=True, kw_only=True, gc=False):
    """The open calls of a run that have the same status in one queue."""

    status: RunStatus
    queue: QueueName
    """That of their socket, under its name at that time; without a record, that of the messages."""
    count: int
    call: CallId
    """One of them."""
    is_exempt: bool = False
    """Whether `overlap` ignores them: values in joins, kept events, and delayed sends of tasks."""
    held_for: str = ""
    """The `HoldReason`, if they are held; empty for approvals that have their decision."""


class RunState(Struct, frozen=True, kw_only=True, gc=False):
    """A run at one moment. Of the calls that have ended, only those on record are counted."""

    id: RunId
    finished: int = 0
    failed: int = 0
    """Failures without a retry. A call that fails with a step of its composition is not another."""
    cancelled: int = 0
    left_out: int = 0
    """Those of `cancelled` without which a map has continued; they do not affect the status."""
    omitted: int = 0
    """Calls that make the run partial."""
    caught: int = 0
    """Steps that have failed or were dropped in caught parts; they do not affect the status."""
    waits: tuple[OpenCalls, ...] = ()
    """The open calls, except the `compositions`."""
    compositions: int = 0
    """The calls that wait for their steps."""
    unrecorded: int = 0
    """The open or cancelled calls that were sent, and have no record."""
    awaited: tuple[CallId, ...] = ()
    """The calls without a result for whose retry a gather or join waits."""
    behind: tuple[CallId, ...] = ()
    """The failed compositions that keep places in limits which its held calls need."""

    @property
    def open(self) -> int:
        """The number of open calls."""
        return self.compositions + sum(calls.count for calls in self.waits)

    @property
    def ended(self) -> int:
        """The number of calls that have finished, have failed or were cancelled."""
        return self.finished + self.failed + self.cancelled + self.omitted + self.caught

    @property
    def has_ended(self) -> bool:
        """Whether nothing is left to do; a retry can reopen the run."""
        return not (self.open or self.awaited)

    @property
    def is_at_rest(self) -> bool:
        """Whether the run has ended, or waits only for decisions, events, joins and repairs."""
        if not self.waits:
            return not self.compositions
        return all(calls.status in _AT_REST for calls in self.waits)

    @property
    def holds_schedule(self) -> bool:
        """Whether the next run of its schedule would overlap with it."""
        return bool(self.compositions) or not all(calls.is_exempt for calls in self.waits)

    @property
    def status(self) -> RunStatus:
        """What the run waits for, or how it has ended."""
        statuses = {calls.status for calls in self.waits}
        if self.compositions and not statuses:
            return RunStatus.QUEUED
        if self.awaited:
            statuses.add(RunStatus.JOIN)
        if statuses:
            return first_status(statuses)
        if self.failed:
            return RunStatus.FAILED
        if self.omitted:
            return RunStatus.PARTIAL
        return RunStatus.CANCELLED if self.cancelled > self.left_out else RunStatus.DONE

    @property
    def reason(self) -> str:
        """Why the run has not ended; empty if it has.

        >>> ask = OpenCalls(status=RunStatus.APPROVAL, queue="shop.review.ask", count=2, call="a")
        >>> RunState(id="run", waits=(ask,), compositions=1).reason
        '2 calls waiting for a decision at review.ask'
        """
        statuses = {calls.status for calls in self.waits if calls.count}
        parts = [self._describe(status) for status in _REASONS if status in statuses]
        if self.compositions and not parts:
            parts.append(NEXT_STEP)
        if self.behind:
            parts.append(f"it waits for {behind_text(self.behind)}")
        if self.awaited:
            parts.append(f"a gather or join waits for call {self.awaited[0]}")
        return ", ".join(parts)

    def count(self, status: RunStatus) -> int:
        """Return the number of open calls with a status."""
        return sum(calls.count for calls in self.waits if calls.status is status)

    def queues(self, status: RunStatus) -> list[QueueName]:
        """Return the open calls with a status."""
        return sorted({calls.queue for calls in self.waits if calls.status is status})

    def _describe(self, status: RunStatus) -> str:
        text = f"{plural(self.count(status), 'call')} {_REASONS[status]}"
        if status in _AT_REST:
            text += f" at {first_of([socket_of(queue) for queue in self.queues(status)])}"
        return text


def first_status(statuses: Iterable[RunStatus]) -> RunStatus:
    """Return the status of a run whose calls have several statuses."""
    return min(statuses, key=_RANKS.__getitem__)


def replayed_text(run_ids: Sequence[str]) -> str:
    """Return the note on a call or run that these runs replay; empty if there are none."""
    return f"replayed as {first_of([id_[:12] for id_ in run_ids])}" if run_ids else ""
