"""The changes of runs and schedules that a function has requested, for its commit. Pure.

They arrive among its sends (`runtime/app_requests.py`). The network is never taken from the
executor, so that code reaches only its own.
"""

from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec
from msgspec import Struct

from agentd.worker.call.sent_calls import NoTarget, Sends
from flowctl.base import decoding
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import AppRequest, ScheduleToSave
from flowctl.model.calls.tag_requests import TagAction, TagRequest, check_selector
from flowctl.model.calls.tags import selector
from flowctl.model.ids import derived_id
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.schedule import next_due
from flowctl.portable.tasks.tags import to_tags
from flowctl.recipe.load import run_time_schedules


class _Runs(Struct, tag_field="kind", tag="runs"):
    action: TagAction
    tags: Any
    is_forced: bool


class _Save(Struct, tag_field="kind", tag="save"):
    socket: str
    key: str
    tags: tuple[str, ...]
    options: dict[str, Any]
    arguments: dict[str, Any]


class _Unschedule(Struct, tag_field="kind", tag="unschedule"):
    socket: str
    key: str | None
    tags: tuple[str, ...]


class _Requests(Struct):
    """One of the above; a decoder takes no bare union."""

    request: _Runs | _Save | _Unschedule


def app_requests(
    sends: Sends, call: Call, queue_of: Callable[[str], QueueName], at: datetime
) -> tuple[AppRequest, ...]:
    """Return the requests among the sends of a call, in their order.

    Raises:
        NoTarget: one is invalid, or names a socket that the network lacks.
    """
    requests: list[AppRequest] = []
    try:
        for index, send in enumerate(sends):
            if send.is_request:
                given = decoding.decode(send.arguments.encode(), _Requests).request
                requests.append(_checked(given, index, call, queue_of, at))
    except InvalidInput as error:
        raise NoTarget(error.message) from error
    except (msgspec.DecodeError, KeyError, ValueError) as error:  # the code can write any frame
        raise NoTarget(f"invalid request about runs or schedules: {error}") from error
    return tuple(requests)


def _checked(
    given: _Runs | _Save | _Unschedule,
    index: int,
    call: Call,
    queue_of: Callable[[str], QueueName],
    at: datetime,
) -> AppRequest:
    if isinstance(given, _Save):
        return _to_save(given, queue_of(given.socket), call.started_at or at, at)

    if isinstance(given, _Unschedule):
        queue = queue_of(given.socket) if given.socket else ""
        selected = run_time_schedules.filter_of(call.network, queue, given.key, given.tags)
        run_time_schedules.check_selects_some(selected)
        return selected

    terms = selector(given.tags)
    check_selector(given.action, terms)
    return TagRequest(
        id=derived_id(call.id, at.isoformat(), str(index)),
        network=call.network,
        action=given.action,
        selector=terms,
        is_forced=given.is_forced,
        spared_run=call.run_id,
        at=at,
    )


def _to_save(given: _Save, queue: QueueName, started_at: datetime, at: datetime) -> ScheduleToSave:
    run_time_schedules.check_key(given.key)
    payload = run_time_schedules.checked_payload(msgspec.json.encode(given.arguments))
    schedule = run_time_schedules.checked(run_time_schedules.schedule_of(given.options, payload))

    # A single time may have passed while the function ran.
    since = started_at if schedule.at else at
    due = next_due(schedule, since)
    if due is None:
        run_time_schedules.refuse_never_due(schedule)

    stored = StoredSchedule(
        socket=queue,
        key=given.key,
        schedule=schedule,
        tags=to_tags(given.tags),
        timed_at=since,
        handled_until=since,
        check_at=due,
    )
    return ScheduleToSave(stored, keeps_pause=given.options["paused"] is None)
