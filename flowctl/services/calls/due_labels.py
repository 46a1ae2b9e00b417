"""The due times and periods of runs, for their listings and their repeats."""

from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from flowctl.errors import InvalidInput, NotFound, StateDenied
from flowctl.model.addresses import QueueName, address_of_queue
from flowctl.model.calls.messages import Due
from flowctl.model.calls.tags import DueTag, Tag
from flowctl.model.cluster.due_records import DueRecord
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import id_in
from flowctl.services.control import Control
lazy from flowctl.planning.periods import due_time
lazy from flowctl.planning.schedule import due_in_zone
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import tags


class RunDue(NamedTuple):
    """For what a schedule, a backfill or the send of a period has started a run."""

    due: Due
    period: str

    @property
    def label(self) -> str:
        """The period, or else the due time in the zone of the schedule."""
        return self.period or self.due.text


def of_runs(control: Control, run_ids: Collection[str]) -> dict[str, RunDue]:
    """Return the due times of those runs that have one; an account that may only call sees none."""
    try:
        records = control.store.due_records.of_runs(run_ids)
        records |= control.store.due_records.former_runs(set(run_ids) - records.keys())
    except StateDenied:
        return {}

    names = {record.socket for record in records.values()}
    schedules = {name: _schedule(control, name) for name in names}
    return {run_id: _due(schedules[one.socket], one) for run_id, one in records.items()}


def labels(control: Control, run_ids: Collection[str]) -> dict[str, str]:
    """Return the `label` of the same."""
    return {run_id: due.label for run_id, due in of_runs(control, run_ids).items()}


def with_tags(control: Control, run_ids: Collection[str]) -> dict[str, list[Tag]]:
    """Return the tags of runs for a screen, after the `DueTag` of each that has one."""
    by_run = tags.of_runs(control, run_ids)
    for run_id, label in labels(control, run_ids).items():
        by_run[run_id] = [DueTag("due", label), *by_run.get(run_id, ())]
    return by_run


def tags_of(control: Control, run_id: str) -> list[Tag]:
    """Return the same for one run."""
    due = [DueTag("due", label) for label in labels(control, [run_id]).values()]
    return [*due, *tags.of_run(control, run_id)]


def _schedule(control: Control, name: QueueName) -> Schedule:
    """Return the schedule with a `fire_name`; one that was removed counts in UTC."""
    if id_in(name):
        stored = control.store.schedules.named([name], with_payload=False)
        return stored[name].schedule if stored else Schedule()
    with suppress(NotFound):
        return sockets.find(control, address_of_queue(name)).spec.schedule or Schedule()
    return Schedule()


def _due(schedule: Schedule, record: DueRecord) -> RunDue:
    due = due_time(schedule, record.due_at)
    with suppress(InvalidInput):  # a time zone that this host does not know
        return RunDue(due_in_zone(schedule, due), record.period)
    return RunDue(Due(due.isoformat()), record.period)
