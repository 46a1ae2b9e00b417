"""Warns of a retry that reopens runs of a schedule whose runs must not overlap.

`overlap` holds back only due times. A retried call starts at once.
"""

from collections import defaultdict
from collections.abc import Sequence

from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Overlap
from flowctl.model.networks.stored_schedules import id_in
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.calls import run_states


def _exclusive_schedules(control: Control) -> dict[QueueName, Socket]:
    """Return the sockets with a schedule that allows no overlap, by their queues."""
    return {
        socket.queue: socket
        for socket in control.store.flows.sockets()
        if socket.spec.schedule and socket.spec.schedule.overlap is not Overlap.ALLOW
    }


def warning(control: Control, calls: Sequence[Call]) -> str:
    """Return the warning before a retry of these calls; empty if no such runs would overlap."""
    run_ids = sorted({call.run_id for call in calls if call.status is CallStatus.FAILED})
    reopened = defaultdict[QueueName, set[str]](set)
    for run_id, fire_name in control.store.scheduling.schedules_of(run_ids).items():
        reopened[fire_name].add(run_id)
    if not reopened:
        return ""

    names = {queue: str(socket.name) for queue, socket in _exclusive_schedules(control).items()}
    keyed = control.store.schedules.named(list(filter(id_in, reopened)), with_payload=False)
    for fire_name, stored in keyed.items():
        if stored.schedule.overlap is not Overlap.ALLOW:
            names[fire_name] = stored.name

    exclusive = sorted(reopened.keys() & names.keys())
    holding = run_states.holding_schedules(control, exclusive)

    warnings = []
    for fire_name in exclusive:
        open_runs = {state.id for state in holding.get(fire_name, ())}
        if (count := len(reopened[fire_name] | open_runs)) > 1:
            name = names[fire_name]
            warnings.append(
                f"{count} runs of the schedule {name} will overlap, because `overlap` does not "
                "hold back a retry; to avoid that, retry each run when the others have ended"
            )

    return "; ".join(warnings)
