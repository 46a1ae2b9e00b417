"""The inbox: calls that wait for a decision."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from flowctl.model.calls.approvals import Verdict
from flowctl.output.presenters import wording
from flowctl.output.presenters.approvals import Inbox, read_inbox
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.listing import board
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.approvals import preview_lines
from flowctl.services.calls import approvals
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action, Effect, change, command
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target
from flowctl.tui.widgets.grid import Grid

_LEAST_HEIGHT = 8
"""Rows that the list and a value need together."""


def _decision(verb: str, key: str, verdict: Verdict) -> Action:
    def decide(control: Control, target: Target, comment: str) -> str:
        call = approvals.decide(control, target.name, verdict, comment)
        return f"call {call.id[:12]} of {call.socket} {verdict}"

    def arguments(target: Target, comment: str) -> list[str]:
        return [target.name[:12], *(["-m", comment] if comment else [])]

    effect = Effect(command(verb, arguments), decide, verb, "(comment)", is_optional=True)
    return change(f"approval.{verb}", key, f"{verb} the call, with a comment", Danger.MILD, effect)


class _InboxGrid(Grid):
    """The rows take at most half of the height; the rest shows the value of the selected call."""

    inbox: Inbox | None = None

    @property
    def page(self) -> int:
        """The number of rows that fit."""
        whole = super().page
        return min(len(self.rows), whole // 2) if self.rows and whole >= _LEAST_HEIGHT else whole

    def paint(self, lines: Sequence[Line]) -> None:
        """Show the rows, and the value below them."""
        width, height = self.size
        row = self.row
        room = height - len(lines) - 1
        if not (row and self.inbox and room > 2):
            super().paint(lines)
            return
        approval = next(waiting for waiting in self.inbox.approvals if waiting.id == row.name)
        refusal = self.inbox.refusals.get(approval.network, "")
        preview = preview_lines(approval, refusal, width - 2, room)
        rule = line(("─" * (width - 1), Tone.FRAME))
        super().paint([*lines, *(line(" ", *text.spans) for text in (rule, *preview))])


class Approvals(ListView):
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

    grid: _InboxGrid

    def make_grid(self) -> Grid:
        """Create the list with its preview."""
        return _InboxGrid()

    def reader(self) -> Read:
        """Read the oldest calls."""
        which = replace(self.selection(), matching=self.row_search())

        def read(control: Control) -> Inbox:
            inbox = read_inbox(control, which)
            return inbox._replace(table=wording.table(control, inbox.table, which.network))

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the calls."""
        inbox: Inbox = value
        if self.main_screen.cockpit.readonly:
            refusals = {waiting.network: "the cockpit is read-only" for waiting in inbox.approvals}
            inbox = inbox._replace(refusals=refusals)
        self.grid.inbox = inbox
        super().show(board(inbox.table), stale=stale)
