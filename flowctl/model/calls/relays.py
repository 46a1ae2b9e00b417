"""The calls of a run as users see them: a line for each call, a failure for each failed step.

A composition leaves two kinds of records that are no work of their own. A *relay* brings its
outcome back to the task that returned it (`Call.is_relay`). And the calls around a failed step fail
with it (`Call.fails_with_step`). `state/calls/call_conditions.py` has the same rules in SQL.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import place_id
from flowctl.model.states import CallStatus


def without_relays(calls: Sequence[Call]) -> list[Call]:
    """Return the calls of a run without relays; what these sent becomes outputs of their tasks."""
    relays = {str(call.id): call for call in calls if call.is_relay}
    outputs = {str(call.id): call.outputs for call in calls}
    for relay in relays.values():
        if relay.parent in outputs:
            outputs[relay.parent] += relay.outputs - 1

    def shown(call: Call) -> Call:
        parent = relays[call.parent].parent if call.parent in relays else call.parent
        return structs.replace(call, parent=parent, outputs=outputs[call.id])

    return [shown(call) for call in calls if not call.is_relay] if relays else list(calls)


def own_failures(calls: Sequence[Call]) -> list[Call]:
    """Return the failed calls of a run, without those that only fail with a step.

    If the record of that step was deleted, the outermost of them stands for it.
    """
    failed = [call for call in calls if call.status is CallStatus.FAILED]
    if original := [call for call in failed if not call.fails_with_step]:
        return original
    recorded = {str(call.id) for call in calls}
    return [call for call in failed if call.failed_step and call.failed_step not in recorded][:1]


def steps_in(calls: Sequence[Call]) -> set[str]:
    """Return the IDs of the steps of the ended compositions that tasks of a run have returned."""
    tasks = {call.parent for call in calls if call.is_relay}
    steps: set[str] = {call.id for call in calls if call.canvas}
    steps |= {
        place_id(call.id, (index,))
        for call in calls
        if call.id in tasks
        for index in range(call.outputs)
    }
    patterns = {str(call.id) for call in calls if not has_socket(call.socket)}
    inner = [call for call in calls if call.parent in patterns]
    while more := {call.id for call in inner if call.parent in steps} - steps:
        steps |= more
    return steps
