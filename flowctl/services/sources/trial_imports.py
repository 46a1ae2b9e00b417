"""Imports an application again in a temporary copy, as a host would, and compares its settings."""

import os
import re
import tempfile
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.errors import FlowError
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.source import Source
from flowctl.services.sources.loaded_dotenv import LoadedDotenv
from flowctl.services.sources.probes import HomeImport, Report, report_of
from flowctl.services.sources.project_files import copy_project

_OF_HOSTS = re.compile(
    r"PATH|HOME|USER|LOGNAME|TMPDIR|LANG|LC_.*|LD_LIBRARY_PATH|PYTHON(?:HOME|USERBASE)"
)
"""The variables that tasks get from their host, or that Python needs to start."""


class Trial(NamedTuple):
    """How the import in a copy differs from that in the project."""

    failure: str = ""
    """The type and place of the exception; its message may have the values of secrets."""
    changed: tuple[str, ...] = ()
    """The settings that have other values, and such variables as `$NAME`."""
    moved: Mapping[str, str] = {}
    """The settings whose paths move with the copy, with their places in the project."""


def try_upload(
    spec: ProcessorSpec, home: HomeImport, dotenv: LoadedDotenv, given: Mapping[str, str]
) -> Trial:
    """Import an application as its tasks would; they get `given` from the recipe and the shell."""
    loaded = home.report.environ
    # The secrets of the recipe are not known here; those of the application stand in for them.
    secrets = {name: loaded[name] for name in spec.env if name in loaded}
    environ = {**dotenv.new_variables, **secrets, **given}
    variables = {name for values in dotenv.values.values() for name in values if name in loaded}
    variables.discard("PYTHONPATH")  # the trial has its own
    try:
        return _import_in_copy(spec.source, home, environ, dotenv.env_files, variables)
    except OSError as error:
        return Trial(f"no temporary copy can be made ({error.strerror})")
    except FlowError:  # the upload reports it
        return Trial()


def _import_in_copy(
    source: Source,
    home: HomeImport,
    environ: Mapping[str, str],
    env_files: Collection[str],
    variables: Collection[str],
) -> Trial:
    """Import with the `environ` of the tasks, and without their `env_files`.

    `variables` are compared, too.

    Raises:
        InvalidInput: the project cannot be uploaded.
        OSError: the copy cannot be written.
    """
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as top:
        folder = _CopyFolder(source, Path(top).resolve())
        copy_project(source.project, folder.root, source.exclude, map(Path, env_files))

        of_host = {name: value for name, value in os.environ.items() if _OF_HOSTS.fullmatch(name)}
        import_path = folder.import_path(home.report, environ.get("PYTHONPATH", ""))
        environ = {**of_host, **environ, "PYTHONPATH": import_path}
        copied = report_of(folder.source, environ, home.report.interpreter)

    if copied.failure:
        kind = f"no module {copied.missing}" if copied.missing else copied.failure.partition(":")[0]
        return Trial(
            kind + copied.place_in(folder.root, folder.root), moved=folder.inside(home.report)
        )

    values = _values(home.report, variables)
    changed = _different(values, _values(copied, variables, folder.in_project))
    changed -= {name for name, path in home.report.path_settings.items() if path in env_files}
    if changed and not (again := report_of(source, home.environ, home.report.interpreter)).failure:
        changed -= _different(values, _values(again, variables))  # times and random values

    settings = {name.partition(".")[0] for name in changed}
    return Trial("", tuple(sorted(settings)), folder.moved(copied))


class _CopyFolder:
    """The folder of a temporary copy of the project.

    The path has the parents of the project, so that no `..` leaves the temporary folder.
    """

    def __init__(self, source: Source, top: Path) -> None:
        self._top = top
        self._project = Path(source.project).resolve()
        self.root = top.joinpath(*self._project.parent.parts[1:], top.name)
        self.source = replace(source, project=str(self.root))

    def import_path(self, home: Report, given: str) -> str:
        """Return a PYTHONPATH with which an editable install does not lead back to the project."""
        folders = (Path(folder) for folder in home.own_import_path)
        inner = [
            str(self.root / folder.relative_to(self._project))
            for folder in folders
            if folder.is_relative_to(self._project)
        ]
        installed = [folder for folder in home.packages if folder.endswith("-packages")]
        return os.pathsep.join([*inner, *filter(None, [given]), *installed])

    def in_project(self, text: str) -> str:
        """Return a text with the paths that it would have in the project."""
        text = text.replace(str(self.root), str(self._project))
        return text.replace(f"{self._top}{os.sep}", "/").replace(str(self._top), "/")

    def inside(self, home: Report) -> dict[str, str]:
        """Return the settings that point into the project."""
        settings = home.path_settings.items()
        return {name: path for name, path in settings if Path(path).is_relative_to(self._project)}

    def moved(self, report: Report) -> dict[str, str]:
        """Return the settings that point into the copy or beside it."""
        return {
            name: self.in_project(path)
            for name, path in report.path_settings.items()
            if Path(path).is_relative_to(self._top)
        }


def _values(
    report: Report, variables: Collection[str], translate: Callable[[str], str] = str
) -> dict[str, set[str]]:
    """Return the values of the settings and of these variables; several modules may use a name."""
    of_environ = [(f"${name}", text) for name, text in report.environ.items() if name in variables]
    by_name: dict[str, set[str]] = {}
    for name, text in (*report.settings, *of_environ):
        by_name.setdefault(translate(name), set()).add(translate(text))
    return by_name


def _different(first: Mapping[str, set[str]], second: Mapping[str, set[str]]) -> set[str]:
    return {name for name in first.keys() | second.keys() if first.get(name) != second.get(name)}
