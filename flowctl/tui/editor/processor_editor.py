"""Add processors to a draft and edit their code; the functions in the code become sockets."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

from msgspec.structs import replace
from textual.app import SuspendNotSupported

from flowctl.config.paths import expand
from flowctl.errors import Conflict, FlowError, InvalidInput, Refused
from flowctl.graph.cursor import Item
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, Source, SourceKind
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.editing.draft_edits import callable_functions, with_functions, with_processor
from flowctl.recipe.editing.form_text import parse_value
from flowctl.recipe.load.nodes import is_without_code
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.functions import Function, SyntaxProblem
from flowctl.render.basics.lines import line
from flowctl.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.editing import drafts, editor
from flowctl.services.sources.git_code import Repository
from flowctl.services.sources.image_code import read_module as read_from_image
from flowctl.tui.commands.suspend import lend
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.editor.network_editor import NetworkEditor, check_name
from flowctl.tui.widgets.checklist import Checklist
from flowctl.tui.widgets.code_panel import CodePanel
from flowctl.tui.widgets.prompt import Question

T = TypeVar("T")
_HINT = "# Write the functions above this line, save and close.\n"
"""The last line of an empty text, which does not become part of the code."""
_ENDING = ".py"
_GIT = re.compile(r"(?:https?|ssh|git|file)://|[\w.-]+@[\w.-]+:")
"""The beginning of the URL of a git repository."""
_IMAGE, _COMMAND = "image:", "command:"
_MOST = 50
"""Maximum number of completions of a path."""


class ProcessorEditor:
    """Adds processors and edits their code."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen, self._network_editor = screen, network_editor
        self.open: Callable[[str], str | None] = self._in_terminal
        """Opens a text in the user's editor and returns the saved text; None if there is no editor."""
        self._rejected: dict[tuple[str, str], str] = {}
        """Code with errors by network and processor, to continue with."""

    def _in_terminal(self, text: str) -> str | None:
        if self._screen.cockpit.is_remote or not editor.editor_command():
            return None
        try:
            return lend(self._screen.app, lambda: editor.edit_text(text, _ENDING))
        except SuspendNotSupported:
            return None
        finally:
            self._screen.refresh(layout=True)

    def new_place(self, text: str) -> tuple[str, str]:
        """Return the network and the name for a new processor, given as `NAME` or `NETWORK/NAME`.

        Raises:
            InvalidInput: a name is invalid, the processor exists, or the network is missing.
        """
        network, _, name = text.rpartition("/")
        network = network or self._network_editor.network
        if not network:
            raise InvalidInput(f"which network is {name} for?", remedy=f"enter NETWORK/{name}")
        check_name(network)
        check_name(name)
        present = self._network_editor.draft_of(network).spec.processors
        if any(processor.name == name for processor in present):
            raise InvalidInput(f"processor {name} exists", remedy="choose another name")
        return network, name

    def prompt_code(self, text: str, type_: ProcessorType = ProcessorType.TASK) -> None:
        """Ask for the code of a new processor, which is added then; its name is as for `new_place`."""
        network, name = self.new_place(text)
        spec = ProcessorSpec(name=name, type=type_, source=drafts.typed_code(name, ""))
        question = Question(
            sign=f"code of {name}: ",
            done=lambda place: self._network_editor.attempt(
                lambda: self._add(network, spec, place.strip())
            ),
            hint="Enter: editor; or FILE.py, a git URL, image:NAME, command:LINE",
        )
        if not self._screen.cockpit.is_remote:
            question.complete = _python_files
        self._screen.open_prompt(question)

    def _add(self, network: str, spec: ProcessorSpec, place: str) -> None:
        """Add a processor with the code of a repository, image, program or file, or else typed in an editor."""
        if _GIT.match(place):
            url, _, ref = place.partition(" ")
            source = Source(kind=SourceKind.GIT, url=url, ref=ref.strip())
            self._prompt_git_module(network, replace(spec, source=source))
        elif place.startswith(_IMAGE):
            container = Container(image=place.removeprefix(_IMAGE).strip())
            self._prompt_image_module(network, replace(spec, container=container))
        elif place.startswith(_COMMAND):
            words = parse_value(scalars.COMMAND, place.removeprefix(_COMMAND))
            source = Source(kind=SourceKind.COMMAND, command=tuple(shlex.split(words)))
            self._prompt_sockets(network, replace(spec, source=source))
        elif place:
            self._screen.cockpit.refuse_remote("files of this machine")
            self._offer_functions(network, replace(spec, source=drafts.file_code(place)))
        else:
            self._type(network, spec)

    def _prompt_git_module(self, network: str, spec: ProcessorSpec) -> None:
        """Let the user choose a module of a repository, which is fetched for that."""

        def choose_module(repository: Repository | None) -> None:
            def use(module: str) -> None:
                found = replace(spec, source=replace(spec.source, module=module))
                if repository:
                    self._offer(network, found, repository.read(module))
                else:
                    self._prompt_functions(network, found)

            modules = repository.modules if repository else ()
            self._prompt_module(use, modules)

        self._read(spec.source.url, partial(Repository, spec.source), choose_module)

    def _prompt_image_module(self, network: str, spec: ProcessorSpec) -> None:
        """Ask for a module that is installed in an image; its functions are imported."""
        image = spec.container.image

        def use(module: str) -> None:
            def offer(code: str | None) -> None:
                if code is None:
                    self._prompt_functions(network, spec, module)
                else:
                    names = [function.name for function in callable_functions(code)]
                    self._offer(network, _with_imports(spec, module, names), code)

            self._read(f"{module} of {image}", partial(read_from_image, image, module), offer)

        self._prompt_module(use, ())

    def _prompt_module(self, use: Callable[[str], None], modules: Sequence[str]) -> None:
        def complete(text: str) -> list[str]:
            return [name for name in modules if text in name and name != text][:_MOST]

        question = Question(
            sign="module: ", hint="such as shop.price",
            done=lambda text: self._network_editor.attempt(partial(use, text.strip())),
        )  # fmt: skip
        if modules:
            question.complete = complete
        self._screen.open_prompt(question)

    def _prompt_sockets(self, network: str, spec: ProcessorSpec) -> None:
        """Ask for the sockets of a program, which gets their names with each call."""

        def keep(text: str) -> None:
            sockets = tuple(SocketSpec(name=name) for name in text.split())
            self._put(network, replace(spec, sockets=sockets))

        hint = "their names, separated by spaces"
        self._screen.open_prompt(Question(sign=f"sockets of {spec.name}: ", done=keep, hint=hint))

    def _prompt_functions(self, network: str, spec: ProcessorSpec, module: str = "") -> None:
        """Ask for functions whose code cannot be read here; with a module they are imported from it."""

        def keep(text: str) -> None:
            names = text.split()
            self._keep(network, _with_imports(spec, module, names) if module else spec, names)

        sign = f"functions of {module or spec.source.module}: "
        hint = "their names, separated by spaces"
        self._screen.open_prompt(Question(sign=sign, done=keep, hint=hint))

    def _read(self, what: str, read: Callable[[], T], use: Callable[[T | None], None]) -> None:
        """Read code in a thread and pass it on; None if that is impossible, which is reported."""
        screen, view = self._screen, self._screen.view

        def go_on(found: T | None) -> None:
            if screen.view is view:  # the user has not left the graph
                self._network_editor.attempt(partial(use, found))

        def job(_control: Control) -> None:
            screen.call_later(go_on, read())

        def on_error(error: FlowError) -> None:
            screen.report(sentence(error), Tone.WARN)
            screen.call_later(go_on, None)

        if screen.cockpit.is_remote:
            go_on(None)
            return
        screen.show_message(f"reading {what}")
        screen.threads.submit(job, on_error)

    def do_edit_code(self) -> None:
        """Edit the code of the selected processor, or choose other functions of a file."""
        self._network_editor.attempt(self._edit_code)

    def _edit_code(self) -> None:
        target, network = self._network_editor.view.target(), self._network_editor.network
        assert target is not None, "the action needs one"
        name = target.name.partition(".")[0]
        spec = self._present(network, name)
        if spec is None:
            raise Refused(f"the draft deletes {name}")
        if is_without_code(spec):
            raise Refused(f"{name} is a {spec.type} without code", remedy="S changes its settings")
        if spec.source.kind is SourceKind.COMMAND:
            raise Refused(f"{name} runs a program", remedy="S changes its command and sockets")
        if spec.source.kind is SourceKind.CODE:
            self._type(network, spec)
            return
        self._screen.cockpit.refuse_remote("files of this machine")
        if spec.source.kind is SourceKind.GIT:

            def offer(repository: Repository | None) -> None:
                if repository:
                    self._offer(network, spec, repository.read(spec.source.module))

            self._read(spec.source.url, partial(Repository, spec.source), offer)
        else:
            self._offer_functions(network, spec)

    def _present(self, network: str, name: str) -> ProcessorSpec | None:
        """Return a processor as the draft has it now."""
        processors = self._network_editor.draft_of(network).spec.processors
        return next((processor for processor in processors if processor.name == name), None)

    def _type(self, network: str, spec: ProcessorSpec) -> None:
        """Let the user type the code of a processor."""
        key, before = (network, spec.name), self._present(network, spec.name)
        code = self._rejected.get(key, spec.source.code)

        def use(code: str) -> None:
            present = self._present(network, spec.name)
            if (present and present.source) != (before and before.source):
                self._rejected[key] = code
                what = f"changed the code of {spec.name}" if present else f"deleted {spec.name}"
                raise Conflict(
                    f"another user {what} in the meantime",
                    remedy=f"{'edit' if present else 'add'} it again to use your text",
                )
            changed = replace(spec, source=replace(spec.source, code=code))
            self._offer_functions(network, changed)

        def on_edited(page: str) -> None:
            text = page.replace(_HINT, "").strip("\n")
            is_same = text == spec.source.code.strip("\n")
            if text:
                self._network_editor.attempt(
                    partial(use, spec.source.code if is_same else f"{text}\n")
                )

        self.write(f"Code of {spec.name}", code, on_edited, f"\n{_HINT}")

    def write(self, title: str, text: str, done: Callable[[str], None], empty: str = "") -> None:
        """Open a text in the user's editor, or in a panel if there is none.

        `empty` is shown in the editor if there is no text.
        """
        page = self.open(text or empty)
        if page is None:
            self._screen.open_panel(CodePanel(title, text, done))
        else:
            done(page)

    def _offer_functions(self, network: str, spec: ProcessorSpec) -> None:
        """Put a processor into the draft with the functions in its code as sockets."""
        self._offer(network, spec, drafts.code_of(spec.source))

    def _offer(self, network: str, spec: ProcessorSpec, code: str) -> None:
        """Put a processor into the draft with these functions as sockets, and offer to choose among them."""
        try:
            found = callable_functions(code, spec.source.module.partition(":")[2])
        except SyntaxProblem as problem:
            self._show_problem(network, spec, f"line {problem.line}: {problem.reason}")
            return
        if spec.type is ProcessorType.DATA:
            self._put(network, spec)
            return
        if not found:
            self._show_problem(network, spec, "it defines no function")
            return
        present = self._present(network, spec.name) or spec
        used = [function.name for function in found if _is_used(function, present)]
        chosen = used or [function.name for function in found]
        self._keep(network, spec, chosen)
        if len(found) > 1:
            items = [(function.name, _signature(function)) for function in found]
            what = "Routes" if spec.type is ProcessorType.ROUTER else "Sockets"
            keep = partial(self._keep, network, spec)
            self._screen.open_panel(Checklist(f"{what} of {spec.name}", items, chosen, keep))

    def _keep(self, network: str, spec: ProcessorSpec, names: Sequence[str]) -> None:
        """Put a processor with sockets for these functions into the draft."""
        self._put(network, spec, names)

    def _put(self, network: str, spec: ProcessorSpec, names: Sequence[str] | None = None) -> None:
        """Put a new processor, or new code of a present one, into the draft, with sockets for functions.

        If it is invalid, its code is kept for the next attempt.
        """
        key = network, spec.name
        known = self._present(network, spec.name)
        words = f"{'change' if known else 'add'} processor {spec.name}"
        # Other users may have changed its other settings since `spec` was read.
        found = replace(known, source=spec.source) if known else spec
        if names is not None:
            found = with_functions(found, names)

        def act() -> None:
            self._rejected[key] = spec.source.code
            self._network_editor.edit(
                network, words, lambda present: with_processor(present, found), Item(spec.name)
            )
            del self._rejected[key]

        self._network_editor.attempt(act)

    def _show_problem(self, network: str, spec: ProcessorSpec, what: str) -> None:
        """Report a problem of the code, and offer to edit it again."""
        if spec.source.kind is not SourceKind.CODE:
            raise InvalidInput(f"the code of {spec.name} cannot be used: {what}")
        self._rejected[network, spec.name] = spec.source.code
        lines = [line((what, Tone.BAD)), line(""), line("Edit it again?")]
        again = partial(self._network_editor.attempt, partial(self._type, network, spec))
        self._screen.confirm(lines, again, title=f"The code of {spec.name} cannot be used")


def _with_imports(spec: ProcessorSpec, module: str, names: Sequence[str]) -> ProcessorSpec:
    """Return a processor that imports functions of a module of its image."""
    code = f"from {module} import {', '.join(names)}\n" if names else f"import {module}\n"
    return replace(spec, source=replace(spec.source, code=code))


def _is_used(function: Function, spec: ProcessorSpec) -> bool:
    return any(function.name in socket.functions() for socket in spec.sockets)


def _signature(function: Function) -> str:
    """Return a function with its arguments, their types, and the first line of its documentation."""
    return f"{function.name}{function.signature}  {function.doc}".rstrip()


def _python_files(text: str) -> list[str]:
    """Return the folders and Python files that complete a path."""
    if not text:
        return []
    before, slash, start = text.rpartition("/")
    try:
        found = sorted(expand(f"{before}{slash}" or ".").iterdir())
    except (OSError, InvalidInput):
        return []
    names = [f"{file.name}/" if file.is_dir() else file.name for file in found]
    fitting = [name for name in names if name.startswith(start) and name.endswith(("/", _ENDING))]
    return [f"{before}{slash}{name}" for name in fitting if start or name[0] != "."][:_MOST]
