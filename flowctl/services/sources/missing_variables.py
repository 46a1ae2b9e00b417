"""Finds the variables that a project reads at import and has here, but that its tasks would lack.

The tasks would fall back to a default, such as another database, and succeed. The values are not
uploaded unasked, because they may be secrets.
"""

import json
import os
import re
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, printable
from flowctl.errors import FlowError, Refused
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.secret import EnvFile
lazy from flowctl.base.text.dotenv_files import is_dotenv
lazy from flowctl.portable.applications.variables import SETTINGS_LIBRARIES
lazy from flowctl.services.sources import env_files, probes, shell_variables
lazy from flowctl.services.sources.probes import VariableRead
lazy from flowctl.services.sources.project_files import file_statuses

_COMPUTED_NAME = rb"""(?:environ\[|environ\.get\(|getenv\()\s*[^\s"']"""
_DJANGO_SETTINGS = "django.conf"
"""The module that imports the settings of Django, which all tasks have."""


class MissingVariable(Struct, frozen=True):
    """A variable that tasks would lack."""

    name: str
    place: str
    """The `FILE:LINE` that reads it."""
    file: str = ""
    """The dotenv file that has it, and that is not uploaded; empty for the shell."""


class Modules(NamedTuple):
    """The modules of an `App` or a class, which this process has imported."""

    names: Sequence[str]
    """The first one has the app."""
    folder: Path
    project: Path
    environ: Mapping[str, str]
    """The variables before that import, as far as they are known."""


def among(reads: Iterable[VariableRead], values: Mapping[str, str]) -> dict[str, MissingVariable]:
    """Return the variables without whose values one of these lookups has another result."""
    missing: dict[str, MissingVariable] = {}
    for read in reads:
        if values.get(read.name, read.default) != read.default:
            missing.setdefault(read.name, MissingVariable(read.name, read.place))
    return missing


def of_modules(spec: NetworkSpec, modules: Modules) -> list[MissingVariable]:
    """Return what the tasks of an `App` or a class would lack.

    The modules are imported again in another process, unless their text shows that nothing can be
    missing.
    """
    first = modules.names[0]
    processors = [one for one in spec.processors if one.source.module.partition(":")[0] == first]
    try:
        given = {processor.name: _given(processor) for processor in processors}
    except FlowError:  # the plan reports an invalid `env_file`, and keeps the values of a lost one
        return []

    if given and _may_read(modules, set.intersection(*given.values())):
        return _by_import(processors, given, modules)
    return []


def refusal(missing: Sequence[MissingVariable], *, is_app: bool) -> Refused:
    """Return the error for these variables, in the syntax of an `App` or of a recipe."""
    by_name = {variable.name: variable for variable in reversed(missing)}
    places = [printable(f"{name} ({by_name[name].place})") for name in sorted(by_name)]
    files = sorted({variable.file for variable in by_name.values()} - {""})
    names = sorted(name for name, variable in by_name.items() if not variable.file)

    entries = [*files, *([{"shell": names}] if names else [])]
    listed = json.dumps(entries) if is_app else json.dumps(entries).replace('"', "")
    setting = f"env_file={listed} to App(...)" if is_app else f"`env_file: {listed}` to the recipe"
    remedy = f"to pass what is set here, add {setting}; or give the tasks other values with `env`"
    if names:
        remedy += f"; to let the tasks use their defaults, unset {' '.join(names)} for this command"

    sources = " and ".join([*files, *(["this shell"] if names else [])])
    return Refused(
        f"the code reads {first_of(places, 20)} from {sources} when it is imported, "
        "but the tasks would not get that",
        remedy=remedy,
    )


def _given(processor: ProcessorSpec) -> set[str]:
    """Return the variables that the recipe gives to the tasks of a processor."""
    names = set(processor.env)
    for file in processor.env_file:
        names.update(file.shell or env_files.values_of(file, {}))
    return names


def _may_read(modules: Modules, given: Collection[str]) -> bool:
    """Return whether the loaded modules of a project may read a variable that tasks lack."""
    names = [name for name in shell_variables.own(modules.environ) if name not in given]
    libraries = "|".join(sorted({*SETTINGS_LIBRARIES, "dotenv"} - {"pydantic"}))
    parts = [rf"(?:from|import) (?:{libraries})\b", *(rf"""["'${{]{name}\b""" for name in names)]
    pattern = re.compile(b"|".join([_COMPUTED_NAME, *(part.encode() for part in parts)]))

    root = modules.project.resolve()
    for module in list(sys.modules.values()):
        file = str(getattr(module, "__dict__", {}).get("__file__"))
        if file.endswith(".py") and f"-packages{os.sep}" not in file and not _is_of_flowctl(module):
            with suppress(OSError):
                path = Path(file)
                if path.resolve().is_relative_to(root) and pattern.search(path.read_bytes()):
                    return True
    return False


def _is_of_flowctl(module: object) -> bool:
    package = getattr(module, "__name__", "").partition(".")[0]
    return package == "flowctl" or package in sys.stdlib_module_names


def _by_import(
    processors: Sequence[ProcessorSpec], given: Mapping[str, set[str]], modules: Modules
) -> list[MissingVariable]:
    environ = modules.environ
    report = probes.report_of_modules(modules.names, modules.folder, modules.project, environ)
    anywhere = set[str]().union(*given.values())

    # A processor may have a variable of its own, which only the modules of its tasks read.
    reads = [
        read
        for read in report.reads
        if read.name not in anywhere
        or any(read.name not in given[one.name] and _makes(one, read) for one in processors)
    ]
    missing = among(reads, {name: environ[name] for name in shell_variables.own(environ)})

    for file in sorted({file for file in report.opened if is_dotenv(Path(file).name)}):
        values = _values_of(file)
        # The shell overrides a file. An equal value may come from an earlier import of that file.
        in_effect = {name: text for name, text in values.items() if environ.get(name, text) == text}
        missing = {name: variable for name, variable in missing.items() if name not in in_effect}

        if (lacking := among(reads, in_effect)) and not _is_with_tasks(file, processors[0]):
            path = os.path.relpath(file, modules.project.resolve())
            missing |= {name: replace(variable, file=path) for name, variable in lacking.items()}

    return list(missing.values())


def _makes(processor: ProcessorSpec, read: VariableRead) -> bool:
    """Return whether the executors of a processor are sure to make a lookup."""
    loaded = {socket.task.partition(":")[0] for socket in processor.sockets if ":" in socket.task}
    loaded |= {processor.source.module.partition(":")[0], _DJANGO_SETTINGS}
    return not loaded.isdisjoint(read.modules)


def _values_of(file: str) -> dict[str, str]:
    with suppress(FlowError):
        return env_files.values_of(EnvFile(path=file, secret=""), {})
    return {}


def _is_with_tasks(file: str, processor: ProcessorSpec) -> bool:
    """Return whether the tasks of a processor can read a file of this machine."""
    source = processor.source
    if not source.project:
        return source.is_in_place

    with suppress(OSError):  # the upload reports it
        return any(path == file for path, _ in file_statuses(source.project, source.exclude))
    return False
