"""The state of runs whose first call has no record, for many at once."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime

from msgspec import Struct

from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, network_of, queue_of
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.calls.tags import Match
from flowctl.model.ids import CallId, RunId
from flowctl.services.control import Control
lazy from flowctl.services.runs import found_runs


class UnstartedRun(Struct, frozen=True, gc=False):
    """A run without a record."""

    queue: QueueName
    """That of its first call."""
    since: datetime | None
    """When that call was held or got its tags; None if this is not stored."""
    state: RunState | None
    """None if it is unknown."""


def read(
    control: Control, run_ids: Sequence[RunId], matches: Mapping[str, Match]
) -> dict[RunId, UnstartedRun]:
    """Return those of these runs whose first call waits in the database, or that have a match."""
    traffic = control.store.traffic
    runs: dict[RunId, UnstartedRun] = {}

    with suppress(StateDenied):  # an account that may only call
        firsts = traffic.run_search.first_calls(run_ids)
        candidates = [
            Cancellable(first.call, Recipient(network_of(first.queue))) for first, _ in firsts
        ]
        cancelled = traffic.cancels.find_cancelled(candidates, confirmed=True)
        for first, since in firsts:
            run_id = RunId(first.call)
            state = RunState(id=run_id, waits=(first,))
            if run_id in cancelled:
                state = RunState(id=run_id, cancelled=1)
            runs[run_id] = UnstartedRun(first.queue, since, state)

    for run_id in run_ids:
        if run_id not in runs and run_id in matches:
            runs[run_id] = _from_match(control, matches[run_id])
    return runs


def _from_match(control: Control, match: Match) -> UnstartedRun:
    location = found_runs.location_without_record(control, match)
    queue = queue_of(location.network, location.socket)
    since = match.at if match.at <= control.clock.now() else None
    if location.status is RunStatus.UNKNOWN:
        return UnstartedRun(queue, since, None)
    if location.status is RunStatus.CANCELLED:
        return UnstartedRun(queue, since, RunState(id=match.run_id, cancelled=1))
    first = OpenCalls(status=location.status, queue=queue, count=1, call=CallId(match.run_id))
    return UnstartedRun(queue, since, RunState(id=match.run_id, waits=(first,)))
