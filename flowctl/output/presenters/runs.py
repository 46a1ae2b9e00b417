"""The listing of runs."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.run_queries import RunFilter, parse_statuses, parse_waits
from flowctl.model.calls.tags import cuts_of_tags
from flowctl.model.cuts import Cut, at_limit
from flowctl.model.ids import RunId
from flowctl.model.listed_runs import ListedRun
from flowctl.output.presenters.records import describe_run
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import MOST_SEARCHED, RowFilter, search
from flowctl.output.render.basics.table import Sheet, Table, tables
from flowctl.services.control import Control
lazy from flowctl.output.render.calls import run_lists
lazy from flowctl.services.runs import run_list


def run_filter(selection: Selection) -> RunFilter:
    """Return the filters that apply to runs.

    Raises:
        InvalidInput: a status or a wait is unknown.
    """
    calls = selection.calls
    within = CallFilter(
        tags=calls.tags, version=calls.version, ran_by=calls.ran_by, same_code=calls.same_code
    )
    return RunFilter(
        statuses=parse_statuses(selection.run_statuses),
        waits=parse_waits(selection.run_waits),
        calls=replace(
            within,
            network=selection.network,
            socket=calls.socket,
            since=calls.since,
            until=calls.until,
        ),
    )


def _list_runs(control: Control, selection: Selection) -> Table:
    which = run_filter(selection)
    page = run_list.newest(control, which, selection.rows)
    # In a table, the tags end with an ellipsis.
    cuts = page.cuts if selection.is_for_people else page.cuts + _cuts_of_tags(page.runs)
    return replace(run_lists.runs(page.runs, control.clock.now()), cuts=cuts)


def _cuts_of_tags(runs: Sequence[ListedRun]) -> tuple[Cut, ...]:
    return cuts_of_tags(run.tags for run in runs)


def _search_runs(control: Control, selection: Selection, matching: RowFilter) -> Table:
    pages = run_list.lazy_pages(control, run_filter(selection), MOST_SEARCHED + 1)
    return search(_tables(control, selection, pages), matching, selection.rows)


def _all_runs(control: Control, selection: Selection) -> Iterator[Table]:
    return _tables(control, selection, run_list.pages(control, run_filter(selection)))


def _tables(
    control: Control, selection: Selection, pages: Iterator[list[ListedRun]]
) -> Iterator[Table]:
    def view(runs: Sequence[ListedRun]) -> Table:
        table = run_lists.runs(runs, control.clock.now(), with_cells=selection.needs_cells)
        return replace(table, cuts=_cuts_of_tags(runs))

    return tables(pages, view)


def _describe_run(control: Control, name: str) -> Sheet:
    sheet = describe_run(control, name)
    approvals = run_list.approvals_of(control, RunId(sheet.name))
    cuts = sheet.cuts
    if len(approvals) == run_list.MOST_APPROVALS:
        cuts += (at_limit(len(approvals), "first").referring_to("flowctl ls approvals"),)
    return replace(sheet, document=sheet.document | {"approvals": approvals}, cuts=cuts)


PAGES = {"run": Page(_list_runs, _describe_run, _all_runs, _search_runs)}
"""Read by `kinds.py`, which imports this module by its name."""
