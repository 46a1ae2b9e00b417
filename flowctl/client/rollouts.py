"""The rollout of a canary as a Python object."""

from flowctl.client.session import ClientSession
from flowctl.client.values import Duration, timeout_seconds
from flowctl.model.cluster.evidence import Sides
from flowctl.model.cluster.rollouts import Rollout, RolloutState
lazy from flowctl.planning import rollout_reports
lazy from flowctl.services.networks import rollouts


class RolloutHandle:
    """A rollout, such as `shop@8`. Each property reads its present state."""

    def __init__(self, session: ClientSession, name: str) -> None:
        self._session = session
        self.name = rollouts.find(session.control, name).name

    def __repr__(self) -> str:
        return f"RolloutHandle({self.name!r})"

    def _read(self) -> Rollout:
        return rollouts.find(self._session.control, self.name)

    @property
    def status(self) -> RolloutState:
        """`running`, `undecided`, `promoted` or `withdrawn`."""
        return self._read().state

    @property
    def reason(self) -> str:
        """The reason for the verdict, or what it still lacks."""
        return self._read().reason

    @property
    def sides(self) -> list[Sides]:
        """The calls, failures and durations of the `old` and `new` version of each processor."""
        return rollout_reports.sides(self._read())

    def wait(self, timeout: Duration = 0.0) -> RolloutState:
        """Wait until the status is not `running`, and return it.

        Raises:
            TimedOut: the time is up; the rollout continues.
        """
        control = self._session.control
        return rollouts.await_verdict(control, self._read(), timeout_seconds(timeout)).state

    def promote(self, comment: str = "") -> None:
        """Give the new version all runs.

        Raises:
            Refused: it was withdrawn.
        """
        rollouts.end(self._session.control.with_comment(comment), self.name, RolloutState.PROMOTED)

    def abort(self, comment: str = "") -> None:
        """Withdraw the new version.

        Raises:
            Refused: it was promoted.
        """
        rollouts.end(self._session.control.with_comment(comment), self.name, RolloutState.WITHDRAWN)
