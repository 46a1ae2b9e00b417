"""The table of runs that a search has found.

Each row names the calls of the run that have not finished, or the last call if the run is done.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime

from flowctl.base.text.formatting import NOTHING, age, one_line, printable
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import FoundRun, RunLocation, split_due, tags_text
from flowctl.model.cuts import Bounded
from flowctl.output.render.basics.table import Field, Table, attributes, bounded_table, build

_PLACES = 3


def _where(places: Sequence[RunLocation], _now: datetime) -> str:
    """Return the first places; calls with the same status at one socket are counted."""
    counts = Counter((place.status, place.socket) for place in places)
    # Reversed, so that the first call of each status and socket gives the detail.
    details = {(place.status, place.socket): place.detail for place in reversed(places)}
    parts = []
    for (status, socket), count in [*counts.items()][:_PLACES]:
        other = "" if status is places[0].status else f"{status} at "
        detail = one_line(details[status, socket], 100)
        calls = f" ({count:,} calls)" if count > 1 else ""
        suffix = f": {detail}" if detail else ""
        parts.append(f"{other}{socket}{calls}{suffix}")
    if rest := [status for status, _ in counts][_PLACES:]:
        parts.append(f"{len(rest):,} more" + (", partial" if RunStatus.PARTIAL in rest else ""))
    return printable("; ".join(parts))


_FIELDS = (
    Field("id", show=lambda value, _now: value[:12], title="RUN"),
    Field("began_at", show=age, title="BEGAN"),
    Field(
        "tags",
        lambda run: split_due(run.tags)[1],
        text=lambda run: one_line(tags_text(run.tags), 60) or NOTHING,
    ),
    Field("status"),
    Field("places", show=_where, title="WHERE"),
    *attributes("network socket key", wide=True),
    Field("calls", right=True, wide=True),
    Field("partial", wide=True),
    Field("due", lambda run: split_due(run.tags)[0], wide=True),
)


def found_table(runs: Bounded[FoundRun], now: datetime) -> Table:
    """Return the table of the runs that a search has found."""
    return bounded_table(
        runs, lambda rows: build("runs", _FIELDS, rows, now, name=lambda run: run.id)
    )
