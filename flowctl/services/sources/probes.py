"""Runs `portable/applications/discovery.py` on the Python of a project.

That need not be the Python of flowctl.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.system import process_groups
from flowctl.base.system.programs import python_of, system_variables
from flowctl.base.text.formatting import printable
from flowctl.errors import InvalidInput
from flowctl.model.networks.source import Source
from flowctl.portable.applications.discovery import MODULES
from flowctl.portable.celery.command_lines import lines_of
from flowctl.portable.tasks.lasting_folder import FILES_VARIABLE
from flowctl.recipe.load.beat_entries import BeatEntry

_PROGRAM = Path(__file__).parents[3] / "agentd" / "runtime" / "executor.py"
"""It provides `flowctl.portable` as in an executor."""
_SAME_ORDER = {"PYTHONHASHSEED": "0"}
"""With it, the sets of two imports can be compared."""


class Description(Struct, frozen=True, kw_only=True):
    """The tasks of an application."""

    network: str = ""
    is_chosen: bool = False
    """Whether its settings name that network; otherwise the name is its own."""
    former_network: str = ""
    """The name that an application without one may have got from the first word of its launcher."""
    default: str = ""
    """The processor of its default queue."""
    workers: list[str] = []
    """The processors that replace the workers of its command lines."""
    lists_queues: bool = False
    """Whether these have `-Q`."""
    concurrency: int = 0
    """That of its settings; 0 if they have none."""
    processors: dict[str, dict[str, Any]] = {}
    """As in a recipe."""
    entries: list[BeatEntry] = []
    unrepeated_tasks: list[str] = []
    """The tasks that Celery would not start again after a crash."""
    """The tasks that have a parameter such as `password`."""
    chooses_queues: bool = False
    """Whether a send names its queue, or a router depends on the arguments."""
    result_seconds: float = 0.0
    """How long its settings keep results in flowctl; 0 if they have the default."""
    module_files: dict[str, str] = {}
    """The file of each module of the project that can be imported by name."""
    warnings: list[str] = []
    notes: list[str] = []
    """The differences from Celery that cannot lose, repeat or change work."""


class VariableRead(Struct, frozen=True, kw_only=True):
    """A lookup of an environment variable by the project, or by a library for the project."""

    name: str
    place: str
    """`FILE:LINE` in the project."""
    default: str | None = None
    """The value that the project takes without the variable, if that is known."""
    modules: list[str] = []
    """The modules on the stack."""


class Report(Struct, frozen=True, kw_only=True):
    """The outcome of importing an application. Paths are absolute."""

    description: Description = Description()
    python: str = ""
    """The version of `interpreter`, such as 3.12."""
    interpreter: str = ""
    packages: list[str] = []
    """What PYTHONPATH and the user's own packages add to its import path; executors get neither."""
    variables: list[str] = []
    """The environment variables that were looked up, set or not."""
    reads: list[VariableRead] = []
    """Those lookups that the project has made or asked for."""
    modules: list[str] = []
    distributions: list[str] = []
    """The installed packages that the code of the project imports itself."""
    versions: dict[str, str] = {}
    """The version of each installed package."""
    opened: list[str] = []
    databases: list[str] = []
    """Files of SQLite."""
    environ: dict[str, str] = {}
    """The environment variables after the import."""
    settings: list[tuple[str, str]] = []
    """The texts, numbers and paths in its settings.

    Each has a name such as `DATABASES.default.HOST`.
    """
    path_settings: dict[str, str] = {}
    """The settings whose values are paths, by name."""
    memory: int = 0
    """The bytes of the process after the import."""
    configuration: list[str] = []
    """The files that were read, and are neither code nor part of a package or of the system."""
    outer_code: list[str] = []
    """The folders and files outside of the directory from which it imports.

    The standard library is left out.
    """
    own_import_path: list[str] = []
    """The folders from which it imports, except for installed packages."""
    added_code: list[str] = []
    """The modules from folders that the application has added to its import path."""
    import_warnings: list[str] = []
    """What the import has given to Python's `warnings`, as `FILE:LINE: TEXT`."""
    refusal: str = ""
    error: str = ""
    frames: list[tuple[str, int | None]] = []
    missing: str = ""
    """The module that was not found."""

    @property
    def failure(self) -> str:
        """Why the application was not imported; empty if it was."""
        missing = self.missing and f"{self.missing} is not installed"
        return printable(" ".join((self.refusal or self.error or missing).split()))[:2000]

    def place_in(self, folder: Path, start: Path) -> str:
        """Return the last line of the failure in a folder as ` (FILE:LINE)`.

        The path of the file is relative to `start`.
        """
        locations = [
            f" ({os.path.relpath(file, start)}:{line})"
            for file, line in self.frames
            if Path(file).is_relative_to(folder.resolve()) and "site-packages" not in file
        ]
        return printable("".join(locations[-1:]))


class HomeImport(NamedTuple):
    """An import in the project."""

    report: Report
    environ: Mapping[str, str]
    """The variables with which it began."""


def probe(source: Source, environ: Mapping[str, str], interpreter: str = "") -> Report:
    """Return the report of `interpreter`, or of the first that has the application's packages.

    Raises:
        InvalidInput: the application cannot be imported, or has no tasks.
    """
    folder = Path(source.project, source.path)
    failed = []
    framework = source.framework

    if not folder.is_dir():
        raise InvalidInput(f"there is no folder {folder}", remedy="correct `source`")
    if interpreter and not shutil.which(interpreter):
        raise InvalidInput(f"there is no interpreter {interpreter}", remedy="correct `python`")

    known = chain(
        _of_launcher(source, folder),
        _interpreters(folder, Path(source.project or folder), framework),
    )
    for python in dict.fromkeys([interpreter] if interpreter else known):
        report = report_of(source, environ, python)
        if not report.failure:
            return report
        failed.append((report, python))
        if not report.missing:
            break

    report, python = next(
        (attempt for attempt in failed if attempt[0].missing != framework), failed[0]
    )
    raise _error(source.application, folder, report, python)


def _of_launcher(source: Source, folder: Path) -> Iterator[str]:
    """Yield the interpreter beside a program that a command line names by its path."""
    for line in lines_of(source.celery)[:1]:
        python = (folder / line.launcher[0]).with_name("python")
        if "/" in line.launcher[0] and python.is_file():
            yield os.path.normpath(python)


def _interpreters(folder: Path, project: Path, framework: str) -> Iterator[str]:
    """Yield the interpreters that may have the packages of a project, the most likely first."""
    marks = [mark for top in (folder, project) for mark in sorted(top.glob("*/pyvenv.cfg"))]
    active = filter(None, map(os.environ.get, ("VIRTUAL_ENV", "CONDA_PREFIX")))
    program = shutil.which("django-admin" if framework == "django" else framework)
    of_program = [Path(program).resolve().parent.parent] if program else []
    for home in (*(mark.parent for mark in marks), *map(Path, active), *of_program):
        if os.access(python := python_of(home), os.X_OK):
            yield sys.executable if home == Path(sys.prefix) else str(python)
    yield sys.executable


def report_of(source: Source, environ: Mapping[str, str], python: str) -> Report:
    """Import an application once; the report has the failure, if there is one."""
    arguments = [source.framework, source.target, os.path.realpath(source.project or source.path)]
    return _discover(python, arguments, Path(source.project, source.path), environ)


def report_of_modules(
    modules: Sequence[str], folder: Path, project: Path, shell: Mapping[str, str]
) -> Report:
    """Import the modules of an `App` or a class from a folder, as this process has done."""
    environ = {name: text for name, text in shell.items() if not name.startswith("FLOWCTL_")}
    arguments = [MODULES, ",".join(modules), os.path.realpath(project)]
    return _discover(sys.executable, arguments, folder, environ)


def _discover(
    python: str, arguments: Sequence[str], folder: Path, environ: Mapping[str, str]
) -> Report:
    # Files instead of pipes, which a process that the import starts would hold open.
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as reports,
        tempfile.TemporaryFile() as output,
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as files,
    ):
        report = Path(reports, "report.json")
        report.touch()

        with subprocess.Popen(
            [python, str(_PROGRAM), "discover", *arguments, str(report)],
            cwd=folder,
            env={FILES_VARIABLE: files, **system_variables(), **environ, **_SAME_ORDER},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            **process_groups.SEPARATE,
        ) as process:
            process_groups.wait_and_kill(process)

        if text := report.read_bytes():
            return decoding.decode(text, Report)
        output.seek(max(0, output.seek(0, os.SEEK_END) - 500))
        last = output.read().decode(errors="replace").strip().splitlines()[-1:]
    return Report(error=": ".join([f"its process ended with status {process.returncode}", *last]))


def _error(target: str, folder: Path, report: Report, python: str) -> InvalidInput:
    if report.refusal:
        message, *rest = re.split("[:;] ", printable(report.refusal), maxsplit=1)
        return InvalidInput(message, remedy="".join(rest))
    remedy = ""
    if f"{target.replace(':', '.')}.".startswith(f"{report.missing}.") and report.error:
        remedy = f"correct the name, or the folder in which it is searched: {folder}"
    elif report.missing:
        remedy = (
            f"install the packages of the project for {python}, or activate its virtual environment"
        )
    return InvalidInput(
        f"cannot import {target}: {report.failure}{report.place_in(folder, Path.cwd())}",
        remedy=remedy,
    )
