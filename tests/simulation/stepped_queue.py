"""The workers of a local run, between whose steps a user can look and act."""

from collections.abc import Callable

from agentd.local.local_queue import LocalQueue
from agentd.worker.commit.commits import Commit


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

    def _work(self) -> bool:
        has_worked = super()._work()
        return self.after_step() or has_worked

    def _commit(self, commits: list[Commit]) -> None:
        self.after_step()
        running = set(map(id, self._ended))
        if left := [commit for commit in commits if id(commit) in running]:
            super()._commit(left)
