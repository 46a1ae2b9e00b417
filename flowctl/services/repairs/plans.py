"""One `plan` and one `carry_out` for all repairs: retrying, replaying, restarting and giving up.

`plan` only reads, and makes all decisions. An interface shows the plan, asks its user, and passes
it to `carry_out`. The repairs are `Retry`, `Replay`, `ReplayMatching` and `GiveUp`; a send makes
those of `calls/restarts.py`.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from flowctl.errors import Refused
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Committed
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.repeats import Repeat
from flowctl.model.calls.replay_plans import ReplayPlan
from flowctl.services.control import Control
from flowctl.state.calls.restarted_keys import RestartPlan

Progress = Callable[[int, int], None]
"""Receives the number of calls that are done, and that of all."""


def ignore_progress(_done: int, _total: int) -> None:
    """Show nothing."""


class Skipped(NamedTuple):
    """Selected calls that a repair leaves as they are, for one reason."""

    calls: Sequence[Call]
    note: str
    """Their number and the reason, and perhaps a remedy."""


@dataclass
class RepairPlan:
    """What a repair would do."""

    repair: Repair
    calls: list[Call] = field(default_factory=list)
    skipped: list[Skipped] = field(default_factory=list)
    refusals: list[Refused] = field(default_factory=list)
    """With one of these, nothing is done."""
    unless_confirmed: list[Refused] = field(default_factory=list)
    """Refusals that end when the user confirms the warnings."""
    warnings: list[str] = field(default_factory=list)
    limit_note: str = ""
    """Says that more calls match than one repair takes."""
    effects: ReplayPlan | None = None
    """For a replay, what has followed from the selected calls."""
    keys: RestartPlan = field(default_factory=RestartPlan)
    """For a restart, the calls that its keys get."""

    @property
    def warning(self) -> str:
        """All warnings as one sentence; empty if there are none."""
        return "; ".join(filter(None, self.warnings))

    @property
    def notes(self) -> list[str]:
        """What the repair leaves out."""
        return [*filter(None, [self.limit_note]), *(skipped.note for skipped in self.skipped)]

    def replay_effects(self) -> ReplayPlan:
        """Return the `effects` of a replay, or raise its refusal."""
        self.require_accepted()
        assert self.effects is not None, "only the plan of a replay has effects"
        return self.effects

    def require_accepted(self) -> None:
        """Raise the first refusal, if there is one."""
        for refusal in self.refusals:
            raise refusal


@dataclass(frozen=True)
class Repaired:
    """What a repair has done; another command may have repaired some of its calls first."""

    count: int
    repeats: Sequence[Repeat] = ()
    queues: Counter[QueueName] = field(default_factory=Counter)
    """For a retry, the number of calls that each queue receives."""
    stored: Sequence[Outgoing] = ()
    """For a restart, the messages that its send is to publish."""
    committed: Committed | None = None
    """For a restart of canvases, the commit that has started them."""


class Repair(Protocol):
    """A kind of repair, with the calls that a user has selected for it."""

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Fill a plan, and change nothing; a `Refused` that this raises becomes its refusal."""

    def apply(self, control: Control, planned: RepairPlan, progress: Progress, /) -> Repaired:
        """Make the changes of an accepted plan."""


def plan(control: Control, repair: Repair) -> RepairPlan:
    """Return what a repair would do, what it would skip, and why it is refused.

    Raises:
        NotFound: the selection names something that does not exist.
    """
    planned = RepairPlan(repair)
    try:
        repair.prepare(control, planned)
    except Refused as refusal:
        planned.refusals.append(refusal)
    return planned


def carry_out(
    control: Control,
    planned: RepairPlan,
    progress: Progress = ignore_progress,
    *,
    is_confirmed: bool = False,
) -> Repaired:
    """Make a repair; `is_confirmed` says that the user has accepted the warnings of its plan.

    Raises:
        Denied: the user lacks the right.
        Refused: the plan has a refusal, or another person has locked a processor.
    """
    control.refuse_readonly()
    planned.require_accepted()
    if planned.unless_confirmed and not is_confirmed:
        raise planned.unless_confirmed[0]

    return planned.repair.apply(control, planned, progress)
