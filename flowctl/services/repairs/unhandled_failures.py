"""Finds the failures that have left neither a dead letter nor a message on an error plug.

Nothing else would tell a person of them. They are those of a composition or canvas that cannot use
a value, or whose step was removed or purged; of a gather or join that cannot get its values; and of
a call whose outcome could not be recorded. One counts until it is settled.
"""

from collections import Counter
from collections.abc import Sequence

from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import REMOVED
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.cuts import Bounded, bounded
from flowctl.services.control import Control
lazy from flowctl.services.repairs import (
    earlier_replays,
    failed_calls,
    handled_failures,
    reported_failures,
    retry_checks,
)

_MOST = 1000
"""The newest failures without a dead letter that are examined."""


def find(control: Control, network: str = "") -> Bounded[Call]:
    """Return those of a network, or of all, newest first."""
    traffic = control.store.traffic
    ids, cuts = bounded(lambda count: traffic.silent_failures.newest(network, count), _MOST)
    if not ids:
        return Bounded([])
    networks = {present.name for present in control.store.flows.networks()}
    by_id = {call.id: call for call in traffic.calls.ended_calls(ids) if call.network in networks}
    calls = [by_id[id_] for id_ in ids if id_ in by_id and not _is_tolerated(by_id[id_])]
    calls, _ = retry_checks.by_cancelled_run(control, failed_calls.not_retried(control, calls))
    # No retry of a failed step repairs a final failure, so it is listed beside that step.
    final = {call.id for call in reported_failures.final_failures(control, calls)}
    reports = [call for call in calls if call.id not in final]
    steps = reported_failures.failed_steps(control, reports)
    own = [call for call in calls if all(step.id == call.id for step in steps.get(call.id, ()))]
    return Bounded(_without_handled(control, _without_replayed(control, own)), cuts)


def _without_replayed(control: Control, calls: Sequence[Call]) -> list[Call]:
    replayed = earlier_replays.of_calls(control, calls)
    return [call for call in calls if call.id not in replayed]


def _is_tolerated(call: Call) -> bool:
    """Return whether an outer composition omits or keeps the failure of a call."""
    pointer = read_pointer(call.canvas)
    is_removed = call.failure is not None and call.failure.reason == REMOVED
    return pointer is not None and pointer.keep and not is_removed


def _without_handled(control: Control, calls: Sequence[Call]) -> list[Call]:
    handled_runs = {sender.run_id for sender, _ in handled_failures.handlers(control, calls)}
    counts = Counter(call.run_id for call in calls)

    def is_handled(call: Call) -> bool:
        if call.run_id not in handled_runs:
            return False
        return counts[call.run_id] == 1 or bool(handled_failures.handlers(control, [call]))

    return [call for call in calls if not is_handled(call)]
