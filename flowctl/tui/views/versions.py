"""The versions of a network, to compare and restore, and their rollouts, to promote or abort."""

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.planning.rollout_reports import sentence
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs.failed_calls import Choice
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Effect, Group, change, command
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
lazy from flowctl.services.networks import rollouts
lazy from flowctl.services.repairs.retry_plans import Retry


class Versions(ListView):
    """A row for each version, newest first."""

    empty_text = "no versions; every change of a recipe makes one"
    kind = "version"
    period = 2.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return tuple(
            Action(
                f"{view}.versions",
                ("v",),
                "versions: compare and restore",
                Group.LOOK,
                view,
                frozenset({kind}),
                handler=opens("versions"),
            )
            for view, kind in (("networks", "network"), ("processors", "processor"))
        )

    def command(self) -> str:
        """Return the same as a command."""
        about = self.location.about
        return line("flowctl", "versions", about.address) if about else super().command()


def _decision(verb: str, key: str, summary: str, state: RolloutState) -> Action:
    def decide(control: Control, target: Target, _argument: str) -> str:
        return sentence(rollouts.end(control, target.name, state))

    effect = Effect(command(f"rollout {verb}"), decide, verb, is_atomic=True)
    return change(f"rollout.{verb}", key, summary, Danger.MODERATE, effect, _is_active)


def _retry_of(control: Control, target: Target) -> Retry:
    return Retry(Choice(filter=selecting(control, CallFilter(), ran_by=target.name)))


def _retry(control: Control, target: Target, _argument: str) -> str:
    return repairs.report(control, _retry_of(control, target), target.name, "call", "retried")


def _is_withdrawn(target: Target) -> bool:
    return target.document.get("status") == RolloutState.WITHDRAWN


def _is_active(target: Target) -> bool:
    return not target.document.get("ended_at")


CHANGES = (
    _decision(
        "promote", "O", "approve: promote the new version to all runs", RolloutState.PROMOTED
    ),
    _decision("abort", "K", "stop: abort; the old version gets all runs", RolloutState.WITHDRAWN),
    change(
        "rollout.retry",
        "Q",
        "retry the calls that failed on the withdrawn version",
        Danger.MODERATE,
        Effect(
            command("errors retry --ran-by"), _retry, "retry", preview=repairs.preview(_retry_of)
        ),
        _is_withdrawn,
    ),
)
