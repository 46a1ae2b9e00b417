"""Finds the tasks of a Celery or Django application, and what its executors need beside the uploaded files."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from flowctl.errors import FlowError, InvalidInput
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source
from flowctl.model.networks.secret import SHELL_SECRET
from flowctl.model.networks.snapshots import MAX_FILES
from flowctl.recipe.dependencies.detect import optional_parts, read_dependencies
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.load.validate import from_values
from flowctl.services.sources import env_files, shell_variables
from flowctl.services.sources.probes import Description, Report, probe
from flowctl.services.sources.project_files import file_statuses
from flowctl.text import texts
from flowctl.text.formatting import first_of, printable

MOST_BY_CORES = 8
"""The default concurrency on large machines, where one per core would take all slots of an agent."""
_DOTENV = re.compile(r"\.env(?:[._-].+)?|.+\.env")


class Discovery:
    """Imports the applications of one recipe, and collects what its plan needs to know."""

    def __init__(self, cores: int, *, may_choose: bool = False, is_private: bool = False) -> None:
        self._cores = cores
        self._may_choose = may_choose
        """Whether no recipe names the kind of source, so that the code may run in its directory."""
        self._is_private = is_private
        """Whether it runs in a private instance, which may have the whole shell."""
        self.network = ""
        self.warnings: list[str] = []
        self.notes: list[str] = []
        self.unset: set[str] = set()
        """The variables that the applications look up, and that have no value."""

    def find(self, spec: ProcessorSpec) -> Application:
        """Return the application in the source of a processor.

        Raises:
            InvalidInput: it cannot be imported, or has no tasks.
        """
        source, given = spec.source, _given_variables(spec)
        shell = [name for name in shell_variables.own(os.environ) if name not in given]
        hidden = {*(shell if spec.env_file else ()), *filter(_is_of_flowctl, os.environ)}
        environ = {name: value for name, value in os.environ.items() if name not in hidden} | given
        report = probe(source, environ, spec.interpreter)
        self.notes += map(printable, report.description.notes)
        root = Path(source.project or source.path).resolve()
        uploaded = _files(str(root), source.exclude)
        self.network = report.description.network
        self.warnings += map(printable, report.description.warnings)
        reason = _local_reason(root, report, uploaded) if source.project else ""
        if self._may_choose and not (reason or _lists_dependencies(source, report.python)):
            reason = "the project has no file that lists its dependencies"
        if not source.project or (self._may_choose and (reason or self._is_private)):
            keys, reason = self._in_place(spec, report, reason), ""
        else:
            keys = self._for_copy(spec, root, sorted({*report.opened} - uploaded))
            keys |= {} if spec.container.image else self._with_parts(spec, report)
        keys.setdefault("python", report.python)  # agents may run on another version
        looked_up = {*report.variables, *shell_variables.mentioned(str(root), uploaded)}
        if not (spec.env_file or self._is_private):
            self.unset |= looked_up - environ.keys()
        if passed := self._passed(spec, shell, shell_variables.used(shell, looked_up)):
            keys.setdefault("env_file", []).append({"shell": passed, "secret": SHELL_SECRET})
        processors = _processors(report.description, min(self._cores, MOST_BY_CORES))
        return Application(processors, keys, self.warnings.append, reason)

    def complete(self, spec: NetworkSpec, names: Collection[str]) -> NetworkSpec:
        """Return a network in which these processors are replaced with those of their applications.

        Raises:
            RecipeError: the result is invalid.
        """
        values = recipe_values(spec)
        for name in names:
            values["processors"][name].pop("sockets", None)
            values["processors"][name]["source"].pop("snapshot", None)
        sources = {item.source.application for item in spec.processors if item.name in names}

        def find(found: ProcessorSpec) -> Application | None:
            return self.find(found) if found.source.application in sources else None

        made = from_values(values, source=f"network {spec.name}", discover=find)
        return replace(made, comments=spec.comments)

    def _passed(self, spec: ProcessorSpec, shell: list[str], used: list[str]) -> list[str]:
        """Return the variables of the shell that tasks get, and report them."""
        if self._is_private:
            return shell
        if not spec.env_file:
            self.warnings += filter(None, [shell_variables.sentence(used, shell)])
            return used
        if used:
            self.warnings.append(
                f"{spec.source.application} uses variables that this shell has, but its tasks do "
                f"not get: {first_of(used, 20)}; add them to `env` or `env_file`"
            )
        return []

    def _in_place(self, spec: ProcessorSpec, report: Report, reason: str) -> dict[str, Any]:
        """Return the keys with which executors use the directory and the interpreter that the import used."""
        source, folder = spec.source, Path(spec.source.project, spec.source.path)
        if reason and not self._is_private:
            self.warnings.append(
                f"{reason}, so the tasks run in {folder} with the packages installed here, "
                "and only on this host"
            )
        paths = [*map(str, filter(Path.is_dir, [folder / "src"]))]
        keys: dict[str, Any] = {"source": {"path": str(folder), **_named(source)}}
        if spec.requirements or spec.container.image:
            return keys | _import_path(paths)
        if spec.python and not spec.interpreter:
            raise InvalidInput(
                f"python is {spec.python}, but the tasks in {folder} need the packages of {report.interpreter}",
                remedy="remove `python`, or write the path of an interpreter there",
            )
        return keys | _import_path([*paths, *report.packages]) | {"python": report.interpreter}

    def _for_copy(self, spec: ProcessorSpec, root: Path, left_out: list[str]) -> dict[str, Any]:
        """Return the keys that replace the files which the import has read, and a copy of the project lacks."""
        known = {os.path.realpath(file.path) for file in spec.env_file}
        dotenv = [file for file in left_out if _DOTENV.fullmatch(Path(file).name) and not known]
        if lacking := _inside(root, {*left_out} - {*dotenv} - known):
            self.warnings.append(
                f"{spec.source.application} reads files that are not uploaded: {first_of(lacking)}"
            )
        files = [
            {"path": file, "secret": f"env-file-{number}".removesuffix("-1")}
            for number, file in enumerate(dotenv, 1)
        ]
        start, named = root / spec.source.path, os.environ.get("PYTHONPATH", "").split(os.pathsep)
        inner = (
            path for path in named if path and Path(start, path).resolve().is_relative_to(root)
        )
        return {
            "env_file": files,
            **_import_path(os.path.relpath(start / path, start) for path in inner),
        }

    def _with_parts(self, spec: ProcessorSpec, report: Report) -> dict[str, Any]:
        """Return the source with the extras and groups that the import needs; a recipe only gets warnings."""
        source, parts = spec.source, dict[str, list[str]]()
        with suppress(FlowError, OSError):  # the plan reports it
            found = optional_parts(
                source, partial(_read, source), report.python, report.distributions
            )
            for key, name, packages in found if source.dependencies else ():
                parts.setdefault(key, []).append(name)
                action = (
                    "hosts install that too"
                    if self._may_choose
                    else f"add `{key}: [{name}]` to the source"
                )
                self.warnings.append(printable(
                    f"{source.application} imports {first_of(packages)} of the {key[:-1]} {name}: {action}"
                ))  # fmt: skip
        if not (parts and self._may_choose):
            return {}
        inner = {"path": source.path} if source.path else {}
        return {"source": {"project": source.project, **inner, **_named(source), **parts}}


def _named(source: Source) -> dict[str, str]:
    return {"celery" if source.celery else "django": source.application}


def _read(source: Source, path: str) -> str | None:
    file = Path(source.project, path)
    return texts.read(file) if file.is_file() else None


def _lists_dependencies(source: Source, python: str) -> bool:
    with suppress(FlowError, OSError):  # the plan reports it
        return bool(read_dependencies(source, partial(_read, source), python).file)
    return True


def _import_path(folders: Iterable[str]) -> dict[str, Any]:
    path = os.pathsep.join(folders)
    return {"env": {"PYTHONPATH": path}} if path else {}


def _is_of_flowctl(name: str) -> bool:
    return name.startswith("FLOWCTL_")


def _given_variables(spec: ProcessorSpec) -> dict[str, str]:
    """Return the variables of a recipe as far as they are known here; secrets come from the shell."""
    values: dict[str, str] = {}
    for file in spec.env_file:
        if file.shell or os.path.lexists(file.path):
            values |= env_files.values_of(file, values)
    for name, value in spec.env.items():
        if isinstance(value, str) or name in os.environ:
            values[name] = value if isinstance(value, str) else os.environ[name]
    return values


def _files(root: str, exclude: tuple[str, ...]) -> set[str]:
    found = set[str]()
    with suppress(OSError):  # the upload reports it
        found.update(path for path, _ in islice(file_statuses(root, exclude), MAX_FILES + 1))
    return found


def _inside(root: Path, files: Iterable[str]) -> list[str]:
    """Return the relative paths of the files in a project, without installed packages and bytecode."""
    inner = (Path(file).relative_to(root) for file in files if file.startswith(f"{root}/"))
    return sorted(
        printable(str(path))
        for path in inner
        if not {"site-packages", "__pycache__", ".git"} & {*path.parts}
        and not any((root / folder / "conda-meta").exists() for folder in path.parents)
    )


def _local_reason(root: Path, report: Report, uploaded: Collection[str]) -> str:
    """Return why a copy of the project would behave differently; empty if it would not."""
    if databases := _inside(root, report.databases):
        return f"the database {databases[0]} is a file of the project"
    if modules := _inside(root, {*report.modules} - {*uploaded}):
        return f"the module {modules[0]} is imported, but left out of uploads"
    return ""


def _processors(found: Description, by_cores: int) -> dict[str, dict[str, Any]]:
    """Return the processors with their concurrency; only the default queue has processes while it is idle."""
    most = found.concurrency or by_cores
    on_demand = {"concurrency": 0, "scale": {"min": 0, "max": most, "queue": 1, "cooldown": "5m"}}
    sizes = {found.default: {"concurrency": most}}
    return {
        name: keys if "concurrency" in keys else sizes.get(name, on_demand) | keys
        for name, keys in found.processors.items()
    }
