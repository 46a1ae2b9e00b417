"""What `e` opens, in any view: the code of a processor at its failing line, or else a recipe.

`target` is the selected object, such as a socket or a group of failures (named `SOCKET EXCEPTION`),
and `processor` the one that has its code. `recipe` opens the recipe of that processor; it is None
while the keys edit a `Draft`.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from msgspec import structs

from flowctl.base.config.settings import redact
from flowctl.base.text.formatting import printable
from flowctl.errors import Refused
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.editor.views.processor_editor import ProcessorEditor, code_problem
from flowctl.model.addresses import processor_of
from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import ProcessorSpec, Socket, SourceKind
from flowctl.output.render.basics.lines import EMPTY, Line, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import failure_text
from flowctl.output.render.calls.trials import failures
from flowctl.output.render.networks.changes import changed_lines, with_tone
from flowctl.recipe.editing.draft_edits import with_processor
from flowctl.recipe.load.nodes import is_without_code
from flowctl.recipe.syntax.functions import SyntaxProblem, functions
from flowctl.services.control import Control
from flowctl.services.editing import editing
from flowctl.services.local.project_lines import ProjectLine
from flowctl.services.networks.recipe_files import FileChange
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.commands.editing import ObjectEditor, open_editor
from flowctl.tui.commands.helping import Option, filter_options
from flowctl.tui.core import confirmation
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.views.source import SourceView
from flowctl.tui.widgets.code_panel import CodePanel, Page, Remark
from flowctl.tui.widgets.panels import Chooser
lazy from flowctl.features.editor.services import code_files
lazy from flowctl.services.local import project_lines
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.repairs import failing_lines

_WITHOUT_CODE = frozenset({"network", "plug", "schedule", "deployment"})
_SAVING = "flowctl dev applies the file when you save it."
KINDS = frozenset({*editing.KINDS, "failure"})
"""The kinds of objects that `e` opens."""


class CodeEditor:
    """Opens the editor for the selected object.

    Without a draft, a saved change is offered for applying.
    """

    def __init__(
        self,
        screen: PartScreen,
        network_editor: NetworkEditor,
        processor_editor: ProcessorEditor,
        action_runner: ActionRunner,
    ) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._processor_editor = processor_editor
        self._action_runner = action_runner
        self._recipes = ObjectEditor(screen, action_runner)
        self._unsaved: FileChange | None = None
        """The last edit of a file, to continue with if it was not saved."""

    def do_edit(self) -> None:
        """Edit the object under the cursor."""
        screen = self._screen
        editor = self._network_editor
        action = screen.cockpit.registry["look.edit"]
        targets = screen.view.targets()[:1]
        if why := confirmation.refusal(action, screen.action_state(targets, ())):
            screen.show_message(why, Tone.WARN)
            return
        (target,) = targets
        if target.kind in _WITHOUT_CODE:
            self._recipes.edit(target)
        elif editor.is_in_graph and target.kind in ("processor", "socket"):
            name = target.processor
            editor.attempt(partial(self._open, target, editor.network, name))
        else:
            editor.read_network(partial(_processor_of, target), partial(self._open, target))

    def do_edit_drafted(self) -> None:
        """Edit the code of the selected processor in the draft."""
        editor = self._network_editor
        target = self._screen.view.target()
        assert target is not None, "the action needs one"
        name = target.processor
        editor.attempt(partial(self._open, target, editor.network, name, in_draft=True))

    def _open(self, target: Target, network: str, name: str, *, in_draft: bool = False) -> None:
        spec = self._processor_editor.present(network, name)
        processor = Target("processor", name, network, target.document)
        recipe = None if in_draft else partial(self._recipes.edit, processor)
        if spec is None or is_without_code(spec) or spec.source.kind is SourceKind.COMMAND:
            if recipe is None:
                raise _no_code(name, spec)
            recipe()
        elif spec.source.kind is SourceKind.CODE:
            keys = [("ctrl+r", "recipe", partial(_leave_for, recipe))] if recipe else []
            panel = self._processor_editor.edit_code(network, spec, keys, applies=not in_draft)
            self._point_at_failure(panel, target, processor, failing_lines.INLINE)
        elif self._screen.cockpit.is_developing and spec.source.kind is not SourceKind.GIT:
            self._open_in_project(target, processor, spec, recipe)
        else:
            self._list_choices(target, processor, spec, recipe)

    def _open_in_project(
        self,
        target: Target,
        processor: Target,
        spec: ProcessorSpec,
        recipe: Callable[[], None] | None,
    ) -> None:
        """Open the file of the project at the line that failed, or else at the selected task."""
        screen = self._screen
        tried = self._tried_failure(processor)

        def show(location: ProjectLine, remark: Remark) -> None:
            panel = self._open_file(processor, location.file, _syntax_problem)
            panel.suggest(remark)

        def read(control: Control) -> None:
            call = tried or _failure_of(control, target, processor)
            trace = call.failure.traceback if call and call.failure else ""
            if call and (location := project_lines.of_failure(spec.source, trace)):
                screen.call_later(show, location, Remark(failure_text(call), location.number))
            elif location := project_lines.of_task(
                spec.source, _socket_of(control, target, processor)
            ):
                screen.call_later(show, location, Remark(_SAVING, location.number, Tone.DIM))
            else:
                screen.call_later(self._list_choices, target, processor, spec, recipe)

        screen.threads.submit(read, lambda error: screen.report(error.message, Tone.BAD))

    def _list_choices(
        self,
        target: Target,
        processor: Target,
        spec: ProcessorSpec,
        recipe: Callable[[], None] | None,
    ) -> None:
        """List what can be changed of code that is in a repository or a folder."""
        screen = self._screen
        source = spec.source
        network = processor.network
        is_git = source.kind is SourceKind.GIT
        is_local = not screen.cockpit.is_remote
        file = code_files.read(source) if is_local and not is_git else None

        choices: list[tuple[str, Callable[[], None]]] = []
        if is_git:
            origin_text = (
                f"in {redact(source.url)}. To change it, push a commit and choose it here."
            )
            commits = ViewLocation("source", replace(processor, document={}))
            show = partial(screen.navigation.go, commits, inside=True)
            choices.append(("show commits and tags, and choose the one that runs", show))
        elif source.kind is SourceKind.PROJECT:
            origin_text = (
                f"uploaded from {source.project}. Edit it there, and apply the project again."
            )
        elif file:
            origin_text = f"in {file.file}."
            choices.append(
                ("edit the file", partial(self._edit_file, target, processor, spec, file))
            )
        else:
            origin_text = (
                f"the module {source.module} on the hosts of its workers. Edit it there, "
                "then restart it."
            )

        if is_local and (is_git or file):
            choose = partial(self._processor_editor.choose_functions, network, spec)
            choices.append(("choose which functions are sockets", choose))
        if recipe:
            choices.append(("edit the recipe: source and settings", recipe))

        options: list[Option] = [
            (line(text), partial(self._network_editor.attempt, act)) for text, act in choices
        ]
        screen.open_panel(_Choices(spec.name, origin_text, options))

    def _edit_file(
        self, target: Target, processor: Target, spec: ProcessorSpec, file: FileChange
    ) -> None:
        panel = self._open_file(processor, file, partial(code_problem, spec))
        inner = re.escape(f"/{file.file.relative_to(spec.source.path)}")
        self._point_at_failure(panel, target, processor, inner)

    def _open_file(
        self, processor: Target, file: FileChange, check: Callable[[str], Remark | None]
    ) -> CodePanel:
        screen = self._screen
        last = self._unsaved
        write = code_files.write if screen.cockpit.is_developing else code_files.save

        def save(change: FileChange) -> None:
            self._unsaved = None
            act = partial(write, network=processor.network, change=change)
            self._action_runner.carry_out(act, "flowctl apply -")

        def confirm(text: str) -> None:
            change = self._unsaved = replace(file, after=text)
            if text == file.before:
                screen.show_message("the code was not edited: nothing was changed")
                return
            rows = [
                line((str(file.file), Tone.NAME)),
                *map(with_tone, changed_lines(file.before, text)),
            ]
            rows.append(line("Processors that run edited files get new executors."))
            screen.confirm(
                rows, partial(save, change), screen.cockpit.guard, "Save this file and run it?"
            )

        text = (
            last.after
            if last and (last.file, last.before) == (file.file, file.before)
            else file.before
        )
        title = f"Code of {processor.name}: {file.file}"
        return open_editor(screen, Page(title, text, confirm, check=check))

    def _tried_failure(self, processor: Target) -> Call | None:
        """Return the first call of a processor that failed in the trial run."""
        trial = self._screen.trials.get(processor.network)
        tried = [records.call for records in failures(trial.calls)] if trial else []
        return next((call for call in tried if processor_of(call.socket) == processor.name), None)

    def _point_at_failure(
        self, panel: CodePanel, target: Target, processor: Target, file: str
    ) -> None:
        """Put the cursor on the line that failed in the trial run, or else last in the network."""
        screen = self._screen

        def point(call: Call | None) -> None:
            trace = call.failure.traceback if call and call.failure else ""
            if call and (number := failing_lines.failing_line(trace, panel.text, file)):
                panel.suggest(Remark(failure_text(call), number))
            elif "<override of " in trace:
                message = (
                    "The call failed in code that overrides this: "
                    f"flowctl update task {call and call.socket} --reset"
                )
                panel.suggest(Remark(message, tone=Tone.WARN))

        def read(control: Control) -> None:
            screen.call_later(point, _failure_of(control, target, processor))

        if tried := self._tried_failure(processor):
            point(tried)
        else:
            screen.threads.submit(read)

    def do_run_commit(self) -> None:
        """Let the processor run the commit that is selected in the view of its source."""
        view = self._screen.view
        editor = self._network_editor
        assert isinstance(view, SourceView)

        def choose() -> None:
            processor, source, changes = view.choice()

            def change(network: str, name: str) -> None:
                spec = self._processor_editor.present(network, name)
                if spec is None or spec.source.url != source.url:
                    raise Refused(
                        f"{name} no longer has this source", remedy="check its draft in the graph"
                    )
                chosen = structs.replace(spec.source, ref=source.ref, commit=source.commit)
                if chosen == spec.source and not self._screen.drafts.of(network):
                    raise Refused(f"{name} has this commit already")
                new = structs.replace(spec, source=chosen)
                description = f"run commit {source.commit[:12]} in {name}"
                editor.edit(network, description, lambda present: with_processor(present, new))
                editor.offer(network, changes)

            editor.read_network(lambda _control: (processor.network, processor.name), change)

        editor.attempt(choose)


class _Choices(Chooser):
    """Where code is, and what can be done with it."""

    most = 3

    def __init__(self, name: str, place: str, options: list[Option]) -> None:
        super().__init__(f"Edit {name}", partial(filter_options, options))
        self._note = line(printable(f"The code of {name} is {place}"))
        self._height = 0

    def content(self, width: int) -> Sequence[Line]:
        """Return the place of the code above the list."""
        note = [*wrap_words(self._note, width), EMPTY]
        self._height = len(note)
        return [*note, *super().content(width)]

    def click_row(self, row: int) -> None:
        """Select the clicked option."""
        super().click_row(max(0, row - self._height))


def _leave_for(recipe: Callable[[], None], panel: CodePanel) -> None:
    if panel.is_changed:
        panel.show(Remark("Save or discard the changed code first.", tone=Tone.WARN))
    else:
        panel.close()
        recipe()


def _syntax_problem(code: str) -> Remark | None:
    """Return why a text is not Python; a file of a project needs no task."""
    try:
        functions(code)
    except SyntaxProblem as problem:
        return Remark(problem.reason, problem.line)
    return None


def _socket_of(control: Control, target: Target, processor: Target) -> Socket | None:
    """Return the selected socket, or that of the selected failure."""
    candidates = sockets.list_sockets(control, processor.network, processor.name)
    return next(
        (socket for socket in candidates if socket.name == target.name.partition(" ")[0]), None
    )


def _no_code(name: str, spec: ProcessorSpec | None) -> Refused:
    if spec is None:
        return Refused(f"the draft deletes {name}")
    if spec.source.kind is SourceKind.COMMAND:
        return Refused(f"{name} runs a program", remedy="S changes its command and sockets")
    return Refused(f"{name} is a {spec.type} without code", remedy="S changes its settings")


def _processor_of(target: Target, control: Control) -> tuple[str, str]:
    """Return the network and the name of the processor that an object belongs to."""
    if target.kind == "failure":
        return target.network, target.processor
    return editing.network_and_processor_of(control, target.kind, target.address)


def _failure_of(control: Control, target: Target, processor: Target) -> Call | None:
    """Return the latest failed call of the selection."""
    selected = target.name if target.kind in ("socket", "failure") else ""
    socket, _, exception = selected.partition(" ")
    return failing_lines.latest_failure(
        control, processor.network, processor.name, socket, exception
    )
