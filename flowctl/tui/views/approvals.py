"""The inbox: calls that wait for a decision."""

from __future__ import annotations

from flowctl.model.calls.approvals import Verdict
from flowctl.services.calls import approvals
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Effect, change, command
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target


def _decision(verb: str, key: str, verdict: Verdict) -> Action:
    def decide(control: Control, target: Target, comment: str) -> str:
        call = approvals.decide(control, target.name, verdict, comment)
        return f"call {call.id[:12]} of {call.socket} {verdict}"

    def arguments(target: Target, comment: str) -> list[str]:
        return [target.name[:12], *(["-m", comment] if comment else [])]

    effect = Effect(command(verb, arguments), decide, verb, "(comment)", is_optional=True)
    return change(f"approval.{verb}", key, f"{verb} the call, with a comment", Danger.MILD, effect)


class Approvals(ListView):
    """A row for each call, oldest first."""

    word = "approvals"
    also = ("inbox",)
    words = "Calls that wait for a decision"
    none = "no call waits for a decision; a processor with `type: approval` holds calls for one"
    kind = "approval"

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            _decision("approve", "A", Verdict.APPROVED),
            _decision("reject", "R", Verdict.REJECTED),
        )
