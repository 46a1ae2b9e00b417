"""Listings and details of what waits in the database.

A `Wait` counts the calls of one socket that wait for one reason, such as a limit or a join.
"""

from msgspec.structs import replace

from flowctl.model.cuts import at_limit
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.services.control import Control
lazy from flowctl.output.render.calls import waits as wait_views
lazy from flowctl.services.waits import waits

_GROUPS = 100
"""Partitions or joins in the details of a wait."""


def _waits(control: Control, which: Selection) -> Table:
    listed = waits.list_waits(control, which.network, which.processor)
    return wait_views.waits(listed, control.clock.now())


def _wait(control: Control, name: str) -> Sheet:
    wait = waits.find(control, name, groups=_GROUPS + 1)
    sheet = wait_views.wait_sheet(replace(wait, groups=wait.groups[:_GROUPS]), control.clock.now())
    if len(wait.groups) <= _GROUPS:
        return sheet

    cuts = (at_limit(_GROUPS, "first")._replace(is_limit=False),)
    tables = tuple((title, replace(table, cuts=cuts)) for title, table in sheet.tables)
    return replace(sheet, tables=tables, cuts=cuts)


PAGES = {"wait": Page(_waits, _wait)}
"""Read by `kinds.py`, which imports this module by its name."""
