"""Listings and details of approvals."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count, takewhile

from flowctl.presenters.selection import Page, Selection
from flowctl.render.basics.table import Sheet, Table, tables
from flowctl.render.calls.approvals import approval_sheet, approvals
from flowctl.services.calls.approvals import find, pending
from flowctl.services.control import Control

_ROWS = 200


def _approvals(control: Control, which: Selection) -> Table:
    rows = max(which.rows, _ROWS)
    waiting = pending(control, which.network, which.processor, rows, (which.page - 1) * rows)
    return approvals(waiting, control.clock.now(), page=which.page, is_cut=len(waiting) == rows)


def _all(control: Control, which: Selection) -> Iterator[Table]:
    pages = (pending(control, which.network, which.processor, _ROWS, at) for at in count(0, _ROWS))
    return tables(takewhile(bool, pages), lambda page: approvals(page, control.clock.now()))


def _approval(control: Control, name: str) -> Sheet:
    return approval_sheet(find(control, name), control.clock.now())


PAGES = {"approval": Page(_approvals, _approval, _all)}
"""Read by `kinds.py`, which imports this module by its name."""
