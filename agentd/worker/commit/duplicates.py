"""Duplicate messages: one worker runs the call, the others drop it.

A sender repeats a message with a key, the scheduler one that may not have been sent, and the broker
one whose consumer lost its connection. So a call whose message may have a duplicate is leased in
the state database before it runs, and so is every long call. Used only in the committer's thread.

The first copy of a repeated message has no flag, so a worker starts that copy without a lease. If
the processor has several workers, a `resent` message therefore waits for `UNSEEN` seconds. The
first copy was ahead in the queue, and has a record or a lease by then (`long_calls.py`).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec import structs

from agentd.worker.assignment_watcher import CLAIM_LEASE
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.ended_schedules import refuse_unscheduled
from agentd.worker.commit.long_calls import CallToNote
from agentd.worker.commit.period_claims import claim_periods
from flowctl.model.calls.commits import CallNotes, Committed, Known
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.control import Control

LEASE = CLAIM_LEASE.total_seconds()
"""Seconds after which other workers may run the calls of a worker that renews no leases."""
RENEWED_WITHIN = LEASE / 3
"""Seconds after an outage of the database within which living workers have renewed their leases."""
SOON = 1.0
"""Delay of a message whose call is leased to another worker."""
LATER = 15.0
"""The same once the message is a minute old."""
UNSEEN = 3.0
"""Seconds after its delivery within which a call has a record or a lease, with a reserve."""


@dataclass(slots=True)
class Verdict:
    """What to do with deliveries."""

    run: list[ActiveCall] = field(default_factory=list)
    ended: list[ActiveCall] = field(default_factory=list)
    """Their outcome is recorded."""
    unsent: dict[CallId, list[Outgoing]] = field(default_factory=dict)
    """The committed outputs of each ended call that may not have been published."""
    elsewhere: list[ActiveCall] = field(default_factory=list)
    """Their calls are leased to another worker, or it may have their originals."""


class Duplicates:
    """Decides about duplicate deliveries, and holds the leases of one worker."""

    def __init__(
        self, control: Control, worker: str, has_peers: Callable[[], bool] = lambda: False
    ) -> None:
        """`has_peers` returns whether the processor has further workers."""
        self._control = control
        self._has_peers = has_peers
        self._worker = worker
        self._leased: set[CallId] = set()
        self._began = control.clock.monotonic()

    def judge(self, calls: Sequence[ActiveCall]) -> Verdict:
        """Decide what to do with deliveries, and lease the calls that run here."""
        verdict = Verdict()
        left = self._filter_unfinished(calls, verdict)
        leasable = [call.message.id for call in left if self._may_lease(call)]
        leased = self.lease(self._without_renewable(leasable))
        leased |= {call.message.id for call in left if call.place}
        verdict.elsewhere = [call for call in left if call.message.id not in leased]
        # Their outcome may have been committed just before the lease was acquired.
        verdict.run = self._filter_unfinished([i for i in left if i.message.id in leased], verdict)
        refuse_unscheduled(self._control, verdict.run)
        claim_periods(self._control, verdict.run)
        running = {call.message.id for call in verdict.run}  # perhaps the retry of an ended one
        self.release({call.message.id for call in verdict.ended} - running)
        return verdict

    def _may_lease(self, call: ActiveCall) -> bool:
        return call.place is None and not (call.message.resent and self._has_peers())

    def _without_renewable(self, ids: list[CallId]) -> list[CallId]:
        """Just after an outage of the database, omit the calls whose leases may yet be renewed.

        A new worker cannot know whether there was one just before its start.
        """
        store = self._control.store
        connected_since = max(self._began, store.last_lost_at)
        if not ids or self._control.clock.monotonic() - connected_since >= RENEWED_WITHIN:
            return ids

        owned = store.traffic.owners.of_others(self._worker, ids)
        return [call_id for call_id in ids if call_id not in owned]

    def _filter_unfinished(self, calls: Sequence[ActiveCall], verdict: Verdict) -> list[ActiveCall]:
        if not calls:
            return []

        records = self._control.store.traffic.recorder.known_calls(
            [call.message.id for call in calls]
        )

        left = []
        for call in calls:
            known = records.get(call.message.id)
            if known is None or not known.has_ended(call.message):
                _apply_record(call, known)
                left.append(call)
                continue

            verdict.ended.append(call)
            if call.redelivered:  # else there is another delivery, whose worker sends them
                # Earlier releases left retries and dead letters in the outbox, for the scheduler.
                unsent = [sent.as_resent() for sent in known.outgoing if sent.is_for_broker]
                verdict.unsent[call.message.id] = unsent

        return left

    def lease(self, ids: Iterable[CallId]) -> set[CallId]:
        """Lease calls; return those that no other worker has leased."""
        call_ids = list(ids)
        if not call_ids:
            return set()
        return self.write(CallNotes(worker=self._worker, leased=call_ids, lease_seconds=LEASE))

    def notes(self, long: Sequence[CallToNote], ended: Iterable[CallId] = ()) -> CallNotes | None:
        """Return what a commit writes for long calls and for ended ones; None if nothing."""
        if not (long or self._leased):
            return None

        running = [call.record for call in long if call.record]
        leased = {call.id for call in long} - self._leased
        released = sorted(id_ for id_ in ended if id_ in self._leased or id_ in leased)
        if not (running or leased or released):
            return None

        return CallNotes(
            worker=self._worker,
            running=running,
            inputs={call.id: call.given for call in long if call.given},
            leased=sorted(leased),
            lease_seconds=LEASE,
            released=released,
        )

    def write(self, notes: CallNotes) -> set[CallId]:
        """Write notes without outcomes; return the calls that they have leased."""
        committed = self._control.store.traffic.recorder.commit((), notes=notes)
        self.follow(notes, committed)
        return committed.leased

    def follow(self, notes: CallNotes, committed: Committed) -> None:
        """Remember the leases that a commit has begun and ended."""
        self._leased |= committed.leased
        self._leased.difference_update(notes.released)

    def release(self, ids: Iterable[CallId]) -> None:
        """End the leases of these calls."""
        if gone := self._leased.intersection(ids):
            self._control.store.traffic.owners.release(self._worker, sorted(gone))
            self._leased -= gone

    def close(self) -> None:
        """End all leases."""
        if self._leased:
            self._control.store.traffic.owners.release_all(self._worker)

    def delayed_copies(self, calls: Iterable[ActiveCall]) -> list[Outgoing]:
        """Return delayed copies of deliveries whose calls may run elsewhere."""
        now = self._control.clock.now()
        return [
            Outgoing(
                queue=call.route.queue,
                message=structs.replace(call.message, resent=False),
                delay=_delay(now, call),
            ).as_repeat()
            for call in calls
        ]


def _apply_record(call: ActiveCall, known: Known | None) -> None:
    """Update a call that runs again from its record."""
    if known is not None:
        call.is_recorded = known.runs(call.message.attempt)
        call.suspect |= known.status is CallStatus.RUNNING


def _delay(now: datetime, call: ActiveCall) -> float:
    if call.message.resent:
        return UNSEEN
    sent_at = call.message.sent_at
    return LATER if sent_at and now - sent_at > timedelta(minutes=1) else SOON
