"""Listings and details of changes and versions."""

from collections.abc import Iterator
from functools import partial

from flowctl.errors import NotFound
from flowctl.model.cuts import bounded
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, search
from flowctl.output.render.basics.table import Sheet, Table, bounded_table, tables
from flowctl.output.render.networks import history as history_views
from flowctl.output.render.networks import versions as version_views
from flowctl.services.control import Control
lazy from flowctl.services import change_log, object_names
lazy from flowctl.services.networks import versions

_ROWS = 50
"""The least number of rows of `ls`."""


def change_table(
    control: Control, network: str, rows: int, matching: RowFilter | None = None, who: str = ""
) -> Table:
    """Return the newest changes that match."""
    view = partial(history_views.history, now=control.clock.now())
    if matching:
        return search(tables(change_log.pages(control, network, who=who), view), matching, rows)
    newest = bounded(lambda count: change_log.history(control, network, who=who, limit=count), rows)
    return bounded_table(newest, view)


def _list_changes(
    control: Control, selection: Selection, matching: RowFilter | None = None
) -> Table:
    return change_table(control, selection.network, max(selection.rows, _ROWS), matching)


def _describe_change(control: Control, name: str) -> Sheet:
    if not name.isdigit():
        raise NotFound("change", name, remedy="flowctl history")
    return history_views.entry_sheet(change_log.find(control, int(name)), control.clock.now())


def version_table(
    control: Control, selection: Selection, rows: int, matching: RowFilter | None
) -> Table:
    """Return the newest versions that match."""
    if matching:
        return search(_all_versions(control, selection), matching, rows)
    read = partial(versions.list_versions, control, selection.network, selection.processor)
    return bounded_table(
        bounded(read, rows),
        lambda page: version_views.versions(page, control.clock.now(), selection.processor),
    )


def _list_versions(
    control: Control, selection: Selection, matching: RowFilter | None = None
) -> Table:
    return version_table(control, selection, max(selection.rows, _ROWS), matching)


def _describe_version(control: Control, name: str) -> Sheet:
    version = versions.find(control, name)
    now = control.clock.now()
    words = object_names.words(control, version.entry.network)
    made, since = (version.changes, version.code), (version.later, version.later_code)
    return version_views.version_sheet(version.name, version.entry, made, since, now, words)


def _all_changes(control: Control, selection: Selection) -> Iterator[Table]:
    pages = change_log.pages(control, selection.network)
    return tables(pages, lambda page: history_views.history(page, control.clock.now()))


def _all_versions(control: Control, selection: Selection) -> Iterator[Table]:
    pages = versions.pages(control, selection.network, selection.processor)
    return tables(
        pages,
        lambda page: version_views.versions(page, control.clock.now(), selection.processor),
    )


PAGES = {
    "change": Page(_list_changes, _describe_change, _all_changes, _list_changes),
    "version": Page(_list_versions, _describe_version, _all_versions, _list_versions),
}
"""Read by `kinds.py`, which imports this module by its name."""
