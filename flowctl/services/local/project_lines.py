"""Finds the file and line of a failure or a task in a local project, for `flowctl dev`."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from flowctl.model.networks.flow import Socket, Source
from flowctl.recipe.load.tasks import module_files
from flowctl.services.networks.recipe_files import FileChange
lazy from flowctl.services.networks import recipe_reading
lazy from flowctl.services.repairs import failing_lines


class ProjectLine(NamedTuple):
    """A file without changes, and the number of a line in it; 0 for none."""

    file: FileChange
    number: int


def of_failure(source: Source, traceback: str) -> ProjectLine | None:
    """Return the innermost line of a traceback that a file of the project still has."""
    for ran in failing_lines.files_in(traceback):
        for file in filter(None, map(_read, _originals(source, ran))):
            if number := failing_lines.failing_line(traceback, file.before, re.escape(ran)):
                return ProjectLine(file, number)
    return None


def _originals(source: Source, ran: str) -> Iterator[Path]:
    """Yield the files of which a file that ran may be a copy.

    These are the files whose path ends alike, the longest first.
    """
    root = Path(source.project or source.path)
    parts = Path(ran).parts
    for start in range(1, len(parts)):
        if ".." not in parts[start:]:
            yield root.joinpath(*parts[start:])


def of_task(source: Source, socket: Socket | None) -> ProjectLine | None:
    """Return the definition of the function of a socket, or else the module of its processor."""
    task = socket.task if socket else None
    named, _, function = (socket.spec.task if socket else "").rpartition(":")
    modules = [named, task.module if task else "", source.module]
    for module in filter(None, modules):
        paths = module_files(structs.replace(source, module=module, snapshot=""))
        for file in filter(None, (_read(Path(path)) for path in paths)):
            return ProjectLine(file, _definition(file.before, function.rpartition(".")[2]))
    return None


def _definition(code: str, function: str) -> int:
    """Return the number of the line that defines a function; 0 if there is none."""
    match = re.search(rf"^[ \t]*(?:async )?def {re.escape(function)}\(", code, re.MULTILINE)
    return code.count("\n", 0, match.start()) + 1 if match else 0


def _read(path: Path) -> FileChange | None:
    text = recipe_reading.source_text(str(path))
    return None if text is None else FileChange(path, text, text)
