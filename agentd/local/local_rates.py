"""The rates of a local run, whose time is the seconds that its clock has skipped."""

from agentd.worker.intake.admission import Admission
from agentd.worker.intake.rate import TokenBucket
from flowctl.model.cluster.placement import Assignment


class LocalRates:
    """Keeps each rate while its code is loaded again, as after a renaming."""

    def __init__(self) -> None:
        self.admissions: list[Admission] = []
        """Those of the processors with a `rate`."""
        self._buckets: dict[tuple[str, float], TokenBucket] = {}

    def add(self, admission: Admission, assignment: Assignment) -> None:
        """Let a new admission continue the rates of earlier ones."""
        if not (admission.rate.per_second or admission.socket_rates):
            return

        self.admissions.append(admission)
        admission.rate = self._continued(assignment.processor.id, admission.rate)
        for socket in assignment.sockets:
            if bucket := admission.socket_rates.get(socket.name):
                admission.socket_rates[socket.name] = self._continued(socket.scope_of_keys, bucket)

    def _continued(self, owner: str, new: TokenBucket) -> TokenBucket:
        return self._buckets.setdefault((owner, new.per_second), new)
