"""The runs that the overview shows: those that have failed or have not ended."""

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.run_queries import OPEN, RunFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.cuts import Cut, at_limit
from flowctl.model.listed_runs import ListedRun
from flowctl.services.control import Control
lazy from flowctl.services.runs import run_list

ROWS = 20
_LEAST_FAILED = 3
"""Failed runs that come first, however many are open."""


def read(control: Control, network: str = "") -> tuple[list[ListedRun], tuple[Cut, ...], str]:
    """Return a few failed runs, then the open ones, then further failed ones; the newest first.

    The text is the note about the queued runs that are not among them.
    """

    def newest(rows: int, *statuses: RunStatus) -> run_list.RunPage:
        which = RunFilter(statuses=statuses, calls=CallFilter(network=network))
        return run_list.newest(control, which, rows)

    failed_page = newest(ROWS, RunStatus.FAILED)
    failed = _by_start(failed_page.runs)
    leading = failed[:_LEAST_FAILED]
    unended = newest(ROWS - len(leading), *OPEN)
    runs = [*leading, *_by_start(unended.runs), *failed[_LEAST_FAILED:]]
    distinct = {run.id: run for run in runs}  # one may have changed meanwhile
    listed = [*distinct.values()][:ROWS]
    has_more = failed_page.has_more or unended.has_more or len(distinct) > ROWS
    return listed, (at_limit(len(listed)),) if has_more else (), unended.queued


def _by_start(runs: list[ListedRun]) -> list[ListedRun]:
    """Return runs with the latest start first, so that they keep their order while they run."""
    return sorted(runs, key=lambda run: (run.began_at is None, run.began_at), reverse=True)
