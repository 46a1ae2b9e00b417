"""Check that functions and arguments exist in the code, if it is available."""

import posixpath
from collections.abc import Callable, Mapping, Sequence

from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import (
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.functions import (
    OFFERED,
    Function,
    Module,
    SyntaxProblem,
    classes,
    functions,
    has_class,
)

Read = Callable[[str], str | None]
"""Returns the text of a file, or None if it does not exist."""


def check_tasks(
    spec: NetworkSpec, placed: Sequence[tuple[str, PlugSpec]], notes: Notes, read: Read | None
) -> None:
    """Report functions and arguments that are missing in the code."""
    known: dict[str, Function] = {}
    for processor in spec.processors:
        if module := _module(processor, notes, read):
            known.update(_check_processor(processor, module, notes))
    for path, plug in placed:
        if plug.argument and plug.target in known:
            _check_argument(path, plug, known[plug.target], notes)


def text_of(source: Source, read: Read | None) -> tuple[str, str] | None:
    """Return the source code of a module and its file, or None if it is not available."""
    if source.kind is SourceKind.CODE:
        return source.code, ""
    if not (read and source.module and _folders(source)):
        return None
    for file in module_files(source):
        if (text := read(file)) is not None:
            return text, file
    return None


def module_files(source: Source) -> tuple[str, ...]:
    """Return the possible files of a source's module; those of a snapshot begin with its ID."""
    dotted = source.module.partition(":")[0].replace(".", "/")
    bases = (posixpath.join(folder, dotted) for folder in _folders(source))
    return tuple(base + end for base in bases for end in (".py", "/__init__.py"))


def _folders(source: Source) -> list[str]:
    if source.kind is SourceKind.PROJECT:
        top = posixpath.normpath(posixpath.join(source.snapshot or source.project, source.path))
        return [top, f"{top}/src"]
    return [source.path] if source.kind is SourceKind.PATH and source.path else []


def _module(processor: ProcessorSpec, notes: Notes, read: Read | None) -> Module | None:
    path = f"processors.{processor.name}.source.{processor.source.kind}"
    if not (text_and_file := text_of(processor.source, read)):
        return None

    text, file = text_and_file
    cls = processor.source.module.partition(":")[2]
    try:
        if cls and not has_class(text, cls):
            hint = notes.hint(cls, classes(text))
            notes.add(path, f'there is no class "{cls}" in the module', hint)
            return None
        return functions(text, cls)
    except SyntaxProblem as error:
        where = f"{file} line {error.line}" if file else f"line {error.line} of the code"
        notes.add(path, f"not Python: {error.reason} ({where})")
        return None


def _check_processor(
    processor: ProcessorSpec, module: Module, notes: Notes
) -> Mapping[str, Function]:
    """Report unknown functions; return those of the sockets."""
    by_socket: dict[str, Function] = {}
    for socket in processor.sockets:
        path = f"processors.{processor.name}.sockets.{socket.name}"
        places = [("task", socket.task)] if socket.task else []
        for key, name in [*places, *((f"routes.{r}", f) for r, f in socket.routes.items())]:
            function = module.find(name)
            if function:
                by_socket[socket_name(processor.name, socket.name)] = function
                _check_period(path, socket, function, notes)
            elif ":" not in name and not module.may_have(name):
                what = "object" if processor.type is ProcessorType.DATA else "function"
                known = [other.name for other in module.functions]
                hint = notes.hint(name, sorted(module.others) if what == "object" else known)
                notes.add(f"{path}.{key}", f'there is no {what} "{name}" in the code', hint)
    return by_socket


def _check_period(path: str, socket: SocketSpec, function: Function, notes: Notes) -> None:
    schedule = socket.schedule
    if function.is_decorated or schedule is None or not schedule.period:
        return
    if not function.arguments:
        remedy = f"write def {function.name}({schedule.period})"
        notes.add(f"{path}.period", f"{function.name} has no parameter for its period", remedy)
    elif len(needed := function.needs()) > 1 and not schedule.after:
        message = f'the schedule of {function.name} passes only the period, and no "{needed[1]}"'
        notes.add(f"{path}.period", message, "give that parameter a default")


def _check_argument(path: str, plug: PlugSpec, function: Function, notes: Notes) -> None:
    inner = f"{path}.argument"
    if plug.argument in OFFERED and not function.is_decorated:
        notes.add(inner, f'"{plug.argument}" is provided by flowctl', "rename the parameter")
    elif not function.takes(plug.argument):
        message = f'{function.name} has no argument "{plug.argument}"'
        notes.add(inner, message, notes.hint(plug.argument, function.names()))
