"""The table of schedules with their last and next calls."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import age, clock_time
from flowctl.model.networks.flow import schedule_text
from flowctl.output.render.basics.table import Field, attributes, build, short


def _moment(value: Any, _now: datetime) -> str:
    return clock_time(value, "seconds")


def _name(row: Any) -> str:
    return f"{row.name}:{row.entry}" if row.entry else str(row.name)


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
)
schedules = partial(build, "schedules", SCHEDULES, name=_name)
