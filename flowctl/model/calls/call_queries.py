"""Filters of recorded calls, and what queries about calls return."""

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import TERMINAL, CallStatus


class CallFilter(Struct, frozen=True, kw_only=True):
    """The filter of a listing of calls."""

    network: str = ""
    processor: str = ""
    socket: str = ""
    """`processor.socket`."""
    plug: str = ""
    """No index covers it, so combine it with a socket or a status."""
    version: int = 0
    """The version of the processor that ran them; 0 for any."""
    ran_by: tuple[tuple[str, str], ...] = ()
    """Networks and processors, of which one ran them; they replace `network`."""
    same_code: tuple[tuple[str, str, int], ...] = ()
    """Networks and processors of `ran_by`, with further versions that had the code of `version`."""
    tags: tuple[str, ...] = ()
    """A `Selector` for their runs."""
    status: tuple[CallStatus, ...] = ()
    call_id: str = ""
    """A whole ID."""
    run_id: str = ""
    parent: str = ""
    since: datetime | None = None
    until: datetime | None = None
    text: str = ""
    """Part of the ID or of the failure message."""
    input_text: str = ""
    """Part of the input; `services/records/input_search.py` replaces it with `ids`."""
    ids: tuple[str, ...] | None = None
    """The only calls that may match; None for any."""
    all_records: bool = False
    """Whether to include the relays of compositions, and among failed calls those that are caught
    or fail with a step.
    """
    is_unretried: bool = False
    """Whether to omit the calls whose work a retry, replay or restart does as a new call."""
    is_left_behind: bool = False
    """Whether to select only calls whose task or plug was removed, and that are no steps."""
    ascending: bool = False
    """Whether the oldest calls come first, unless `sort` is given."""
    sort: str = ""
    """One of `SORTED_AT_ONCE` or `SORTED_IF_FEW`, with the prefix `-` for descending order."""
    limit: int = 50
    offset: int = 0
    most: int | None = None
    """Maximum of the total count; None counts all, which may take long."""

    def versions_of(self, network: str, processor: str) -> set[int]:
        """Return the selected versions of a processor."""
        further = (row[2] for row in self.same_code if row[:2] == (network, processor))
        return {self.version, *further}


SORTED_AT_ONCE = ("received_at",)
"""Columns with an index, by which any number of calls can be sorted."""
SORTED_IF_FEW = (
    "attempt", "duration", "finished_at", "outputs", "size", "socket", "started_at", "status",
)  # fmt: skip
"""Columns by which few calls, selected by a filter, can be sorted in memory."""


class InputRate(Struct, frozen=True, kw_only=True):
    """Throughput of one input of a socket in a period."""

    socket: SocketName
    plug: str
    """The plug of the calls; empty for direct ones."""
    status: CallStatus
    calls: int
    seconds: float
    """Total duration of their functions."""
    first: datetime
    """End of the first of them."""


class RunCount(Struct, frozen=True, kw_only=True):
    """The totals of the records of a run, for the report at the end of `flowctl run`."""

    calls: int
    """Calls that are terminal or waiting in a join."""
    outputs: int
    """Messages that these calls sent."""
    failed: int
    running: int
    waiting: int
    omitted: int = 0
    """Calls that make the run partial."""
    relays: int = 0
    """Always 0; released versions have this key."""

    @classmethod
    def of(cls, calls: Sequence[Call]) -> RunCount:
        """Return the totals of all calls of a run."""
        waiting = [call for call in calls if call.status is CallStatus.WAITING]
        at_rest = [*waiting, *(call for call in calls if call.status in TERMINAL)]
        return cls(
            calls=len(at_rest),
            outputs=sum(call.outputs for call in at_rest),
            failed=len(own_failures(calls)),
            running=len(calls) - len(at_rest),
            waiting=len(waiting),
            omitted=sum(call.is_omitted for call in calls),
        )


class Cancelled(Struct, frozen=True, kw_only=True):
    """The result of cancelling a run. Workers drop its queued messages when they receive them."""

    run_id: RunId
    calls: int
    """Calls that were running; their workers cancel them."""
    values: int
    """Values that waited in joins."""
    canvases: int
    unconfirmed: tuple[str, ...] = ()
    """Workers that did not confirm the cancellation in time: they may still start calls of the run.
    """
    older_workers: tuple[str, ...] = ()
    """Always empty; a key of the JSON output."""
    only: tuple[CallId, ...] | None = None
    """The cancelled calls, if the rest of the run continues."""
    left: int = 0
    """With `only`: their outputs that continue, because they wait behind a plug or in a join."""
    cleans_up: bool = False
    """Whether a composition still waits for the tasks of its `catch` or `always`."""
    given_up: int = 0
    """Failed calls that are now recorded as cancelled, without their dead letters."""
    failed: int = 0
    """Failed calls that stay: those of its clean-up, or all if they could not be given up."""
    was_done: bool = False
    """The run had finished, so nothing was cancelled."""
    had_succeeded: bool = False
    """Its compositions had only their last `always` handlers left, and keep their results."""
    only_in: tuple[str, ...] = ()
    """The networks to which the cancellation applies, if the run may be in another."""
    may_have_run: bool = False
    """It has no record, and `track` may have excluded that of its success."""

    @property
    def outcome(self) -> str:
        """What the event of the run and the history record."""
        return "too late to cancel" if self.had_succeeded else "cancelled"


class CancelledCall(Struct, frozen=True, kw_only=True):
    """The result of cancelling a call."""

    id: CallId
    call: Call | None
    """Its record; None if its message is still queued."""
    unconfirmed: tuple[str, ...] = ()
    """Workers that did not confirm the cancellation in time: one of them may still run the call."""
    cleans_up: bool = False
    """Whether it is a composition that still waits for the tasks of its `catch` or `always`."""
    only_in: tuple[str, ...] = ()
    """The networks to which the cancellation applies, if the call may be in another."""
    may_have_run: bool = False
    """It has no record, and `track` may have excluded that of its success."""
