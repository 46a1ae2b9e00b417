"""The table of events in the cockpit, with short times to leave space for the notes."""

import re
from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import NOTHING, clock_time, one_line, time_of_day
from flowctl.output.render.basics.table import Field, attributes, build
lazy from flowctl.base.text.marked_secrets import masked_text

_ID = re.compile(r"[0-9a-f]{32}")


def _format_value(value: Any, _now: datetime) -> str:
    return one_line(str(value or ""), 120) or NOTHING


def _object(value: Any, _now: datetime) -> str:
    """Return a name; IDs are shortened as in the table of calls."""
    name = str(value)
    return name[:12] if _ID.fullmatch(name) else name


FEED = (
    Field("at", show=time_of_day, title="TIME"),
    Field("kind"),
    Field("object", show=_object),
    Field("what", lambda event: f"{event.action} {masked_text(event.note)}", _format_value),
    *attributes("action network", wide=True),
    Field("run_id", wide=True, title="RUN"),
    Field("moment", lambda event: event.at, lambda value, _: clock_time(value), wide=True),
    Field("id", wide=True, right=True),
)
feed = partial(build, "events", FEED, name=lambda event: str(event.id))
