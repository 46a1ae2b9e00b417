"""What the presenters of all kinds of objects have in common."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec import Struct

from flowctl.model.calls.call_queries import CallFilter
from flowctl.output.render.basics.searches import RowFilter
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.services.control import Control

_CALLS = ("call",)
_RECORDS = ("call", "run")
KINDS_OF_OPTION = {
    "page": (*_CALLS, "approval", "schedule"),
    "rows": ("call", "run", "event", "change", "version"),
    "unfinished": _RECORDS,
    "ascending": _CALLS,
    "status": _RECORDS,
    "waits": ("run",),
    "run": _CALLS,
    "input_text": _CALLS,
    "socket": (*_RECORDS, "schedule"),
    "since": _RECORDS,
    "before": _RECORDS,
    "tag": (*_RECORDS, "schedule"),
    "ran_by": _RECORDS,
    "processor": (
        "socket",
        "wait",
        "join",
        "approval",
        "deployment",
        "worker",
        "call",
        "version",
        "rollout",
    ),
    "agent": ("deployment", "worker"),
    "everything": ("queue",),
}
"""Options of `ls` that apply only to some kinds, with those kinds."""


class Selection(Struct, frozen=True, kw_only=True):
    """The filters of a listing; kinds ignore filters that do not apply."""

    network: str = ""
    processor: str = ""
    agent: str = ""
    trash: bool = False
    """Whether to include trash queues."""
    is_for_people: bool = False
    """Whether urgent rows come first, and those without information are omitted."""
    calls: CallFilter = CallFilter()
    run_statuses: tuple[str, ...] = ()
    run_waits: tuple[str, ...] = ()
    """Both as a user has given them."""
    page: int = 1
    rows: int = 10
    results: bool = False
    """Whether to include small results of calls."""
    needs_cells: bool = True
    """False if only the documents and names of a complete listing are used."""
    matching: RowFilter | None = None
    """Selects the rows of a long listing before it is cut; a complete one is not filtered."""


class Page(NamedTuple):
    """The listing of a kind, and the details of one object."""

    table: Callable[[Control, Selection], Table]
    sheet: Callable[[Control, str], Sheet]
    everything: Callable[[Control, Selection], Iterator[Table]] | None = None
    """The complete listing in pages, if the number of objects is unlimited."""
    search: Callable[[Control, Selection, RowFilter], Table] | None = None
    """The matching rows, if the number of objects is unlimited."""
    polled_sheet: Callable[[Control, str], Sheet] | None = None
    """The details without what must not be read periodically, if there is any such part."""
