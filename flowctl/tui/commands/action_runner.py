"""Run actions that change something: confirm, execute in a thread, and report.

The report includes the equivalent command.

A `Target` is an object to change. The confirmation counts two kinds of marked rows that are not
changed: `hidden` by the filter, and `skipped` because the action does not apply to them.
`screen.stage` holds a concurrency that was chosen with + and -, until Enter applies it.

A change of the selection removes its marks, except those of the targets for which it has failed.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.words import Words
from flowctl.output.presenters import wording
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core import confirmation
from flowctl.tui.core.actions import Action, Effect
from flowctl.tui.core.background_reads import Link, Unexpected
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.pending_changes import PendingChanges
from flowctl.tui.core.protocols import Reversal
from flowctl.tui.core.scale_staging import scaled_by
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.networks import undo

Outcomes = Sequence[str | FlowError]
"""The report or the error of each request."""


class ActionRequest(NamedTuple):
    """An action to run on one target."""

    action: Action
    target: Target
    argument: str


class ActionRunner:
    """Runs actions that change something."""

    def __init__(self, screen: PartScreen) -> None:
        self._screen = screen
        self.pending_changes = PendingChanges()
        self._undo_instead: Callable[[], None] | None = None
        """What the next undo runs instead of reversing a change; see `undo_with`."""

    def start(self, action: Action) -> None:
        """Run an action on the selection of the view."""
        view = self._screen.view
        self.start_with(action, view.targets(), view.hidden_targets())

    def start_with(
        self,
        action: Action,
        targets: Sequence[Target],
        hidden: Sequence[Target] = (),
        argument: str = "",
    ) -> None:
        """Run an action on some targets, after a confirmation if it needs one."""
        action_state = self._screen.action_state(targets, hidden)
        if why := confirmation.refusal(action, action_state):
            self._screen.show_message(why, Tone.WARN)
            return

        effect = action.effect
        chosen = confirmation.applicable_targets(action, targets)
        assert effect is not None
        decide = partial(
            self._confirm_or_run, action, chosen, hidden, skipped=len(targets) - len(chosen)
        )

        if effect.argument and not argument:
            self._screen.open_prompt(
                Question(
                    sign=f"{effect.verb} {chosen[0].address} {effect.argument}: ",
                    done=lambda text: decide(text.strip()),
                    hint=confirmation.managed_warning(action, chosen[0]),
                )
            )
        else:
            decide(argument)

    def command(self, action: Action, targets: Sequence[Target], argument: str) -> None:
        """Run an action that was typed as a command.

        Its targets may be out of sight, so the age of the shown data does not matter.
        """
        if self._screen.cockpit.readonly:
            self._screen.show_message("read-only mode: changes are disabled", Tone.WARN)
        else:
            self._confirm_or_run(action, list(targets), (), argument)

    def _confirm_or_run(
        self,
        action: Action,
        targets: list[Target],
        hidden: Sequence[Target],
        argument: str,
        skipped: int = 0,
    ) -> None:
        if action.effect and action.effect.argument and not (argument or action.effect.is_optional):
            self._screen.show_message("nothing was changed")
            return
        requests = [ActionRequest(action, target, argument) for target in targets]
        preview = action.effect.preview if action.effect else None
        if hidden or confirmation.needs_confirmation(action, targets, argument):
            question = self._prompt(requests, hidden, skipped)
            if preview:
                self._add_preview(question, preview, targets)
        else:
            self.do(requests)

    def _prompt(
        self, requests: Sequence[ActionRequest], hidden: Sequence[Target], skipped: int
    ) -> list[Line]:
        """Open the confirmation of the requests of one action, and return its lines."""
        screen = self._screen
        action, _, argument = requests[0]
        targets = [request.target for request in requests]
        question = confirmation.question(
            action, targets, hidden, screen.cockpit.cluster, screen.words
        )
        if left_out := screen.view.left_out():
            question[1:1] = confirmation.warning_lines(f"not included: {left_out}")
        if skipped:
            question += confirmation.warning_lines(
                f"not included: {skipped:,} marked, to which this does not apply"
            )
        screen.confirm(
            question,
            lambda: self.do(requests),
            confirmation.required_text(action, targets, screen.cockpit.guard),
            commands=[*map(screen.in_shell, confirmation.commands(action, targets, argument))],
        )
        return question

    def _add_preview(
        self,
        question: list[Line],
        preview: Callable[[Control, Target], Sequence[Line]],
        targets: Sequence[Target],
    ) -> None:
        """Add the changed lines to the open confirmation, when they are known."""
        screen = self._screen
        panel = self._screen.panel

        def show(lines: Sequence[Line]) -> None:
            if lines:
                question.extend([line(""), *lines])
            if panel and panel.open:
                panel.draw()

        def read(control: Control) -> None:
            screen.call_later(show, [row for target in targets for row in preview(control, target)])

        screen.threads.submit(read, self._report_error)

    # Staging

    def do_stage(self, step: int) -> None:
        """Stage a higher or lower concurrency for the selection."""
        screen = self._screen
        by_address = {target.address: target for target in map(scaled_by, screen.view.targets())}
        targets = list(by_address.values())
        action = screen.cockpit.registry["stage.more" if step > 0 else "stage.less"]
        if why := confirmation.refusal(
            action, screen.action_state(targets, screen.view.hidden_targets())
        ):
            screen.show_message(why, Tone.WARN)
            return
        are_staged = [
            screen.stage.add(target, step)
            for target in confirmation.applicable_targets(action, targets)
        ]
        if not any(are_staged):
            screen.show_message("the concurrency is not known yet", Tone.WARN)
        screen.view.staged_changed()
        screen.repaint_bars()

    def apply_staged(self) -> None:
        """Apply staged concurrency; to 0 only after a confirmation. Refused changes stay staged."""
        screen = self._screen
        action = self._screen.cockpit.registry["processor.scale"]
        targets = [change.target for change in screen.stage.all()]
        if why := confirmation.refusal(action, screen.action_state(targets, ())):
            screen.show_message(why, Tone.WARN)
            return

        # Only now, so that refused changes stay staged.
        staged = screen.stage.take()
        screen.view.staged_changed()
        screen.repaint_bars()

        requests = [ActionRequest(action, change.target, str(change.desired)) for change in staged]
        if scaled_to_zero := [change.target for change in staged if change.desired == 0]:
            question = confirmation.question(
                action, scaled_to_zero, (), screen.cockpit.cluster, screen.words
            )
            command = screen.in_shell(confirmation.commands(action, scaled_to_zero, "0")[0])
            screen.confirm(
                question, lambda: self.do(requests), screen.cockpit.guard, commands=[command]
            )
        else:
            self.do(requests)

    # Undo

    def undo_with(self, act: Callable[[], None]) -> None:
        """Let the next undo run a function instead, unless a change comes first.

        This is for a last action that was not a change.
        """
        self._undo_instead = act

    def do_undo(self) -> None:
        """Undo the user's last change."""
        act = self._undo_instead
        self._undo_instead = None
        if act:
            act()
        else:
            self._reverse("undo", undo.due, lambda entries: partial(undo.take_back, chosen=entries))

    def do_redo(self) -> None:
        """Redo what was undone last."""
        self._reverse("redo", undo.due_again, lambda entries: partial(undo.repeat, chosen=entries))

    def _reverse(
        self,
        verb: str,
        find: Callable[[Control], undo.Due],
        reversal_of: Callable[[Sequence[Entry]], Reversal],
    ) -> None:
        """Reverse a change made in this session at once, and any other after a confirmation."""
        screen = self._screen
        command = f"flowctl {verb}"

        def job(control: Control) -> None:
            due = find(control.for_user("ui", command))

            def reverse() -> None:
                self.shift(verb, command, reversal_of(due.entries))

            is_of_session = due.made.interface == "ui" and due.made.at >= screen.cockpit.begun
            question = confirmation.reversal(verb, due, control.clock.now(), screen.words)
            guard = screen.cockpit.guard
            # `due.over` is a later change that cannot be undone; the user may mean that one.
            if is_of_session and not due.over:
                screen.call_later(reverse)
            else:
                screen.call_later(lambda: screen.confirm(question, reverse, guard))

        if why := self.reversal_refusal(verb):
            screen.show_message(why, Tone.WARN)
        else:
            screen.threads.submit(job, self._report_error)

    def reversal_refusal(self, verb: str) -> str:
        """Return why no undo or redo is possible now; empty if it is."""
        if self._screen.cockpit.readonly:
            return "read-only mode: changes are disabled"
        if self._screen.view.link() is Link.LOST:
            # Otherwise it would wait for the connection, and take effect unexpectedly later.
            return f"disconnected: {verb} is disabled until the connection is back"
        return ""

    def shift(self, verb: str, command: str, act: Reversal) -> None:
        """Undo or redo changes in a thread."""
        if why := self.reversal_refusal(verb):  # the connection may end during a confirmation
            self._screen.show_message(why, Tone.WARN)
            return

        def job(control: Control) -> str:
            notes: list[str] = []
            entries = act(control, report=notes.append)
            parts = [_change_text(entry, self._screen.words) for entry in entries]
            return "; ".join([*parts, *notes])

        lead = "redone: " if verb == "redo" else "undone: "
        self.carry_out(lambda control: lead + job(control), command)

    # Doing

    def carry_out(
        self, act: Callable[[Control], str], command: str, *, is_atomic: bool = False
    ) -> None:
        """Run a function in a thread and report its result."""

        def job(control: Control) -> None:
            outcome = _attempt(partial(act, control.for_user("ui", command)))
            self._screen.report(*_report_of(outcome, is_atomic=is_atomic), command)

        self._begin(job, self.pending_changes.begin(command, self._screen.now()), command)

    def _begin(self, job: Callable[[Control], None], number: int, command: str) -> None:
        """Run the pending change with a number in a thread, and end it."""
        screen = self._screen
        self._undo_instead = None

        def run_and_end(control: Control) -> None:
            job(control)
            end()

        def on_error(error: FlowError) -> None:
            self._screen.report(f"not done: {sentence(error)}", Tone.BAD, command)
            end()

        def end() -> None:
            self.pending_changes.end(number)
            screen.call_later(screen.repaint_bars)

        screen.threads.submit(run_and_end, on_error)

    def do(self, requests: Sequence[ActionRequest]) -> None:
        """Run the requests of one action in a thread; one undo reverses all."""
        if not requests:
            return
        action, target, argument = requests[0]
        assert action.effect is not None
        effect = _reporting_in(self._screen.words, action.effect)
        unmark = self._unmarker(requests)
        if len(requests) > 1:
            self._do_several(effect, requests, unmark)
            return

        def act(control: Control) -> str:
            report = effect.act(control, target, argument)
            unmark([report])
            return report

        self.carry_out(act, effect.command(target, argument), is_atomic=effect.is_atomic)

    def _unmarker(self, requests: Sequence[ActionRequest]) -> Callable[[Outcomes], object]:
        """Return a function for any thread that unmarks the present selection after its change."""
        view = self._screen.view
        selected = view.targets()
        changed = [request.target for request in requests]

        def unmark(outcomes: Outcomes) -> None:
            pairs = zip(changed, outcomes, strict=True)
            failed = {target for target, outcome in pairs if isinstance(outcome, FlowError)}
            is_of_selection = not set(changed).isdisjoint([*selected, *map(scaled_by, selected)])
            if is_of_selection and view.is_attached:
                view.unmark([target for target in selected if target not in failed])

        return partial(self._screen.call_later, unmark)

    def _do_several(
        self,
        effect: Effect,
        requests: Sequence[ActionRequest],
        unmark: Callable[[Outcomes], object],
    ) -> None:
        """Show only the progress and a total, since each report makes the view read again."""
        screen = self._screen
        commands = [effect.command(target, argument) for _, target, argument in requests]
        title = f"{effect.label} {plural(len(requests), screen.words.of(requests[0].target.kind))}"
        number = self.pending_changes.begin(title, screen.now(), len(requests))

        def advance() -> None:
            self.pending_changes.advance(number, screen.now())

        def job(control: Control) -> None:
            acting = control.for_user("ui", "; ".join(commands))
            try:
                outcomes = _act_on_all(acting, effect, requests, advance)
            except FlowError as error:
                screen.report(confirmation.failure(error, is_atomic=False), Tone.BAD)
                return
            unmark(outcomes)
            notices = [
                Notice(
                    screen.now(),
                    *_report_of(outcome, is_atomic=effect.is_atomic),
                    screen.in_shell(command),
                )
                for outcome, command in zip(outcomes, commands, strict=True)
            ]
            screen.call_later(screen.notices.extend, notices)
            screen.report(*_total_message(notices))

        self._begin(job, number, "; ".join(commands))
        screen.repaint_bars()

    def _report_error(self, error: FlowError) -> None:
        self._screen.report(sentence(error), Tone.BAD)


def _reporting_in(words: Words, effect: Effect) -> Effect:
    """Return an effect whose report, such as `network shop deleted`, has the user's word."""

    def act(control: Control, target: Target, argument: str) -> str:
        report = effect.act(control, target, argument)
        names_kind = report.startswith(f"{target.kind} {target.address} ")
        return wording.sentence(report, words) if names_kind else report

    return replace(effect, act=act)


def _change_text(entry: Entry, words: Words) -> str:
    objects = (wording.sentence(name, words) for name in entry.objects)
    return f"{entry.action} {' '.join(objects)}"


def _act_on_all(
    control: Control, effect: Effect, requests: Sequence[ActionRequest], advance: Callable[[], None]
) -> Outcomes:
    if effect.act_on_all:
        return effect.act_on_all(control, [request.target for request in requests], advance)
    outcomes = []
    for _, target, argument in requests:
        outcomes.append(_attempt(partial(effect.act, control, target, argument)))
        advance()
    return outcomes


def _attempt(act: Callable[[], str]) -> str | FlowError:
    """Return the report of a change, or its error."""
    try:
        return act()
    except FlowError as error:
        return error
    except Exception as error:  # noqa: BLE001 - an act that fails must not end the cockpit
        return Unexpected(error)


def _report_of(outcome: str | FlowError, *, is_atomic: bool) -> tuple[str, Tone]:
    if isinstance(outcome, FlowError):
        return confirmation.failure(outcome, is_atomic=is_atomic), Tone.BAD
    return outcome, Tone.GOOD


def _total_message(notices: Sequence[Notice]) -> tuple[str, Tone]:
    """Return the message that stays after the changes of several objects."""
    total = len(notices)
    if failures := [notice.text for notice in notices if notice.tone is Tone.BAD]:
        counts = f"{total - len(failures):,} of {total:,} done, {len(failures):,} failed"
        first = "; the first" if len(failures) > 1 else ""
        return f"{counts}{first}: {failures[0]}", Tone.BAD
    return f"all {total:,} done; the last: {notices[-1].text}", Tone.GOOD
