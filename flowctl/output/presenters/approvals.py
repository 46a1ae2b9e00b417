"""Listings and details of approvals."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import count, takewhile
from typing import NamedTuple

from flowctl.model.calls.approvals import Approval
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table, tables
from flowctl.output.render.calls.approvals import approval_sheet, approvals
from flowctl.services.calls.approvals import find, pending, refusals, with_tags
from flowctl.services.control import Control

_ROWS = 200


class Inbox(NamedTuple):
    """A page of the calls that wait for a decision."""

    table: Table
    approvals: Sequence[Approval]
    refusals: Mapping[str, str]
    """Why the user cannot decide, by network."""


def read_inbox(control: Control, which: Selection) -> Inbox:
    """Return the oldest calls, or a later page of them."""
    rows = max(which.rows, _ROWS)
    waiting = _pending(control, which, rows, (which.page - 1) * rows)
    denied = refusals(control, waiting)
    now = control.clock.now()
    table = approvals(waiting, now, page=which.page, is_cut=len(waiting) == rows, refusals=denied)
    return Inbox(table, waiting, denied)


def _pending(control: Control, which: Selection, rows: int, offset: int) -> list[Approval]:
    return with_tags(control, pending(control, which.network, which.processor, rows, offset))


def _approvals(control: Control, which: Selection) -> Table:
    return read_inbox(control, which).table


def _all(control: Control, which: Selection) -> Iterator[Table]:
    pages = (_pending(control, which, _ROWS, offset) for offset in count(0, _ROWS))
    return tables(takewhile(bool, pages), lambda page: approvals(page, control.clock.now()))


def _approval(control: Control, name: str) -> Sheet:
    (approval,) = with_tags(control, [find(control, name)])
    return approval_sheet(approval, control.clock.now())


PAGES = {"approval": Page(_approvals, _approval, _all)}
"""Read by `kinds.py`, which imports this module by its name."""
