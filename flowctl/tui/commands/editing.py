"""Edit an object as text: open the editor, show the plan, apply it after a confirmation.

Reading, planning and applying happen in a thread.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from textual.app import SuspendNotSupported

from flowctl.errors import FlowError, RecipeError
from flowctl.recipe.changes.diff import Changes
from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.tones import Tone
from flowctl.render.networks.changes import plan_text
from flowctl.services.control import Control
from flowctl.services.editing import editing
from flowctl.services.editing.editor import edit_text
from flowctl.services.networks import recipes
from flowctl.services.networks.recipes import Plan
from flowctl.text.formatting import printable
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.suspend import lend
from flowctl.tui.core import confirmation
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import line as command_line

_SHOWN = 14
"""Maximum number of lines with changes in the confirmation; the others are counted."""
_TONES = {"+": Tone.GOOD, "~": Tone.NOTE, "-": Tone.BAD, "!": Tone.WARN}


class ObjectEditor:
    """Edits objects."""

    def __init__(self, screen: PartScreen, action_runner: ActionRunner) -> None:
        self._screen, self._action_runner = screen, action_runner
        self.open: Callable[[str], str] = self._in_terminal
        """Opens a text in an editor and returns the saved text."""
        self._command = self._warning = ""

    def do_edit_object(self) -> None:
        """Edit the object under the cursor."""
        screen = self._screen
        action, targets = screen.cockpit.registry["look.edit"], screen.view.targets()[:1]
        if why := confirmation.refusal(action, screen.action_state(targets, ())):
            screen.show_message(why, Tone.WARN)
            return
        (target,) = targets
        self._command = command_line("flowctl", "edit", f"{target.kind}/{target.address}")
        self._warning = confirmation.managed_warning(action, target)

        def read(control: Control) -> None:
            draft = editing.draft(control, target.kind, target.address)
            self._screen.call_later(self._edit, draft)

        self._in_thread(read)

    def _in_terminal(self, text: str) -> str:
        return lend(self._screen.app, lambda: edit_text(text, ".yaml"))

    def _edit(self, draft: editing.TextDraft) -> None:
        screen = self._screen
        try:
            changed = draft.with_page(self.open(draft.page))
        except SuspendNotSupported:
            screen.show_message("no terminal is available for an editor", Tone.WARN, self._command)
            return
        except FlowError as error:
            screen.show_message(error.message, Tone.WARN)
            return
        finally:
            screen.refresh(layout=True)

        def plan(control: Control) -> None:
            try:
                found = recipes.with_affected(control, editing.plan_edit(control, changed))
            except RecipeError as error:
                wrong = replace(changed, problems=error.problems)
                screen.call_later(self._show_problems, wrong)
            else:
                screen.call_later(self._confirm, found)

        self._in_thread(plan)

    def _show_problems(self, wrong: editing.TextDraft) -> None:
        lines = [line((complaint, Tone.BAD)) for complaint in wrong.complaints]
        question = [*lines, line(""), line("Edit it again?")]
        title = f"{wrong.name} has errors"
        self._screen.confirm(question, lambda: self._edit(wrong), title=title)

    def _confirm(self, found: Plan) -> None:
        screen = self._screen
        rows = plan_lines(found)
        if self._warning:
            rows.append(line((self._warning, Tone.WARN)))
        screen.confirm(
            rows, lambda: self._apply(found), screen.cockpit.guard, "Apply this plan?",
            [self._command],
        )  # fmt: skip

    def _apply(self, found: Plan) -> None:
        self._action_runner.carry_out(lambda control: editing.apply(control, found), self._command)

    def _in_thread(self, job: Callable[[Control], None]) -> None:
        """Run a function in a thread and report errors."""
        screen, command = self._screen, self._command

        def on_error(error: FlowError) -> None:
            screen.report("; ".join(filter(None, (error.message, error.remedy))), Tone.BAD, command)

        screen.threads.submit(job, on_error)


def plan_lines(found: Plan, most: int | None = _SHOWN) -> list[Line]:
    """Return the lines of a plan: its warnings, at most so many changes, and everything that they affect."""
    warnings = [line((printable(warning), Tone.WARN)) for warning in found.warnings]
    return [*warnings, *_lines(plan_text(found.changes, found.waiting, found.affected), most)]


def changes_lines(changes: Changes) -> list[Line]:
    """Return the lines of changes whose effects are not known yet."""
    return _lines(plan_text(changes, {}), None)


def _lines(text: str, most: int | None) -> list[Line]:
    *body, total = [printable(row) for row in text.splitlines()]
    effects = [row for row in body if row.startswith("  ! ")]
    others = [row for row in body if row not in effects]
    left_out = len(others[most:]) if most else 0
    more = [line((f"  and {left_out} more", Tone.DIM))] if left_out else []
    return [
        *map(_colorize, others[:most]),
        *more,
        *map(_colorize, effects),
        line((total, Tone.STRONG)),
    ]


def _colorize(row: str) -> Line:
    return line((row, _TONES.get(row.strip()[:1], Tone.PLAIN)))
