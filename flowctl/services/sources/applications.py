"""Finds the tasks of a Celery or Django application, and what its executors need beside the uploaded files."""

from __future__ import annotations

import os
import platform
import re
import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any

from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.secret import SHELL_SECRET
from flowctl.model.networks.snapshots import MAX_FILES
from flowctl.recipe.load.applications import Application
from flowctl.services.hosts.host_limits import usable_cores
from flowctl.services.sources import env_files, shell_variables
from flowctl.services.sources.probes import Description, Report, probe
from flowctl.services.sources.project_files import file_statuses
from flowctl.text.formatting import first_of, printable

MOST_BY_CORES = 8
"""The default concurrency on large machines, where one per core would take all slots of an agent."""
_DOTENV = re.compile(r"\.env(?:[._-].+)?|.+\.env")
_COOLDOWN = "5m"


class Discovery:
    """Imports the applications of one recipe, and collects what its plan needs to know."""

    def __init__(self, *, may_choose: bool = False, is_private: bool = False) -> None:
        self._may_choose = may_choose
        """Whether no recipe names the kind of source, so that the code may run in its directory."""
        self._is_private = is_private
        """Whether it runs in a private instance, which may have the whole shell."""
        self.network = ""
        self.warnings: list[str] = []
        self.unset: set[str] = set()
        """The variables that the applications look up, and that have no value."""

    def find(self, spec: ProcessorSpec) -> Application:
        """Return the application in the source of a processor.

        Raises:
            InvalidInput: it cannot be imported, or has no tasks.
        """
        source, given = spec.source, _given_variables(spec)
        shell = [name for name in shell_variables.own(os.environ) if name not in given]
        inherits = not spec.env_file
        hidden = {*(() if inherits else shell), *filter(_is_of_flowctl, os.environ)}
        environ = {name: value for name, value in os.environ.items() if name not in hidden}
        report, python = probe(source, environ | given)
        root = str(Path(source.project or source.path).resolve())
        uploaded = _files(root, source.exclude)
        self.network = report.description.network
        self.warnings += map(printable, report.description.warnings)
        keys, refusal = self._place(spec, report, python, uploaded) if source.project else ({}, "")
        looked_up = {*report.variables, *shell_variables.mentioned(root, uploaded)}
        used = shell_variables.used(shell, looked_up)
        if inherits:
            self._inherit(keys, shell if self._is_private else used, shell)
            self.unset |= looked_up - environ.keys() - given.keys()
        elif used:
            self.warnings.append(
                f"{source.application} uses variables that this shell has, but its tasks do not "
                f"get: {first_of(used, 20)}; add them to `env` or `env_file`"
            )
        return Application(_processors(report.description), keys, self.warnings.append, refusal)

    def _inherit(self, keys: dict[str, Any], passed: list[str], shell: Iterable[str]) -> None:
        if passed:
            keys.setdefault("env_file", []).append({"shell": passed, "secret": SHELL_SECRET})
        if not self._is_private:
            self.warnings += filter(
                None, [shell_variables.sentence(passed, sorted({*shell} - {*passed}))]
            )

    def _place(
        self, spec: ProcessorSpec, report: Report, python: str, uploaded: Collection[str]
    ) -> tuple[dict[str, Any], str]:
        """Return the keys with which executors find what the import has used, or why they cannot."""
        source, root = spec.source, Path(spec.source.project).resolve()
        is_other = report.python != ".".join(platform.python_version_tuple()[:2])
        keys: dict[str, Any] = (
            {"python": report.python} if is_other and not spec.container.image else {}
        )
        reason = _local_reason(root, report, uploaded)
        if self._may_choose and (reason or self._is_private):
            folder = Path(source.project, source.path)
            framework = "celery" if source.celery else "django"
            keys["source"] = {"path": str(folder), framework: source.application}
            paths = [
                *filter(Path.is_dir, [folder / "src"]),
                *report.packages * (python != sys.executable),
            ]
            keys["env"] = {"PYTHONPATH": os.pathsep.join(map(str, paths))} if paths else {}
            if not self._is_private:
                self.warnings.append(
                    f"{reason}, so the tasks run in {folder} with the packages installed there, "
                    "and only on this host"
                )
            return keys, ""
        known = {os.path.realpath(file.path) for file in spec.env_file}
        opened = sorted({*report.opened} - {*uploaded} - known)
        dotenv = [
            file for file in opened if _DOTENV.fullmatch(Path(file).name) and not spec.env_file
        ]
        if lacking := _inside(root, {*opened} - {*dotenv}):
            self.warnings.append(
                f"{source.application} reads files that are not uploaded: {first_of(lacking)}"
            )
        names = [f"env-file{f'-{number}' * (number > 1)}" for number in range(1, len(dotenv) + 1)]
        files = [{"path": file, "secret": name} for file, name in zip(dotenv, names, strict=True)]
        return keys | {"env_file": files}, reason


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


def _processors(found: Description) -> dict[str, dict[str, Any]]:
    """Return the processors with their concurrency; only the default queue has processes while it is idle."""
    most = found.concurrency or min(usable_cores(), MOST_BY_CORES)
    on_demand = {"scale": {"min": 0, "max": most, "queue": 1, "cooldown": _COOLDOWN}}
    return {
        name: ({"concurrency": most} if name == found.default else on_demand) | keys
        for name, keys in found.processors.items()
    }
