"""The versions of a network, to compare and restore, and their rollouts, to promote or abort."""

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.output.render.basics.lines import Line
from flowctl.planning.rollout_reports import sentence
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs.failed_calls import Choice
from flowctl.tui.core.actions import Action, Effect, Group, change, command
from flowctl.tui.core.confirmation import warning_lines
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import opens
from flowctl.tui.views.calls import retry_all
lazy from flowctl.services.networks import rollouts
lazy from flowctl.services.repairs import failed_calls, handled_failures

_MOST_RETRIED = 100_000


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


def _failures(control: Control, target: Target) -> list[Call]:
    ran_by = selecting(control, CallFilter(limit=_MOST_RETRIED), ran_by=target.name)
    return failed_calls.failures(control, Choice(filter=ran_by))


def _retry_preview(control: Control, target: Target) -> list[Line]:
    return warning_lines(handled_failures.retry_warning(control, _failures(control, target)))


def _retry(control: Control, target: Target, _argument: str) -> str:
    return retry_all(control, _failures(control, target), target.name)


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
        Effect(command("errors retry --ran-by"), _retry, "retry", preview=_retry_preview),
        _is_withdrawn,
    ),
)
