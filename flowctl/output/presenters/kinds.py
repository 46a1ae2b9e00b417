"""Maps each kind of object to its listing and its detail sheet, for the shell and the cockpit."""

from collections.abc import Iterator
from importlib import import_module

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.output.presenters import wording
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.services.control import Control
lazy from flowctl.services.networks import sockets, task_names

_MODULES = {
    "flowctl.output.presenters.flow_objects": (
        "network",
        "processor",
        "socket",
        "task",
        "join",
        "plug",
    ),
    "flowctl.output.presenters.schedules": ("schedule",),
    "flowctl.output.presenters.queues": ("queue",),
    "flowctl.output.presenters.waits": ("wait",),
    "flowctl.output.presenters.approvals": ("approval",),
    "flowctl.output.presenters.rollouts": ("rollout",),
    "flowctl.output.presenters.hosts": ("node", "agent", "scheduler", "deployment", "worker"),
    "flowctl.output.presenters.records": ("call", "event"),
    "flowctl.output.presenters.runs": ("run",),
    "flowctl.output.presenters.history": ("change", "version"),
    "flowctl.features.alerts.pages.alerts": ("alert", "channel"),
}
"""Each module has the `PAGES` of its kinds, and is loaded for the first of them."""
_MODULE = {kind: module for module, kinds in _MODULES.items() for kind in kinds}


def page(control: Control, kind: str, which: Selection | None = None) -> Table:
    """Return the listing of a kind.

    Raises:
        InvalidInput: a kind of this name cannot be listed.
    """
    which = _with_full_name(control, which or Selection())
    of_kind = _page_of(kind)
    if of_kind.search and (matching := wording.row_filter(control, which.matching, which.network)):
        table = of_kind.search(control, which, matching)
    else:
        table = of_kind.table(control, which)
    return wording.table(control, table, which.network)


def whole(control: Control, kind: str, which: Selection) -> Iterator[Table]:
    """Yield everything that a listing of a kind matches, a table for each page; at least one table.

    `page` and `rows` of the selection are ignored.

    Raises:
        InvalidInput: a kind of this name cannot be listed, or calls cannot be sorted like this.
    """
    of_kind = _page_of(kind)
    everything = of_kind.everything
    which = _with_full_name(control, which)
    return everything(control, which) if everything else iter([of_kind.table(control, which)])


def sheet(control: Control, kind: str, name: str) -> Sheet:
    """Return everything about one object.

    Raises:
        NotFound: there is none of this name.
    """
    return wording.sheet(control, _page_of(kind).sheet(control, name))


def polled_sheet(control: Control, kind: str, name: str) -> Sheet:
    """Return a `sheet` without messages: RabbitMQ counts each read of one as a failed delivery."""
    of_kind = _page_of(kind)
    return wording.sheet(control, (of_kind.polled_sheet or of_kind.sheet)(control, name))


def names(control: Control, kind: str) -> list[str]:
    """Return the names of all objects of a kind, for completion."""
    full_names = list(page(control, kind, Selection(rows=200)).names)
    if kind != "socket":
        return full_names
    return list(dict.fromkeys([*full_names, *task_names.short_names(control).values()]))


def _with_full_name(control: Control, which: Selection) -> Selection:
    if not which.calls.socket:
        return which
    return replace(which, calls=sockets.in_filter(control, which.calls))


def _page_of(kind: str) -> Page:
    if kind not in _MODULE:
        raise InvalidInput(f'"{kind}" cannot be listed')
    kind_page: Page = import_module(_MODULE[kind]).PAGES[kind]
    return kind_page
