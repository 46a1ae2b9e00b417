"""The table of schedules with their last and next calls."""

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import age, clock_time
from flowctl.model.networks.flow import schedule_text
from flowctl.model.summaries import ScheduleRow
from flowctl.output.render.basics.table import Field, Sheet, attributes, build, short
from flowctl.output.render.networks.flow_tables import properties


def _moment(value: Any, _now: datetime) -> str:
    return clock_time(value, "seconds")


def _name(row: Any) -> str:
    return str(row.full_name)


SCHEDULES = (
    Field("socket", _name),
    *attributes("network status"),
    Field("schedule", lambda row: row.kind or schedule_text(row.schedule)),
    Field("timezone", lambda row: row.schedule.timezone, wide=True),
    Field("next", show=_moment),
    Field("last", show=age),
    Field("catchup", lambda row: row.schedule.catchup),
    Field("overlap", lambda row: row.schedule.overlap, wide=True),
    Field("payload", lambda row: row.schedule.payload, short(48)),
    Field("key", wide=True),
    Field("tags", show=lambda tags, _now: " ".join(tags), wide=True),
)
schedules = partial(build, "schedules", SCHEDULES, name=_name)


def schedule_sheet(row: ScheduleRow, now: datetime) -> Sheet:
    """Return everything about one run-time schedule."""
    return Sheet(
        kind="schedule",
        name=row.full_name,
        properties=properties([one for one in SCHEDULES if one.key != "payload"], row, now),
        document=schedules([row], now).items[0],
        texts=(("Arguments", row.schedule.payload or "hidden"),),
    )
