"""Takes the calls of paused sockets out of a worker; those of other sockets keep their order."""

from operator import attrgetter

from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.sides import Sides
from agentd.worker.intake.admission import Admission


def withdraw_paused(admission: Admission, executors: BatchManager | Sides) -> list[ActiveCall]:
    """Remove and return the unstarted calls of paused sockets, in the order of their arrival."""
    if not admission.paused:
        return []
    queued = {id(call.message) for call in executors.calls() if call.state is CallState.QUEUED}
    # No running call matches, so this only returns queued calls and open batches to the admission.
    executors.cancel(lambda message: id(message) in queued)
    return sorted(admission.withdraw_paused(), key=attrgetter("received_at"))
