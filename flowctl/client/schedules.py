"""Saves, lists, pauses and deletes the run-time schedules of an `App`."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from datetime import datetime
from functools import partial
from typing import Any

from flowctl.client.values import arguments, value_of
from flowctl.errors import InvalidArguments, InvalidInput
from flowctl.model.addresses import short_name_of, socket_of
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.stored_schedules import ScheduleFilter, StoredSchedule
from flowctl.planning.schedule import next_due, zone_of
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.schedules import ScheduleSummary, UnsavedSchedule
from flowctl.recipe.load import run_time_schedules
from flowctl.services.control import Control
lazy from flowctl.services.calls import keyed_schedules

Opening = Callable[[], AbstractContextManager[tuple[Control, str, Socket | None]]]
"""Gives the cluster, the network, and the socket of the task if there is one, for one operation."""


class ScheduleClient:
    """The operations for one app or task; `Schedules` and `UnsavedSchedule` describe them."""

    def __init__(self, app: App, opening: Opening) -> None:
        self._app = app
        self._opening = opening

    def save(
        self, unsaved: UnsavedSchedule[...], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> ScheduleSummary:
        """Create or replace a schedule."""
        options = unsaved.options
        schedule = run_time_schedules.schedule_of(options, _payload(unsaved.task, args, kwargs))
        tags = run_time_schedules.tags_of(options["tags"])
        with self._opening() as (control, _, socket):
            assert socket is not None
            new = keyed_schedules.NewSchedule(unsaved.key, schedule, tags)
            saved = keyed_schedules.save(
                control, socket, new, keeps_pause=options["paused"] is None
            )
            return self._summary(saved, control.clock.now())

    def find(self, key: str | None, tags: object) -> list[ScheduleSummary]:
        """Return the selected schedules."""
        with self._opening() as (control, network, socket):
            selected = keyed_schedules.find(control, _filter(network, socket, key, tags))
            queues = {socket.queue} if socket else keyed_schedules.present_queues(control, network)
            now = control.clock.now()
        return [
            self._summary(stored, now, is_stranded=stored.socket not in queues)
            for stored in selected
        ]

    def pause(self, key: str | None, tags: object) -> int:
        """Pause the selected schedules."""
        return self._change(partial(keyed_schedules.pause, paused=True), key, tags)

    def resume(self, key: str | None, tags: object) -> int:
        """Resume the selected schedules."""
        return self._change(partial(keyed_schedules.pause, paused=False), key, tags)

    def delete(self, key: str | None, tags: object) -> int:
        """Delete the selected schedules."""
        return self._change(keyed_schedules.delete, key, tags)

    def _change(
        self, change: Callable[[Control, ScheduleFilter], int], key: str | None, tags: object
    ) -> int:
        with self._opening() as (control, network, socket):
            schedule_filter = _filter(network, socket, key, tags)
            run_time_schedules.check_selects_some(schedule_filter)
            return change(control, schedule_filter)

    def _summary(
        self, stored: StoredSchedule, now: datetime, *, is_stranded: bool = False
    ) -> ScheduleSummary:
        schedule = stored.schedule
        socket = socket_of(stored.socket)
        due = None
        if not (schedule.paused or is_stranded):
            with suppress(InvalidInput):  # a time zone that this machine does not know
                zone = zone_of(schedule)
                due = next_due(schedule, stored.handled_until, since=max(stored.handled_until, now))
                due = due and due.astimezone(zone)

        return ScheduleSummary(
            task=short_name_of(socket),
            key=stored.key,
            arguments=_arguments_in(schedule.payload, self._app.tasks.get(socket)),
            tags=stored.tags,
            cron=schedule.cron or None,
            every=schedule.every or None,
            at=datetime.fromisoformat(schedule.at) if schedule.at else None,
            timezone=schedule.timezone,
            catchup=schedule.catchup.value,
            overlap=schedule.overlap.value,
            paused=schedule.paused,
            next_at=due,
        )


def _payload(task: Task[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
    try:
        return keyed_schedules.payload_text(arguments(task.signature.dump(args, kwargs)))
    except (Mismatch, TypeError) as error:
        raise InvalidArguments(f"{task.name}(): {error}") from None


def _arguments_in(payload: str, task: Task[..., Any] | None) -> Mapping[str, Any] | None:
    if not payload:
        return None
    body = Value(payload.encode())
    if task:
        with suppress(Mismatch, KeyError):
            return task.signature.load_by_name(value_of(body, keeps_marks=True))
    return dict(value_of(body))


def _filter(network: str, socket: Socket | None, key: str | None, tags: object) -> ScheduleFilter:
    return run_time_schedules.filter_of(network, socket.queue if socket else "", key, tags)
