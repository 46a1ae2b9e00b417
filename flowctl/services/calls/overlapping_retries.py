"""Warns of a retry that reopens runs of a schedule whose runs must not overlap.

`overlap` holds back only due times. A retried call starts at once.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Overlap
from flowctl.model.states import CallStatus
from flowctl.services.calls import run_states
from flowctl.services.control import Control


def exclusive_schedules(control: Control) -> dict[QueueName, Socket]:
    """Return the sockets with a schedule that allows no overlap, by their queues."""
    return {
        socket.queue: socket
        for socket in control.store.flows.sockets()
        if socket.spec.schedule and socket.spec.schedule.overlap is not Overlap.ALLOW
    }


def warning(control: Control, calls: Sequence[Call]) -> str:
    """Return the warning before a retry of these calls; empty if no such runs would overlap."""
    run_ids = sorted({call.run_id for call in calls if call.status is CallStatus.FAILED})
    if not (run_ids and (schedules := exclusive_schedules(control))):
        return ""
    reopened = defaultdict[QueueName, set[str]](set)
    for run_id, queue in control.store.scheduling.schedules_of(run_ids).items():
        reopened[queue].add(run_id)
    warnings = []
    for queue in sorted(reopened.keys() & schedules.keys()):
        open_runs = {state.id for state in run_states.holding_schedule(control, queue)}
        if (count := len(reopened[queue] | open_runs)) > 1:
            name = schedules[queue].name
            warnings.append(
                f"{count} runs of the schedule {name} will overlap, because `overlap` does not "
                "hold back a retry; to avoid that, retry each run when the others have ended"
            )
    return "; ".join(warnings)
