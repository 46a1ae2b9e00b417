"""Add processors to a draft and edit their code; the functions in the code become sockets.

`_add` prompts for what the source of the code needs, `_offer` finds its functions and lets the user
choose among them, and `_put` edits the draft (see `network_editor.py`). With `applies`, the user is
then asked to apply the draft.
"""

import re
import shlex
from collections.abc import Callable, Sequence
from functools import partial
from keyword import iskeyword

from msgspec.structs import replace

from flowctl.base.config.paths import expand
from flowctl.errors import Conflict, FlowError, InvalidInput
from flowctl.features.editor.rules.form_text import parse_value
from flowctl.features.editor.views.network_editor import NetworkEditor, check_name
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, Source, SourceKind
from flowctl.model.networks.nodes import ProcessorType
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.editing.draft_edits import callable_functions, with_functions, with_processor
from flowctl.recipe.syntax.functions import Function, SyntaxProblem
from flowctl.services.control import Control
from flowctl.services.sources.git_code import Repository
from flowctl.services.sources.image_code import read_module as read_from_image
from flowctl.tui.commands.editing import open_editor
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.checklist import Checklist
from flowctl.tui.widgets.code_panel import CodePanel, Keys, Page, Remark
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.recipe.syntax import scalars
lazy from flowctl.services.editing import drafts

_ENDING = ".py"
_GIT = re.compile(r"(?:https?|ssh|git|file)://|[\w.-]+@[\w.-]+:")
"""The beginning of the URL of a git repository."""
_IMAGE = "image:"
_COMMAND = "command:"
_MOST = 50
"""Maximum number of completions of a path."""


class ProcessorEditor:
    """Adds processors and edits their code."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._rejected: dict[tuple[str, str], str] = {}
        """Code with errors by network and processor, to continue with."""

    def check_new(self, network: str, name: str) -> None:
        """Raise `InvalidInput` if a name is invalid, or if the processor exists.

        The network may be unknown.
        """
        check_name(name)
        if network:
            check_name(network)
            if self.present(network, name):
                raise InvalidInput(f"processor {name} exists", remedy="choose another name")

    def prompt_code(
        self, network: str, name: str, type_: ProcessorType = ProcessorType.TASK
    ) -> None:
        """Ask for the code of a new processor, which is added then."""
        self.check_new(network, name)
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
        """Add a processor with code from a repository, image, program, file or the editor."""
        if _GIT.match(place):
            url, _, ref = place.partition(" ")
            source = Source(kind=SourceKind.GIT, url=url, ref=ref.strip())
            self._prompt_git_module(network, replace(spec, source=source))
        elif place.startswith(_IMAGE):
            container = Container(image=place.removeprefix(_IMAGE).strip())
            self._prompt_image_module(network, replace(spec, container=container))
        elif place.startswith(_COMMAND):
            command_line = parse_value(scalars.COMMAND, place.removeprefix(_COMMAND))
            source = Source(kind=SourceKind.COMMAND, command=tuple(shlex.split(command_line)))
            self._prompt_sockets(network, replace(spec, source=source))
        elif place:
            self._screen.cockpit.refuse_remote("files of this machine")
            self._offer_functions(network, replace(spec, source=drafts.file_code(place)))
        else:
            self.edit_code(network, spec)

    def _prompt_git_module(self, network: str, spec: ProcessorSpec) -> None:
        """Let the user choose a module of a repository, which is fetched for that."""

        def choose_module(repository: Repository | None) -> None:
            def use(module: str) -> None:
                with_module = replace(spec, source=replace(spec.source, module=module))
                if repository:
                    self._offer(network, with_module, repository.read(module))
                else:
                    self._prompt_functions(network, with_module)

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
            sign="module: ",
            hint="such as shop.price",
            done=lambda text: self._network_editor.attempt(partial(use, text.strip())),
        )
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
        """Ask for functions whose code cannot be read here.

        With a module, they are imported from it.
        """

        def keep(text: str) -> None:
            names = text.split()
            self._put(network, _with_imports(spec, module, names) if module else spec, names)

        sign = f"functions of {module or spec.source.module}: "
        hint = "their names, separated by spaces"
        self._screen.open_prompt(Question(sign=sign, done=keep, hint=hint))

    def _read[T](self, what: str, read: Callable[[], T], use: Callable[[T | None], None]) -> None:
        """Read code in a thread and pass it on; None if that is impossible, which is reported."""
        screen = self._screen
        view = self._screen.view

        def go_on(code: T | None) -> None:
            if screen.view is view:  # the user has not left the graph
                self._network_editor.attempt(partial(use, code))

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

    def choose_functions(self, network: str, spec: ProcessorSpec) -> None:
        """Let the user choose which functions of a file or repository are sockets."""
        if spec.source.kind is not SourceKind.GIT:
            self._offer_functions(network, spec)
            return

        def offer(repository: Repository | None) -> None:
            if repository:
                self._offer(network, spec, repository.read(spec.source.module))

        self._read(spec.source.url, partial(Repository, spec.source), offer)

    def present(self, network: str, name: str) -> ProcessorSpec | None:
        """Return a processor as the draft has it now."""
        processors = self._network_editor.draft_of(network).spec.processors
        return next((processor for processor in processors if processor.name == name), None)

    def edit_code(
        self, network: str, spec: ProcessorSpec, keys: Keys = (), *, applies: bool = False
    ) -> CodePanel:
        """Let the user type the code of a processor.

        With `applies`, the draft is offered at once.
        """
        key = (network, spec.name)
        before = self.present(network, spec.name)
        template = "" if before else _template(spec)
        code = self._rejected.get(key, spec.source.code or template)

        def use(text: str) -> None:
            code = text if text == spec.source.code else text.strip("\n") + "\n"
            present = self.present(network, spec.name)
            if (present and present.source) != (before and before.source):
                self._rejected[key] = code
                edit_summary = (
                    f"changed the code of {spec.name}" if present else f"deleted {spec.name}"
                )
                raise Conflict(
                    f"another user {edit_summary} in the meantime",
                    remedy=f"{'edit' if present else 'add'} it again to use your text",
                )
            changed = replace(spec, source=replace(spec.source, code=code))
            if applies and code == spec.source.code:
                self._rejected.pop(key, None)
                self._screen.show_message("the code was not edited: nothing was changed")
            # The code has the same functions as before, so the sockets stay as they are.
            elif before and code != spec.source.code and _names(changed) == _names(spec):
                self._put(network, changed, applies=applies)
            else:
                self._offer(network, changed, code, applies=applies)

        page = Page(
            f"Code of {spec.name}",
            code,
            lambda text: self._network_editor.attempt(partial(use, text)),
            check=partial(code_problem, spec),
            keys=keys,
            selected=template.splitlines()[-1].strip() if template == code != "" else "",
        )
        return open_editor(self._screen, page)

    def _offer_functions(self, network: str, spec: ProcessorSpec) -> None:
        """Put a processor into the draft with the functions in its code as sockets."""
        self._offer(network, spec, drafts.code_of(spec.source))

    def _offer(
        self, network: str, spec: ProcessorSpec, code: str, *, applies: bool = False
    ) -> None:
        """Put a processor into the draft with these functions as sockets.

        If there are several, the user may choose among them.
        """
        if problem := code_problem(spec, code):
            where = f"line {problem.line}: " if problem.line else ""
            raise InvalidInput(f"the code of {spec.name} cannot be used: {where}{problem.text}")
        if spec.type is ProcessorType.DATA:
            self._put(network, spec, applies=applies)
            return
        candidates = _functions(spec, code)
        present = self.present(network, spec.name) or spec
        used = [function.name for function in candidates if _is_used(function, present)]
        chosen = used or [function.name for function in candidates]
        self._put(network, spec, chosen, applies=applies and len(candidates) == 1)
        if len(candidates) > 1:
            items = [(function.name, _signature(function)) for function in candidates]
            noun = "Routes" if spec.type is ProcessorType.ROUTER else "Sockets"
            keep = partial(self._put, network, spec, applies=applies)
            self._screen.open_panel(Checklist(f"{noun} of {spec.name}", items, chosen, keep))

    def _put(
        self,
        network: str,
        spec: ProcessorSpec,
        names: Sequence[str] | None = None,
        *,
        applies: bool = False,
    ) -> None:
        """Put a new processor, or new code of a present one, into the draft.

        Each of the functions in `names` gets a socket.

        If it is invalid, its code is kept for the next attempt.
        """
        key = network, spec.name
        existing = self.present(network, spec.name)
        description = f"{'change' if existing else 'add'} processor {spec.name}"
        # Other users may have changed its other settings since `spec` was read.
        changed = replace(existing, source=spec.source) if existing else spec
        if names is not None:
            changed = with_functions(changed, names)

        def act() -> None:
            self._rejected[key] = spec.source.code
            self._network_editor.edit(
                network,
                description,
                lambda present: with_processor(present, changed),
                Item(spec.name),
            )
            del self._rejected[key]
            if applies:
                self._network_editor.offer(network)

        self._network_editor.attempt(act)


def code_problem(spec: ProcessorSpec, code: str) -> Remark | None:
    """Return why a text cannot be the code of a processor."""
    try:
        is_usable = _functions(spec, code) or spec.type is ProcessorType.DATA
    except SyntaxProblem as problem:
        return Remark(problem.reason, problem.line)
    return None if is_usable else Remark("it defines no function")


def _functions(spec: ProcessorSpec, code: str) -> list[Function]:
    return callable_functions(code, spec.source.module.partition(":")[2])


def _names(spec: ProcessorSpec) -> set[str]:
    return {function.name for function in _functions(spec, spec.source.code)}


def _template(spec: ProcessorSpec) -> str:
    """Return the code that a new processor starts with."""
    name = spec.name.replace("-", "_")
    result = "True" if spec.type is ProcessorType.ROUTER else "value"
    if iskeyword(name):
        name += "_"
    return f"def {name}(value):\n    return {result}\n"


def _with_imports(spec: ProcessorSpec, module: str, names: Sequence[str]) -> ProcessorSpec:
    """Return a processor that imports functions of a module of its image."""
    code = f"from {module} import {', '.join(names)}\n" if names else f"import {module}\n"
    return replace(spec, source=replace(spec.source, code=code))


def _is_used(function: Function, spec: ProcessorSpec) -> bool:
    return any(function.name in socket.functions() for socket in spec.sockets)


def _signature(function: Function) -> str:
    """Return a function with its arguments, their types, and the first line of its docstring."""
    return f"{function.name}{function.signature}  {function.doc}".rstrip()


def _python_files(text: str) -> list[str]:
    """Return the folders and Python files that complete a path."""
    if not text:
        return []
    before, slash, start = text.rpartition("/")
    try:
        files = sorted(expand(f"{before}{slash}" or ".").iterdir())
    except OSError, InvalidInput:
        return []
    names = [f"{file.name}/" if file.is_dir() else file.name for file in files]
    fitting = [name for name in names if name.startswith(start) and name.endswith(("/", _ENDING))]
    return [f"{before}{slash}{name}" for name in fitting if start or name[0] != "."][:_MOST]
