"""Recorded calls and runs, read page by page.

Each page starts after the last row of the previous one.

No row is repeated or skipped while calls arrive, and only one page is kept in memory.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Protocol

from msgspec.structs import replace

from flowctl.errors import StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Result
from flowctl.model.ids import RunId
from flowctl.model.summaries import RunRow
from flowctl.services.control import Control

ROWS = 500
"""Rows of a page."""
SMALL = 1024
"""The maximum size of a result that is shown in a listing."""
_ANY = CallFilter()
_LATE = timedelta(minutes=1)
"""How long after its receipt the first record of a call may appear."""


def pages(control: Control, call_filter: CallFilter, size: int = 0) -> Iterator[list[Call]]:
    """Yield all calls that a filter matches, in its order; `limit` and `offset` are ignored.

    A page has `ROWS` calls, or `size` if that is more.
    """
    call_filter = replace(call_filter, limit=max(size, ROWS))
    page, cursor = control.store.traffic.calls.page_after(call_filter)
    yield page
    while cursor is not None:
        page, cursor = control.store.traffic.calls.page_after(call_filter, cursor)
        yield page


def small_results(control: Control, page: Sequence[Call]) -> dict[str, Result]:
    """Return the results of at most `SMALL` bytes of these calls, by the id of the call.

    An account that may not read payloads gets none.
    """
    ids = [call.id for call in page if call.size <= SMALL]
    with suppress(StateDenied):
        kept = control.store.traffic.calls.small_results(ids, SMALL) if ids else []
        return {result.call_id: result for result in kept}
    return {}


def runs(
    control: Control, network: str = "", *, far: int = 0, having: CallFilter = _ANY
) -> Iterator[RunRow]:
    """Yield the runs `having` such a call, that of the newest call first.

    Reading ends with the page on which `far` calls are reached; 0 reads all.
    """
    records = control.store.traffic.calls
    final_before = control.clock.now() - _LATE
    to_come: dict[str, int] = {}
    """How many calls of each run that was yielded are still to be read."""
    calls_read = 0

    for page in _runs_of_calls(control, replace(having, network=network), final_before):
        unknown = {run_id for run_id, _ in page if run_id not in to_come}
        totals = {run.id: run for run in records.run_totals(list(unknown))} if unknown else {}
        for run_id, is_old in page:
            if run_id not in to_come:
                if run_id not in totals:  # its calls were deleted meanwhile
                    continue
                to_come[run_id] = totals[run_id].calls
                yield totals[run_id]

            to_come[run_id] -= 1
            # Forget a run after its last call, only to save memory. A recent run is kept: records
            # that its total lacks may still appear, and it would be yielded twice.
            if to_come[run_id] <= 0 and is_old:
                del to_come[run_id]

        calls_read += len(page)
        if 0 < far <= calls_read:
            return


def _runs_of_calls(
    control: Control, call_filter: CallFilter, old_before: datetime
) -> Iterator[list[tuple[RunId, bool]]]:
    """Yield the pages of `Calls.runs_after`."""
    call_filter = replace(call_filter, limit=ROWS)
    page, cursor = control.store.traffic.calls.runs_after(call_filter, None, old_before)
    yield page
    while cursor is not None:
        page, cursor = control.store.traffic.calls.runs_after(call_filter, cursor, old_before)
        yield page


class _HasId(Protocol):
    @property
    def id(self) -> str: ...


def by_input_size[C: _HasId](
    control: Control, calls: Sequence[C], most: int
) -> Iterator[Sequence[C]]:
    """Yield calls in batches of at most `most`, or fewer if their recorded inputs are large."""
    for start in range(0, len(calls), most):
        batch = calls[start : start + most]
        for part in control.store.traffic.calls.input_batches([call.id for call in batch]):
            yield batch[part]
