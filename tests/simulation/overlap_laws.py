"""With `overlap: skip` or `queue-one`, a schedule starts a run if and only if the previous one has ended."""

from collections.abc import Iterator

from tests.simulation.influence import behind_joins
from tests.simulation.key_laws import SCHEDULE_PERIODS
from tests.simulation.laws import Violation
from tests.simulation.trial import Observed, Trial


def violations(trial: Trial, observed: Observed) -> Iterator[Violation]:
    """Values that wait in a join do not prolong a run."""
    flow = trial.flow
    node = flow.scheduled
    if not node or node.keys["overlap"] == "allow":
        return
    exempt = behind_joins(flow)
    runs = list(trial.sends_by_run())
    newest = 0
    for attempt in sorted(observed.attempts, key=lambda attempt: attempt.start):
        newest = max(newest, runs.index(attempt.run))
        if runs.index(attempt.run) < newest and attempt.socket not in exempt:
            yield Violation("run starts before the previous one has ended", attempt.socket)
            return
    if len(runs) == 1 and _is_brief(trial, observed):
        yield Violation("ended run holds its schedule", node.name)


def _is_brief(trial: Trial, observed: Observed) -> bool:
    """Return whether the first run has ended long before the last due time, as far as the ledger can show that."""
    flow = trial.flow
    can_wait_unseen = (
        trial.outages
        or any("delay" in plug.keys for plug in flow.plugs)
        or any(
            node.kind == "approval" or node.steps or {"limit", "debounce"} & node.keys.keys()
            for node in flow.nodes.values()
        )
    )
    seconds = max(a.end for a in observed.attempts) - min(a.start for a in observed.attempts)
    # The first due time may be a whole period late, and the scheduler may need one to notice the end.
    return (
        not can_wait_unseen and seconds < (SCHEDULE_PERIODS - 3) * trial.layout.durations["period"]
    )
