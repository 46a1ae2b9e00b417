"""Runs the command line of a worker in this process, up to where Celery would start the worker.

So an application's own launcher configures it as usual, and Celery's parser reads the options.
"""

from __future__ import annotations

import os
import re
import runpy
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import copy_context
from importlib import metadata
from typing import Any, NoReturn

from celery.bin.base import handle_preload_options
from celery.bin.beat import beat
from celery.bin.worker import worker
from click import ClickException

from celery import signals
from flowctl.portable.celery.command_lines import BEAT, WORKER, Command, Line, worker_for

_COMMANDS = {WORKER: worker, BEAT: beat}
_STARTS = (signals.celeryd_init, signals.worker_init, signals.beat_init)
"""One of them is sent before a worker or beat does any work."""
_INSTEAD = "name a module that configures the application instead"


class _Stop(BaseException):
    """Leaves the launcher; no handler of errors catches it."""


class _Reached(_Stop):
    """The launcher has called one of Celery's commands."""

    def __init__(self, kind: str, arguments: list[str], parent: Any) -> None:
        self.kind = kind
        self.arguments = [*arguments]
        self.parent = parent
        """The context of click for the command `celery`."""
        self.variables = copy_context()


def launch(lines: Sequence[Line], queue: str) -> tuple[Any, list[Command]]:
    """Return the application and its commands; the launcher gets the line of a queue's worker.

    Raises:
        LookupError: a command is invalid, or starts no worker.
    """
    launched = _line_for(queue, lines)
    reached = _run_to_command(launched)
    # A launcher may enter a context for the life of the worker, such as that of Flask.
    for variable, value in reached.variables.items():
        variable.set(value)
    app = reached.parent.obj.app
    commands = []
    for line in lines:
        start = reached if line is launched else line
        context = _parse(start.kind, start.arguments, reached.parent)
        commands.append(Command(start.kind, _given_options(context)))
        if line is launched:
            handle_preload_options(lambda *_, **__: None)(context, **context.params)
    return app, commands


def _line_for(queue: str, lines: Sequence[Line]) -> Line:
    """Return the line of a queue before the application is known; Celery patches by its pool."""
    workers = [line for line in lines if line.kind == WORKER]
    if not (queue and workers[1:]):
        return lines[0]
    parser = worker.make_parser(worker.context_class(worker, ignore_unknown_options=True))
    commands = [Command(WORKER, parser.parse_args([*line.arguments])[0]) for line in workers]
    chosen = worker_for(queue, commands)
    return workers[commands.index(chosen)] if chosen else lines[0]


def _run_to_command(line: Line) -> _Reached:
    errors: list[Any] = []
    try:
        with _stopping_at_commands(), _noting_errors(errors):
            _run_program(line.words)
    except _Reached as reached:
        return reached
    except _Stop:
        message = f"{line.application} starts a worker or beat without Celery's command line"
        raise LookupError(f"{message}; {_INSTEAD}") from None
    except SystemExit as end:
        if end.code and errors:
            _raise_cause(errors[-1])
        if end.code:
            raise

    raise LookupError(f"{' '.join(line.words)} starts no Celery worker; {_INSTEAD}")


@contextmanager
def _stopping_at_commands() -> Iterator[None]:
    def reach(kind: str, arguments: list[str], parent: Any, **_: Any) -> NoReturn:
        raise _Reached(kind, arguments, parent)

    def stop(**_: Any) -> NoReturn:
        raise _Stop

    for command in _COMMANDS.values():
        command.make_context = reach
    for signal in _STARTS:
        signal.connect(stop)
    try:
        yield
    finally:
        for signal in _STARTS:
            signal.disconnect(stop)
        for command in _COMMANDS.values():
            del command.make_context


@contextmanager
def _noting_errors(errors: list[Any]) -> Iterator[None]:
    """Collect the errors of click, which prints them and exits."""
    initialize = ClickException.__init__

    def note(error: Any, *arguments: Any, **options: Any) -> None:
        errors.append(error)
        initialize(error, *arguments, **options)

    ClickException.__init__ = note  # type: ignore[assignment,method-assign]
    try:
        yield
    finally:
        ClickException.__init__ = initialize  # type: ignore[method-assign]


def _raise_cause(error: ClickException) -> NoReturn:
    """Raise what has caused an error of click, such as a failed import."""
    cause = error.__context__
    if cause is None or isinstance(cause, ClickException):
        raise LookupError(f"invalid command line; correct it: {error.format_message()}") from None
    raise cause from None


def _run_program(words: list[str]) -> None:
    """Run a script, a module or the program of an installed package as the main program."""
    if re.fullmatch(r"python[\d.]*", os.path.basename(words[0])):
        words = words[2:] if words[1:2] == ["-u"] else words[1:]

    if words[:1] == ["-m"] and words[1:]:
        sys.argv[:] = words[1:]
        runpy.run_module(words[1], run_name="__main__")
        return

    sys.argv[:] = words
    program = "".join(words[:1])
    if entry_point := _console_script(os.path.basename(program)):
        entry_point.load()()
    elif program.endswith(".py") and os.path.isfile(program):
        sys.path.insert(0, os.path.dirname(os.path.abspath(program)))
        runpy.run_path(program, run_name="__main__")
    else:
        raise LookupError(
            f'"{program}" is no Python file and no program of a package of {sys.executable}; '
            "begin with the Python program that starts the worker, without variables, "
            "shell scripts or wrappers such as `uv run`"
        )


def _console_script(name: str) -> Any:
    points = (point for package in metadata.distributions() for point in package.entry_points)
    scripts = (point for point in points if point.group == "console_scripts")
    return next((script for script in scripts if script.name == name), None)


def _parse(kind: str, arguments: list[str], parent: Any) -> Any:
    try:
        context = _COMMANDS[kind].make_context(kind, [*arguments], parent=parent)
    except ClickException as error:
        raise LookupError(
            f"invalid command line of {kind}; correct it: {error.format_message()}"
        ) from None
    if context.args:
        raise LookupError(
            f'"{context.args[0]}" is no option of {kind}; '
            "separate queues with commas, and put settings into the application"
        )
    return context


def _given_options(context: Any) -> dict[str, Any]:
    """Return the options of a command line, and those of variables such as CELERY_WORKER_POOL."""
    return {
        name: value
        for name, value in context.params.items()
        if context.get_parameter_source(name).name in ("COMMANDLINE", "ENVIRONMENT")
    }
