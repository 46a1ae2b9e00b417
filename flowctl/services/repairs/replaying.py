"""The replays for `plans.py`: of named calls, and of all calls of a version or some tags."""

from collections.abc import Sequence
from dataclasses import dataclass

from flowctl.base.text.formatting import plural
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.replay_plans import ReplayPlan
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, Repaired, RepairPlan, Skipped
lazy from flowctl.services.calls import calls
lazy from flowctl.services.repairs import named_replays, replay_plans, replay_sending


@dataclass(frozen=True)
class Replay:
    """Runs the calls with these IDs again, with `edited` as their input or their own."""

    names: Sequence[str]
    edited: Payload | None = None
    alone: bool = False
    """Whether a call may run without the rest of its composition, gather or join."""

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Refuse calls that cannot run again."""
        named = [calls.find(control, name) for name in self.names]
        _take(control, planned, named_replays.plan(control, named, self.edited, alone=self.alone))

    def apply(self, control: Control, planned: RepairPlan, progress: Progress) -> Repaired:
        """Send the calls."""
        effects = planned.replay_effects()
        repeats = replay_sending.carry_out_named(control, effects, self.edited, progress)
        return Repaired(len(repeats), repeats)


@dataclass(frozen=True)
class ReplayMatching:
    """Repeats the calls that a version ran, or that runs with some tags contain."""

    filter: CallFilter

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Skip the calls that must not or cannot be repeated."""
        _take(control, planned, replay_plans.plan(control, self.filter))

    def apply(self, control: Control, planned: RepairPlan, progress: Progress) -> Repaired:
        """Send the calls."""
        repeats = replay_sending.carry_out(control, planned.replay_effects(), progress)
        return Repaired(len(repeats), repeats)


def _take(control: Control, planned: RepairPlan, effects: ReplayPlan) -> None:
    planned.effects = effects
    planned.calls = effects.calls
    planned.warnings = effects.warnings
    planned.skipped = [
        Skipped(control.store.traffic.calls.find(ids), f"{plural(len(ids), 'call')} skipped: {why}")
        for why, ids in effects.skipped.items()
    ]
