"""Schedules as the table `schedule` stores them: the declared ones, and those of programs."""

from datetime import datetime

from msgspec import Struct

from flowctl.model.addresses import QueueName, network_of, queue_prefix, socket_of
from flowctl.model.networks.schedule import Schedule

ALL_KEYS = "*"
"""In a command, `report:*` means all run-time schedules of the task."""
_ID_MARK = ":"


class StoredSchedule(Struct, frozen=True, kw_only=True):
    """A schedule, and how far the scheduler has handled its due times."""

    id: str = ""
    socket: QueueName
    key: str = ""
    """Empty for the declared schedule of the socket; any other is a run-time schedule."""
    schedule: Schedule
    """In a run-time schedule, `payload` has the arguments by name."""
    tags: tuple[str, ...] = ()
    timed_at: datetime
    """When its times were last changed, or it was paused or resumed."""
    handled_until: datetime
    """The last handled due time, or else the time from which the schedule counts."""
    check_at: datetime | None = None
    """When the scheduler has to read it next; None for never."""

    @property
    def fire_name(self) -> QueueName:
        """The name of its due times in `Fire.socket`: `shop.tasks.report`, or `shop.:ID`."""
        if not self.key:
            return self.socket
        return QueueName(queue_prefix(network_of(self.socket)) + _ID_MARK + self.id)

    @property
    def name(self) -> str:
        """Its name in commands and events: `tasks.report`, or `tasks.report:KEY`."""
        socket = socket_of(self.socket)
        return f"{socket}:{self.key}" if self.key else socket

    @property
    def address(self) -> str:
        """The same with its network: `shop/tasks.report:KEY`."""
        return f"{network_of(self.socket)}/{self.name}"

    @property
    def schedule_filter(self) -> ScheduleFilter:
        """The filter that selects this run-time schedule."""
        return ScheduleFilter(socket=self.socket, key=self.key)


def id_in(fire_name: str) -> str:
    """Return the ID of the run-time schedule with a `fire_name`; empty for a declared schedule.

    >>> id_in("shop.:7f3a"), id_in("shop.tasks.report")
    ('7f3a', '')
    """
    return fire_name.partition(f".{_ID_MARK}")[2]


class ScheduleFilter(Struct, frozen=True, kw_only=True):
    """Selects run-time schedules; an empty field matches all."""

    network: str = ""
    socket: str = ""
    """The queue of a socket, such as `shop.tasks.report`."""
    key: str = ""
    tags: tuple[str, ...] = ()
    """Each is `NAME=VALUE` or only a value, and all must match."""
