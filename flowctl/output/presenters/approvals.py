"""Listings and details of approvals."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import count, takewhile
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.model.calls.approvals import Approval
from flowctl.model.cuts import Cut, at_limit
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, search_objects
from flowctl.output.render.basics.table import Sheet, Table, tables
from flowctl.output.render.calls.approvals import approval_sheet, approvals
from flowctl.services.calls.approvals import count_pending, find, pending, refusals, with_tags
from flowctl.services.control import Control

_ROWS = 200


class Inbox(NamedTuple):
    """A page of the calls that wait for a decision."""

    table: Table
    approvals: Sequence[Approval]
    refusals: Mapping[str, str]
    """Why the user cannot decide, by network."""


def read_inbox(control: Control, which: Selection) -> Inbox:
    """Return the oldest calls that match, or a later page of them."""
    rows = max(which.rows, _ROWS)
    skipped = (which.page - 1) * rows
    searched = 0
    if which.matching:
        view = partial(approvals, now=control.clock.now())
        selected = range(skipped, skipped + rows)
        pages = _pages(control, which)
        waiting, matches = search_objects(pages, view, which.matching, selected, "oldest")
        cuts, searched = matches.cuts, matches.searched
    else:
        waiting = _pending(control, which, rows, skipped)
        cuts = _cuts(control, which, len(waiting)) if skipped or len(waiting) == rows else ()

    denied = refusals(control, waiting)
    table = approvals(waiting, control.clock.now(), refusals=denied)
    return Inbox(replace(table, cuts=cuts, searched=searched), waiting, denied)


def _cuts(control: Control, which: Selection, listed: int) -> tuple[Cut, ...]:
    total = count_pending(control, which.network, which.processor)
    cut = at_limit(listed, "oldest", total)
    if which.page > 1:
        cut = cut._replace(note=f"page {which.page} has {listed:,} of {total:,}")
    return (cut,) if total > listed else ()


def _pending(control: Control, which: Selection, rows: int, offset: int) -> list[Approval]:
    return with_tags(control, pending(control, which.network, which.processor, rows, offset))


def _pages(control: Control, which: Selection) -> Iterator[list[Approval]]:
    return takewhile(bool, (_pending(control, which, _ROWS, offset) for offset in count(0, _ROWS)))


def _approvals(control: Control, which: Selection, matching: RowFilter | None = None) -> Table:
    return read_inbox(control, replace(which, matching=matching)).table


def _all(control: Control, which: Selection) -> Iterator[Table]:
    return tables(_pages(control, which), lambda page: approvals(page, control.clock.now()))


def _approval(control: Control, name: str) -> Sheet:
    (approval,) = with_tags(control, [find(control, name)])
    return approval_sheet(approval, control.clock.now())


PAGES = {"approval": Page(_approvals, _approval, _all, _approvals)}
"""Read by `kinds.py`, which imports this module by its name."""
