"""A row of the listing of runs."""

from collections.abc import Mapping

from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_queries import RunWait
from flowctl.model.calls.tags import Tag
from flowctl.model.ids import CallId
from flowctl.model.summaries import RunRow
from flowctl.portable.tasks.run_summaries import Parts


class ListedRun(RunRow, frozen=True):
    """A run with all that its listing shows."""

    task: str = ""
    """The short name of its first socket."""
    due: str | None = None
    """The period or the due time for which it runs."""
    tags: tuple[Tag, ...] = ()
    parts: Mapping[str, Parts] = {}
    """By socket."""
    ended: int = 0
    """See `RunState.ended`."""
    unrecorded: int = 0
    """See `RunState.unrecorded`."""
    waiting: tuple[RunWait, ...] = ()
    approvals: tuple[CallId, ...] = ()
    """The first of its calls that wait for a decision."""
    failure: Call | None = None
    """Its latest failure, unless that has a retry."""
    running_at: tuple[str, ...] = ()
    """The tasks of its running calls."""
    only_running: str = ""
    """Its running call; empty if it has none or several."""
    reported: object = None
    """The last progress of that call."""
    replayed_as: tuple[str, ...] = ()
    """The runs that replay it; not read for a run that is done."""
