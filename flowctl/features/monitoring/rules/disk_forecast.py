"""When the disk of the database will be full at its present growth."""

from flowctl.base.text.formatting import duration, size
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.retention import DAY

_CHECK = "growth"
_YEAR = 365 * DAY
_REMEDY = "add disk space, or keep calls for less time: flowctl gc --keep calls=TIME"


def forecast(used: float, per_second: float, room: int | None, kept: float) -> Finding:
    """Return the finding for bytes that are used, added and left; `room` is None if unknown.

    At a steady rate of calls, the growth ends within the seconds for which they are `kept`.
    """
    if per_second <= 0:
        return Finding(_CHECK, Severity.OK, f"the database has {size(used)}, and does not grow")
    text = f"the database has {size(used)}, and grows by {size(per_second * DAY)} a day"
    if room is None:
        return Finding(_CHECK, Severity.OK, f"{text}; the free space of its server is unknown")
    seconds = room / per_second
    if seconds > _YEAR:
        return Finding(_CHECK, Severity.OK, f"{text}; the disk has room for more than a year")
    text += f"; at this rate the disk is full in {duration(seconds)}"
    if seconds > kept:
        return Finding(_CHECK, Severity.OK, f"{text}, but calls expire after {duration(kept)}")
    return Finding(_CHECK, Severity.NOTICE, text, _REMEDY)
