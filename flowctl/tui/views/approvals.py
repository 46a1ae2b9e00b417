"""The inbox: calls that wait for a decision."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from flowctl.model.calls.approvals import Approval, Verdict
from flowctl.output.presenters import wording
from flowctl.output.presenters.approvals import Inbox, read_inbox
from flowctl.output.render.basics.lines import Line
from flowctl.output.render.basics.listing import Row, board
from flowctl.output.render.calls.approvals import preview_lines
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Effect, change, command
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import DetailedList, RowPanel
from flowctl.tui.core.targets import Target
lazy from flowctl.services.calls import approvals


def _decision(verb: str, key: str, verdict: Verdict) -> Action:
    def decide(control: Control, target: Target, comment: str) -> str:
        call = approvals.decide(control, target.name, verdict, comment)
        return f"call {call.id[:12]} of {call.socket} {verdict}"

    def arguments(target: Target, comment: str) -> list[str]:
        return [target.name[:12], *(["-m", comment] if comment else [])]

    effect = Effect(command(verb, arguments), decide, verb, "(comment)", is_optional=True)
    return change(f"approval.{verb}", key, f"{verb} the call, with a comment", Danger.MILD, effect)


def _value_lines(value: tuple[Approval, str], width: int, height: int) -> list[Line]:
    approval, refusal = value
    return preview_lines(approval, refusal, width, height)


class Approvals(DetailedList):
    """A row for each call, oldest first."""

    empty_text = "no call waits for a decision; `app.approval(...)` or `type: approval` holds calls"
    kind = "approval"

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            _decision("approve", "O", Verdict.APPROVED),
            _decision("reject", "X", Verdict.REJECTED),
        )

    def panels(self) -> Sequence[RowPanel]:
        """Return the value of the selected call, with whether the user may decide."""
        return (RowPanel("value", self._value_reader, _value_lines),)

    def _value_reader(self, row: Row) -> Read:
        inbox: Inbox = self.reading.value
        approval = next(waiting for waiting in inbox.approvals if waiting.id == row.name)
        refusal = inbox.refusals.get(approval.network, "")
        if self.main_screen.cockpit.readonly:
            refusal = "the cockpit is read-only"

        return lambda _control: (approval, refusal)

    def reader(self) -> Read:
        """Read the oldest calls."""
        which = replace(self.selection(), matching=self.row_search())

        def read(control: Control) -> Inbox:
            inbox = read_inbox(control, which)
            return inbox._replace(table=wording.table(control, inbox.table, which.network))

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the calls."""
        super().show(board(value.table), stale=stale)
