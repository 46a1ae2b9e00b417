"""Edit an object as text: open the editor, show the plan, apply it after a confirmation.

Reading, planning and applying happen in a thread.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from textual.app import SuspendNotSupported

from flowctl.errors import FlowError, RecipeError
from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.suspend import lend
from flowctl.tui.core import confirmation
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.plan_lines import plan_lines
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.targets import line as command_line
from flowctl.tui.widgets.code_panel import CodePanel, Page, Remark
lazy from flowctl.services.editing import editing, editor
lazy from flowctl.services.networks import recipes


def open_editor(screen: PartScreen, page: Page) -> CodePanel:
    """Open a text in the editor; a key there passes it on to the editor of the user."""

    def edit_outside(panel: CodePanel) -> None:
        try:
            text = lend(screen.app, lambda: editor.edit_text(panel.text, page.suffix))
        except SuspendNotSupported:
            panel.show(Remark("no terminal is available for an editor", tone=Tone.WARN))
        except FlowError as error:
            panel.show(Remark(confirmation.sentence(error), tone=Tone.WARN))
        else:
            panel.save(text)
        screen.refresh(layout=True)

    if not screen.cockpit.is_remote:
        program = Path((editor.editor_command().split() or ["vi"])[0]).name
        page = replace(page, keys=(*page.keys, ("ctrl+o", f"open in {program}", edit_outside)))
    screen.open_panel(panel := CodePanel(page))
    return panel


class ObjectEditor:
    """Edits the recipes of objects."""

    def __init__(self, screen: PartScreen, action_runner: ActionRunner) -> None:
        self._screen = screen
        self._action_runner = action_runner
        self._command = self._warning = ""
        self._unapplied: editing.TextDraft | None = None
        """The last edited text, to continue with if it was not applied."""

    def edit(self, target: Target) -> None:
        """Edit the recipe of an object."""
        self._command = command_line("flowctl", "edit", f"{target.kind}/{target.address}")
        action = self._screen.cockpit.registry["look.edit"]
        self._warning = confirmation.managed_warning(action, target)

        def read(control: Control) -> None:
            draft = editing.draft(control, target.kind, target.address)
            self._screen.call_later(self._edit, draft)

        self._in_thread(read)

    def _edit(self, live: editing.TextDraft) -> None:
        last = self._unapplied
        self._unapplied = None
        text = live.text
        remark = None
        # `live.live` is the stored recipe; if that has changed, the earlier edit is outdated.
        if last and (last.name, last.live) == (live.name, live.live):
            text = last.text
            remark = Remark("This is your last edit, which was not applied.", tone=Tone.WARN)
            if last.problems:
                problems = "; ".join(str(replace(problem, line=0)) for problem in last.problems)
                remark = Remark(problems, last.problems[0].line)
        page = Page(
            f"Recipe of {live.name}", text, partial(self._plan, live), ".yaml", remark=remark
        )
        open_editor(self._screen, page)

    def _plan(self, live: editing.TextDraft, text: str) -> None:
        screen = self._screen
        changed = replace(live, text=text)
        if text == live.text:
            screen.show_message("the text was not edited: nothing was changed")
            return
        self._unapplied = changed

        def plan(control: Control) -> None:
            try:
                planned = recipes.with_affected(control, editing.plan_edit(control, changed))
            except RecipeError as error:
                self._unapplied = replace(changed, problems=error.problems)
                screen.call_later(self._edit, live)
            else:
                screen.call_later(self._confirm, planned)

        self._in_thread(plan)

    def _confirm(self, planned: Plan) -> None:
        screen = self._screen
        rows = plan_lines(planned)
        if self._warning:
            rows.append(line((self._warning, Tone.WARN)))
        screen.confirm(
            rows,
            lambda: self._apply(planned),
            screen.cockpit.guard,
            "Apply this plan?",
            [self._command],
        )

    def _apply(self, planned: Plan) -> None:
        self._unapplied = None
        self._action_runner.carry_out(
            lambda control: editing.apply(control, planned), self._command
        )

    def _in_thread(self, job: Callable[[Control], None]) -> None:
        """Run a function in a thread and report errors."""
        screen = self._screen
        command = self._command

        def on_error(error: FlowError) -> None:
            screen.report(sentence(error), Tone.BAD, command)

        screen.threads.submit(job, on_error)
