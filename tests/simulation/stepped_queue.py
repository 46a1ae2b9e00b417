"""The workers of a local run, between whose steps a user can look and act."""

from collections.abc import Callable

from agentd.local.local_queue import _WORKER, LocalQueue
from agentd.worker.commit.commits import Commit
from flowctl.model.calls.messages import Outgoing


class SteppedQueue(LocalQueue):
    """A call runs from its function to its commit, and a step ends before and after each commit."""

    after_step: Callable[[], bool] = staticmethod(lambda: False)
    """Returns whether there may be new work."""

    def has_calls(self) -> bool:
        """Return whether a worker has taken a call, and has neither stored nor ended it."""
        return bool(self._active)

    def confirm_cancellations(self) -> None:
        """Read them as late as workers can: all calls that they have taken end before."""
        self._run_open_batches()
        if self._ended:
            super()._commit(self._ended)
        self._read_cancellations()

    def follow(self, former: SteppedQueue) -> None:
        """Continue the rates of the workers before a restart, which returns their waiting calls."""
        self._rates._buckets = former._rates._buckets
        waiting = [call for admission in former._rates.admissions for call in admission.withdraw()]
        for call in waiting:
            if not call.place:
                self._broker.requeue(Outgoing(queue=call.route.queue, message=call.message))
        if any(call.place for call in waiting):
            store = self._control.store  # the calls may be under new names by now
            present = {socket.queue: socket.spec for socket in store.flows.sockets("")}
            store.traffic.partitions.give_back(former._partitioned | present, _WORKER, ())

    def _work(self) -> bool:
        has_worked = super()._work()
        return self.after_step() or has_worked

    def _commit(self, commits: list[Commit]) -> None:
        self.after_step()
        running = set(map(id, self._ended))
        if left := [commit for commit in commits if id(commit) in running]:
            super()._commit(left)
