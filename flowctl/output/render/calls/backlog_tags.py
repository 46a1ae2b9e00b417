"""The most frequent tags of waiting calls, as a table."""

from datetime import datetime

from msgspec.structs import replace

from flowctl.base.text.formatting import percent
from flowctl.model.calls.backlog_tags import BacklogTags
from flowctl.model.cuts import Cut
from flowctl.output.render.basics.table import Field, Table, build

TITLE = "Tags of waiting calls"


def table(counted: BacklogTags, now: datetime) -> Table:
    """Return a row for each tag; the cuts say how the numbers were found."""
    mark = "~" if counted.is_sample or counted.is_inferred else ""
    fields = (
        Field("tag", str),
        Field("calls", right=True, text=lambda tag: f"{mark}{tag.calls:,}"),
        Field(
            "share",
            lambda tag: round(tag.calls / counted.waiting, 3),
            right=True,
            text=lambda tag: percent(tag.calls, counted.waiting),
        ),
    )

    notes = counted.notes()
    if counted.other_tags:
        notes.append(f"the {len(counted.tags)} most frequent")
    listed = build("tags", fields, counted.tags, now, name=str)
    return replace(listed, cuts=tuple(map(Cut, notes)))
