"""Derives the outcomes of due times from the calls of their runs, while these are on record.

The scheduler does so for all runs that have no outcome yet. So does `flowctl gc`, before it
deletes calls, and whoever decides by a record.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import timedelta

from msgspec.structs import replace

from flowctl.errors import NotFound, StateDenied
from flowctl.model.addresses import network_of, processor_of, socket_of
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.runs import RunState
from flowctl.model.calls.tag_requests import digest
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Track
from flowctl.model.networks.stored_schedules import id_in
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.records import retention

PAGE = 200
"""Records whose runs are read together."""
_LONGEST_REASON = 500
_MOST_TAGS = 10_000
_WITHOUT_RESULT = (CallStatus.FAILED, CallStatus.CANCELLED)
_OF_CALL = {
    CallStatus.FINISHED: DueOutcome.GOOD,
    CallStatus.FAILED: DueOutcome.FAILED,
    CallStatus.CANCELLED: DueOutcome.CANCELLED,
    CallStatus.SUPERSEDED: DueOutcome.CANCELLED,
}
_WORST_FIRST = (DueOutcome.RUNNING, DueOutcome.FAILED, DueOutcome.CANCELLED, DueOutcome.UNKNOWN)


def record_all(control: Control) -> None:
    """Record the outcomes of all runs that have ended; do so before their calls expire."""
    with suppress(StateDenied):  # an account that may not read results leaves it to the scheduler
        for page in _pages(control):
            record_ended(control, page)


def _pages(control: Control) -> Iterator[list[DueRecord]]:
    last = ""
    while page := control.store.due_records.running(last, PAGE):
        yield page
        last = page[-1].run_id


def record_ended(control: Control, records: Sequence[DueRecord]) -> list[DueRecord]:
    """Record the outcomes of those of these runs that have ended, and return their records."""
    ended = [
        _with_tags(control, _with_details(control, record))
        for record in with_outcomes(control, records)
        if not record.outcome.is_open
    ]
    if not ended:
        return []

    # A retry between the two reads finds the record still running, and so does not reopen it.
    control.store.due_records.end(ended)
    unsure = [record for record in ended if record.outcome is not DueOutcome.GOOD]
    reopened = [
        replace(record, outcome=DueOutcome.RUNNING, reason="", ended_at=None)
        for record, present in zip(unsure, with_outcomes(control, unsure), strict=True)
        if present.outcome is not record.outcome
    ]
    if reopened:
        control.store.due_records.end(reopened)
    return [record for record in ended if all(record.run_id != one.run_id for one in reopened)]


def derive(
    control: Control, records: Sequence[DueRecord], *, with_results: bool = False
) -> list[DueRecord]:
    """Return records as `record_ended` would write them; new results only on request.

    Running ones have their steps so far.
    """
    running = [record for record in records if record.outcome is DueOutcome.RUNNING]
    derived = {
        record.run_id: _with_details(control, record, with_result=with_results)
        for record in with_outcomes(control, running)
    }
    return [derived.get(record.run_id, record) for record in records]


def with_outcomes(control: Control, records: Sequence[DueRecord]) -> list[DueRecord]:
    """Return records with only the present outcomes of their runs.

    A run that has no records any more keeps the outcome that it had.
    """
    with_run = [record.run_id for record in records if record.run_id]
    states = control.store.traffic.runs.states(with_run)

    def outcome_of(record: DueRecord) -> DueOutcome:
        if state := states.get(RunId(record.run_id)):
            return _outcome_of_run(control, state)
        if record.outcome is DueOutcome.RUNNING:
            return _outcome_without_run(control, record)
        return record.outcome

    return [replace(record, outcome=outcome_of(record)) for record in records]


def _outcome_of_run(control: Control, state: RunState) -> DueOutcome:
    """Return the outcome; it does not wait for delayed sends, or for values in joins."""
    if state.holds_schedule:
        return DueOutcome.RUNNING
    if state.failed:
        return _outcome_of_failures(control, state)
    if state.omitted or state.awaited:
        return DueOutcome.FAILED
    return DueOutcome.CANCELLED if state.cancelled > state.left_out else DueOutcome.GOOD


def _outcome_of_failures(control: Control, state: RunState) -> DueOutcome:
    """Return `FAILED`, unless other runs have replayed all failures of a run."""
    traffic = control.store.traffic
    failures: dict[str, str] = {
        call.id: call.run_id for call in traffic.calls.failed_in([state.id])
    }
    replays = traffic.settlements.repeating_runs(failures)
    if not failures or replays.keys() != failures.keys():
        return DueOutcome.FAILED

    latest = {run_ids[-1] for run_ids in replays.values()} - {state.id}
    states = traffic.runs.states(latest)
    outcomes = {_outcome_of_run(control, replay) for replay in states.values()}
    if not latest or len(states) < len(latest):
        outcomes.add(DueOutcome.FAILED)
    return next((worst for worst in _WORST_FIRST if worst in outcomes), DueOutcome.GOOD)


def _outcome_without_run(control: Control, record: DueRecord) -> DueOutcome:
    # A task or a plug has sent the period, so its call is part of another run.
    for call in control.store.traffic.calls.find([record.run_id]):
        return _OF_CALL.get(call.status, DueOutcome.RUNNING)
    return DueOutcome.GOOD if _leaves_only_failures(control, record) else DueOutcome.UNKNOWN


def _leaves_only_failures(control: Control, record: DueRecord) -> bool:
    """Return whether a success has no record, and a failure would still have one."""
    store = control.store
    kept = timedelta(seconds=retention.kept_seconds(control, "calls"))
    if record.sent_at is None or record.sent_at < control.clock.now() - kept:
        return False

    queue = record.socket
    if id_in(queue):
        stored = store.schedules.named([queue], with_payload=False)
        queue = stored[queue].socket if stored else queue
    with suppress(NotFound):
        processor = processor_of(socket_of(queue))
        return store.sockets.track(network_of(queue), processor) is not Track.ALL
    return False


def _with_details(control: Control, record: DueRecord, *, with_result: bool = True) -> DueRecord:
    """Add what outlives the calls. Run-time schedules may be very many, and keep no steps."""
    calls = control.store.traffic.calls
    has_ended = not record.outcome.is_open
    if has_ended:
        record = replace(record, ended_at=control.clock.now())
    if record.outcome is DueOutcome.UNKNOWN:
        return replace(record, ended_at=None, reason="its calls were deleted")
    if id_in(record.socket) and record.outcome is DueOutcome.GOOD:
        return record

    first = next(iter(calls.find([record.run_id])), None)
    if first is not None:
        steps, ended_at = control.store.due_steps.of_call(first)
        ended_at = (ended_at or record.ended_at) if has_ended else None
        kept = {step.socket: step for step in record.steps if step.run_id}
        steps = tuple((kept | {step.socket: step for step in steps}).values())
        record = replace(record, version=first.version, steps=steps, ended_at=ended_at)

    if record.outcome in (DueOutcome.FAILED, DueOutcome.CANCELLED):
        run_id = first.run_id if first else record.run_id
        return replace(record, reason=_reason(calls.with_status(run_id, _WITHOUT_RESULT)))
    if record.outcome is DueOutcome.GOOD and record.period and with_result:
        with suppress(NotFound):
            return replace(record, result=calls.result(record.run_id))
    return record


def _with_tags(control: Control, record: DueRecord) -> DueRecord:
    """Add the tags by which a deletion finds what was copied from the calls.

    The result of a run for several customers belongs to none of them, but a reason may quote one.
    """
    if record.result is None and not record.reason:
        return record

    first = next(iter(control.store.traffic.calls.find([record.run_id])), None)
    run_id = first.run_id if first else record.run_id
    stored = control.store.tags
    tags = stored.of_run(run_id, _MOST_TAGS) if record.reason else stored.with_one_value(run_id)
    return replace(record, tag_digests=tuple(digest(tag.name, tag.value) for tag in tags))


def _reason(lost: Sequence[Call]) -> str:
    """Return the first failure among the failed and cancelled calls of a run."""
    for call in (*own_failures(lost), *lost):
        if call.failure and not call.is_caught:
            text = f"{call.socket}: {call.failure.type}: {call.failure.message}"
            return text.removeprefix(": ")[:_LONGEST_REASON]
    return ""
