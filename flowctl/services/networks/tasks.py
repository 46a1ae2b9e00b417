"""Functions of sockets: lists them, returns their code, and overrides it."""

from pathlib import Path

from flowctl.base.system import ssh_calls
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import address_of
from flowctl.model.networks.flow import Task
from flowctl.recipe.syntax.functions import Function, SyntaxProblem, functions
from flowctl.services.control import Control
from flowctl.services.networks.recipe_reading import source_text
from flowctl.services.networks.recipes import module_text
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import sockets


def list_functions(control: Control, address: str) -> list[Function]:
    """Return the functions that a socket may run, from the source of a processor or of a socket's.

    Raises:
        NotFound: there is no such processor, or its source is not available here.
        InvalidInput: it is not Python.
    """
    name = address.removeprefix("processor/")
    try:
        processor = processors.find(control, name)
    except NotFound:
        socket = sockets.find(control, address.removeprefix("socket/"))
        processor = processors.find(control, address_of(socket.network, socket.processor))
    text = module_text(control, processor.network, processor.spec.source)
    if text is None:
        raise NotFound(
            "source of processor",
            processor.name,
            remedy="flowctl ls tasks shows what workers have seen",
        )
    return _read(text[0], processor.spec.source.module.partition(":")[2], text[1] or processor.name)


@ssh_calls.on_client
def in_file(location: str) -> list[Function]:
    """Return the functions of a Python file, or of a class in it: `FILE.py:Class`.

    Raises:
        NotFound: there is no such file.
        InvalidInput: it is not Python.
    """
    ssh_calls.require_named(location)
    file, _, cls = location.partition(":")
    text = source_text(str(Path(file).absolute()))
    if text is None:
        raise NotFound("file", file)
    return _read(text, cls, file)


def _read(text: str, cls: str, where: str) -> list[Function]:
    try:
        module = functions(text, cls)
    except SyntaxProblem as error:
        raise _not_python(error, where) from error
    return [function for function in module.functions if not function.name.startswith("_")]


def _not_python(error: SyntaxProblem, where: str) -> InvalidInput:
    line = f" line {error.line}" if error.line else ""
    return InvalidInput(f"{where}{line}: {error.reason}")


def code(control: Control, name: str) -> str:
    """Return the current code of a function: the override if there is one.

    Raises:
        NotFound: no worker has loaded it, or its code is not available.
    """
    task, _ = sockets.task(control, name)
    if not (task.code or task.source):
        raise NotFound("code of task", name, remedy="its source code is not available")
    return task.code or task.source


def check_override(text: str, name: str) -> str:
    """Return code that overrides the function `name`, after checking it.

    Raises:
        InvalidInput: it is not Python, and in which line; or it has no such function.
    """
    try:
        module = functions(text)
        compile(text, "<code>", "exec", dont_inherit=True)
    except SyntaxProblem as error:
        raise _not_python(error, "the code") from error
    except SyntaxError as error:
        raise _not_python(SyntaxProblem(error.msg, error.lineno or 0), "the code") from error
    if not module.may_have(name):
        there = ", ".join(function.name for function in module.functions) or "none"
        raise InvalidInput(f'the code has no function "{name}"; its functions: {there}')
    return text


def override(control: Control, name: str, text: str) -> Task:
    """Override the code of a function; an empty text removes the override.

    Raises:
        InvalidInput: it is not Python, or has no such function.
        NotFound: no worker has loaded the function.
    """
    if text:
        check_override(text, sockets.task(control, name)[0].name)
    return sockets.override(control, name, text)
