"""Listings and details of what waits in the database.

A `Wait` counts the calls of one socket that wait for one reason, such as a limit or a join.
"""

from __future__ import annotations

from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.calls import waits as wait_views
from flowctl.services.control import Control
from flowctl.services.waits import waits

_GROUPS = 100
"""Partitions or joins in the details of a wait."""


def _waits(control: Control, which: Selection) -> Table:
    listed = waits.list_waits(control, which.network, which.processor)
    return wait_views.waits(listed, control.clock.now())


def _wait(control: Control, name: str) -> Sheet:
    return wait_views.wait_sheet(waits.find(control, name, groups=_GROUPS), control.clock.now())


PAGES = {"wait": Page(_waits, _wait)}
"""Read by `kinds.py`, which imports this module by its name."""
