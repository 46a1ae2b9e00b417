"""Writes the changes of runs and schedules that functions have requested, in their commit."""

from collections.abc import Iterable

from flowctl.model.calls.commits import Finished, ScheduleToSave
from flowctl.model.calls.tag_requests import TagRequest
from flowctl.state.calls.tag_requests import TagRequests
from flowctl.state.db.database import Database
from flowctl.state.networks.schedule_deletion import delete_schedules
from flowctl.state.networks.schedule_rows import conditions_of, save_schedule


def write_requests(database: Database, outcomes: Iterable[Finished]) -> None:
    """Store the requests of calls, each call's in their order."""
    requests = [request for outcome in outcomes for request in outcome.requests]
    if by_tags := [request for request in requests if isinstance(request, TagRequest)]:
        TagRequests(database).add(by_tags)

    for request in requests:
        if isinstance(request, ScheduleToSave):
            save_schedule(database, request.schedule, keeps_pause=request.keeps_pause)
        elif not isinstance(request, TagRequest):
            delete_schedules(database, *conditions_of(request))
