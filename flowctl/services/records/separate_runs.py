"""Reads which separate runs the calls of a run have started, and their statuses."""

from collections.abc import Sequence
from itertools import islice

from flowctl.errors import StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_queries import OPEN
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.separate_runs import (
    NO_SEPARATE_RUNS,
    STARTED_RUNS,
    SeparateRun,
    SeparateRuns,
    read_started,
)
from flowctl.services.control import Control

_MOST_READ = 100
"""Runs whose states are read."""


def started_by(control: Control, calls: Sequence[Call]) -> SeparateRuns:
    """Return the runs that these calls have started."""
    try:
        notes = control.store.events.notes([call.id for call in calls], STARTED_RUNS)
    except StateDenied:  # an account that may only call
        return NO_SEPARATE_RUNS

    started = [(sender, *read_started(note)) for sender, note in notes]
    named = ((run_id, sender) for sender, run_ids, _ in started for run_id in run_ids)
    senders = dict(islice(named, _MOST_READ))

    states = control.store.traffic.runs.states(senders)
    statuses = {run_id: state.status for run_id, state in states.items()}
    runs = [
        SeparateRun(id=run_id, status=statuses.get(run_id, RunStatus.UNKNOWN), sender=sender)
        for run_id, sender in senders.items()
    ]

    runs.sort(key=lambda run: run.status not in OPEN)
    return SeparateRuns(sum(count for _, _, count in started), tuple(runs))
