"""The decision of the scheduler about the due times of one schedule."""

from datetime import datetime

from msgspec import Struct

from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.reports import Fire
from flowctl.model.networks.stored_schedules import StoredSchedule


class ScheduleStep(Struct, frozen=True, kw_only=True):
    """What the scheduler has decided about one schedule."""

    stored: StoredSchedule
    """The schedule as the scheduler has read it."""
    fires: list[tuple[Fire, Outgoing | None]]
    """The due times to record, each with its message if it runs now."""
    handled_until: datetime
    check_at: datetime | None
    is_held: bool = False
    """Whether it is due, but its socket does not run."""
