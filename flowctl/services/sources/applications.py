"""Finds the tasks of a Celery or Django application, where they run, and what executors need.

`probes.py` imports the application in a separate process, and returns a `Report`. With the source
`path`, the tasks run in the project's directory and with its interpreter. With `project`, they run
in files that are uploaded to the hosts. Without a source, `_choose` decides. Before an upload, the
import in the project's directory (`HomeImport`) is compared with an import in a temporary copy.

`keys` are recipe keys that the application's processors get.
"""

import os
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from flowctl.base.system.file_names import slashed
from flowctl.base.text.formatting import first_of, printable
from flowctl.errors import FlowError, InvalidInput, Refused
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source
from flowctl.model.networks.secret import SHELL_SECRET
from flowctl.model.networks.snapshots import MAX_FILES
from flowctl.portable.applications.discovery import NETWORK_VARIABLE
from flowctl.recipe.dependencies.detect import optional_parts, read_dependencies
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.load.validate import from_values
from flowctl.services.sources.application_hosts import Hosts
from flowctl.services.sources.application_networks import NetworkChoice
from flowctl.services.sources.copy_differences import CopyDifferences, source_line
from flowctl.services.sources.loaded_dotenv import read_dotenv
from flowctl.services.sources.missing_variables import MissingVariable
from flowctl.services.sources.probes import Description, HomeImport, Report, probe, report_of
from flowctl.services.sources.project_files import file_statuses
from flowctl.services.sources.trial_imports import Trial, try_upload
from flowctl.services.sources.upload_warnings import upload_warnings
lazy from flowctl.base.text import texts
lazy from flowctl.services.sources import (
    celery_plans,
    env_files,
    installed_versions,
    library_variables,
    missing_variables,
    shell_variables,
    variable_scan,
)

MOST_BY_CORES = 8
"""The default concurrency on large machines, where one per core would take all of the slots."""
_MOST_HOME_IMPORTS = 5
_MOST_IMPORT_WARNINGS = 10


class Discovery:
    """Imports the applications of one recipe, and collects what its plan needs to know."""

    def __init__(
        self,
        cores: int,
        *,
        hosts_of: Callable[[str], Hosts] | None = None,
        network_of: Callable[[Source, Description], NetworkChoice] | None = None,
        is_private: bool = False,
        applied: Callable[[str], NetworkSpec | None] | None = None,
        warns: bool = True,
    ) -> None:
        self.warns = warns
        """Whether it runs the checks that can only warn, such as the trial import in a copy."""
        self._cores = cores
        self._applied = applied
        """Returns the network of a name; None if there is no cluster."""
        self._hosts_of = hosts_of
        """Returns the hosts for a network; None if a recipe names the kind of source."""
        self._network_of = network_of
        """Chooses the network; None if the application alone names it."""
        self._is_private = is_private
        """Whether it runs in a private instance."""

        self._named_network = ""
        """The network that the settings of an earlier application of this command name."""
        self._celery: list[Description] = []
        self.network = NetworkChoice("")
        self.warnings: list[str] = []
        self.notes: list[str] = []
        self.unset: set[str] = set()
        """The variables that the applications look up, and that have no value."""
        self.missing: list[MissingVariable] = []
        self.result_seconds = 0.0
        """How long the applications expect flowctl to keep the results of their tasks."""

    def find(self, spec: ProcessorSpec) -> Application:
        """Return the application in the source of a processor.

        Raises:
            InvalidInput: it cannot be imported, or has no tasks.
            Refused: it has to run in its directory, which the hosts of the cluster lack.
        """
        source = spec.source
        recipe_values = _recipe_variables(spec)
        shell_names = [
            name for name in shell_variables.own(os.environ) if name not in recipe_values
        ]
        import_environ = _environ_for_import(shell_names if spec.env_file else ()) | recipe_values

        report = probe(source, import_environ, spec.interpreter)
        root = Path(source.project or source.path).resolve()
        uploaded = _files(str(root), source.exclude)

        self.network = self._network(source, report.description)
        hosts = self._hosts_of(self.network.name) if self._hosts_of else None

        copy = CopyDifferences(root, report, uploaded)
        is_in_place = (
            self._runs_in_place(spec, report, copy, hosts) if hosts else not source.project
        )
        keys = _in_place(spec, report, hosts) if is_in_place else self._for_copy(spec, report, copy)

        looked_up = {*report.variables, *variable_scan.mentioned_variables(str(root), uploaded)}
        looked_up |= set() if spec.env_file else library_variables.read_by(uploaded, os.environ)
        shell_names += shell_variables.other_spellings(looked_up, shell_names)

        if not (spec.env_file or self._is_private):
            self.unset |= looked_up - {*import_environ, *shell_names}

        if is_in_place and hosts and hosts.is_like_shell:
            keys["env"] = shell_variables.of_session(os.environ, report.interpreter) | keys["env"]
            names_for_tasks = self._variables_in_place(spec, shell_names, looked_up, hosts)
        else:
            names_for_tasks = self._used_shell_variables(
                spec, self._without_missing(spec, report, shell_names), looked_up
            )

        local_reason = ""
        if not is_in_place:
            task_environ = {name: os.environ[name] for name in names_for_tasks} | recipe_values
            local_reason = self._try_copy(
                spec, HomeImport(report, import_environ), copy, shell_names, task_environ
            )

        if names_for_tasks:
            keys.setdefault("env_file", []).append(
                {"shell": names_for_tasks, "secret": SHELL_SECRET}
            )

        self.warnings[:0] = map(
            printable, [*_import_warnings(report), *report.description.warnings]
        )
        return self._application(source, report, keys, local_reason)

    def _try_copy(
        self,
        spec: ProcessorSpec,
        first: HomeImport,
        copy: CopyDifferences,
        shell: list[str],
        of_tasks: dict[str, str],
    ) -> str:
        """Import an application again in a copy; add warnings, and return why no copy can work."""
        if not (self.warns or copy.configuration()):
            return copy.fatal()

        home = _as_at_home(spec, first, shell)
        dotenv = read_dotenv(spec, copy)
        trial = Trial() if copy.fatal() else try_upload(spec, home, dotenv, of_tasks)
        self.warnings += upload_warnings(spec.source, home, copy, dotenv, trial)
        return copy.fatal() or copy.lost_settings(trial.changed)

    def task_warnings(self, spec: NetworkSpec) -> list[str]:
        """Return what changes for the Celery tasks of a network, given the keys of its sockets."""
        return [
            printable(warning)
            for description in self._celery
            for warning in celery_plans.task_warnings(description, spec)
        ]

    def _application(
        self, source: Source, report: Report, keys: dict[str, Any], local_reason: str
    ) -> Application:
        description = report.description
        self.notes += map(printable, description.notes)
        applied = partial(self._applied_processors, source, description)
        if source.celery:
            self._celery.append(description)
            if not self._is_private:
                self.result_seconds = max(self.result_seconds, description.result_seconds)
            self.notes += celery_plans.cost_of_processors(description, report.memory)
        if self._hosts_of:
            added = celery_plans.added_queues(description, applied(""))
            description = replace(description, processors=description.processors | added)
            self.notes += celery_plans.kept_queues(added)
        processors = _processors(description, min(self._cores, MOST_BY_CORES))
        warn = self.warnings.append
        return Application(
            processors,
            keys,
            warn,
            local_reason,
            description.entries,
            applied,
            description.chooses_queues,
        )

    def _network(self, source: Source, description: Description) -> NetworkChoice:
        """Return the network for this and the earlier applications.

        Raises `Refused` if they name different ones.
        """
        if self._hosts_of is None:
            return NetworkChoice(description.network)

        if description.is_chosen and self._named_network not in ("", description.network):
            raise Refused(
                "the applications send to different networks: "
                f"{self._named_network} and {description.network}",
                remedy="name the same network in both, or apply each one alone",
            )

        if description.is_chosen:
            self._named_network = description.network
        if self._named_network:
            description = replace(description, network=self._named_network, is_chosen=True)

        return (
            self._network_of(source, description)
            if self._network_of
            else NetworkChoice(description.network)
        )

    def _applied_processors(
        self, source: Source, description: Description, network: str
    ) -> list[ProcessorSpec]:
        """Return those of a Celery application; without a recipe, it names the network itself."""
        name = self.network.name if self._hosts_of else network
        spec = self._applied(name) if self._applied and source.celery else None
        if not spec:
            return []
        return [
            processor
            for processor in spec.processors
            if processor.source.application == source.application
            or processor.name in description.processors
        ]

    def complete(self, spec: NetworkSpec, names: Collection[str]) -> NetworkSpec:
        """Return a network in which these processors are replaced with those of their applications.

        Raises:
            RecipeError: the result is invalid.
        """
        values = recipe_values(spec)
        for name in names:
            values["processors"][name].pop("sockets", None)
            values["processors"][name]["source"].pop("snapshot", None)
        sources = {named.source.application for named in spec.processors if named.name in names}

        def find(processor: ProcessorSpec) -> Application | None:
            return self.find(processor) if processor.source.application in sources else None

        completed = from_values(values, source=f"network {spec.name}", discover=find)
        return replace(completed, comments=spec.comments)

    def _runs_in_place(
        self, spec: ProcessorSpec, report: Report, copy: CopyDifferences, hosts: Hosts
    ) -> bool:
        """Return whether an application without a recipe runs in its directory, and report it."""
        source = spec.source
        reason = ""
        if self._is_private:
            return True
        if hosts.applied and hosts.applied.source.project:
            return False

        if not (hosts.applied or hosts.is_single):
            reason = copy.fatal() or copy.configuration() or _unlisted(source, report.python)
            if not reason:
                return False

        _check_host(source, hosts, reason)
        if not self.warns:
            return True

        with suppress(FlowError, OSError):  # in place, the tasks do not need that file
            listed = read_dependencies(source, partial(_read, source), report.python)
            self.warnings += installed_versions.differences_in_place(listed, report.versions)
        if not hosts.applied or (hosts.others and hosts.pin):
            self.warnings.append(_in_place_sentence(source, report, hosts, reason))
        return True

    def _without_missing(self, spec: ProcessorSpec, report: Report, shell: list[str]) -> list[str]:
        """Record those of these variables that the import reads and an `env_file` omits."""
        # The stored values of a file that this machine lacks may have any variable.
        are_known = all(file.shell or os.path.lexists(file.path) for file in spec.env_file)
        if self._is_private or not (spec.env_file and are_known):
            return shell

        missing = missing_variables.among(report.reads, {name: os.environ[name] for name in shell})
        self.missing += missing.values()
        return [name for name in shell if name not in missing]

    def _variables_in_place(
        self, spec: ProcessorSpec, shell: list[str], looked_up: set[str], hosts: Hosts
    ) -> list[str]:
        """Return the shell's variables that an application uses; report them if they change."""
        used = shell_variables.used(shell, looked_up)
        files = hosts.applied.env_file if hosts.applied else ()
        stored = [name for file in files for name in file.shell]

        if lost := [name for name in stored if name not in used]:
            self.warnings.append(
                f"the tasks lose {first_of(lost, 20)}, which the application does not look up; "
                "a recipe with `env_file` chooses the variables"
            )
        if self._is_private or (hosts.applied and {*used} <= {*stored}):
            return used
        return self._used_shell_variables(spec, shell, looked_up)

    def _used_shell_variables(
        self, spec: ProcessorSpec, shell: list[str], looked_up: set[str]
    ) -> list[str]:
        """Return and report the shell's variables that an application uses and its tasks get."""
        used = shell_variables.used(shell, looked_up)
        if not spec.env_file:
            self.warnings += filter(None, [shell_variables.sentence(used, shell)])
            return used
        if used:
            self.warnings.append(
                f"{spec.source.application} uses variables that this shell has, but its tasks do "
                f"not get: {first_of(used, 20)}; add them to `env` or `env_file`"
            )
        return []

    def _for_copy(
        self, spec: ProcessorSpec, report: Report, copy: CopyDifferences
    ) -> dict[str, Any]:
        """Return the keys with which tasks run in an uploaded copy."""
        dotenv = copy.new_env_files(spec)
        files = [
            {"path": file, "secret": f"env-file-{number}".removesuffix("-1")}
            for number, file in enumerate(dotenv, 1)
        ]
        keys = {"env_file": files, "env": _import_path(_inner_folders(spec.source))}
        parts = {} if spec.container.image else self._with_parts(spec, report)
        return keys | parts | {"python": report.python}  # agents may run on another version

    def _with_parts(self, spec: ProcessorSpec, report: Report) -> dict[str, Any]:
        """Return the source with the extras and groups that the import needs.

        A recipe only gets warnings.
        """
        source = spec.source
        parts = dict[str, list[str]]()

        with suppress(FlowError, OSError):  # the plan reports it
            imported = optional_parts(
                source, partial(_read, source), report.python, report.distributions
            )
            needed = imported if source.dependencies else ()
            for key, name, packages in needed:
                parts.setdefault(key, []).append(name)
                action = (
                    "hosts install that too"
                    if self._hosts_of
                    else f"add `{key}: [{name}]` to the source"
                )
                self.warnings.append(
                    printable(
                        f"{source.application} imports {first_of(packages)} "
                        f"of the {key[:-1]} {name}: {action}"
                    )
                )

        if not (parts and self._hosts_of):
            return {}
        inner = {"path": source.path} if source.path else {}
        return {
            "source": {
                "project": source.project,
                **inner,
                source.framework: source.target,
                **parts,
            }
        }


def _in_place(spec: ProcessorSpec, report: Report, hosts: Hosts | None) -> dict[str, Any]:
    """Return the keys with which executors use the directory and interpreter of the import."""
    source = spec.source
    folder = Path(spec.source.project, spec.source.path)
    paths = [*map(str, filter(Path.is_dir, [folder / "src"]))]
    watched = {*source.watch, *report.configuration, *_own_packages(folder, report)}
    keys: dict[str, Any] = {"python": report.python}

    if not (spec.requirements or spec.container.image):
        if spec.python and not spec.interpreter:
            raise InvalidInput(
                f"python is {spec.python}, but the tasks in {folder} need the packages of "
                f"{report.interpreter}",
                remedy="remove `python`, or write the path of an interpreter there",
            )
        keys["python"] = report.interpreter
        paths += report.packages
        watched.update(report.outer_code)

    if hosts and hosts.pin:
        keys["host"] = hosts.pin

    named = {"path": str(folder), source.framework: source.target, "watch": sorted(watched)}
    return keys | {"source": named, "env": _import_path(paths)}


def _own_packages(folder: Path, report: Report) -> set[str]:
    """Return the subfolders with imported modules.

    They are watched by name, because the search for files can reach its limit in folders of data.
    """
    top = os.path.join(folder.resolve(), "")  # noqa: PTH118
    inner = (slashed(file.removeprefix(top)) for file in report.modules if file.startswith(top))
    return {path.partition("/")[0] for path in inner if "/" in path and "-packages/" not in path}


def _in_place_sentence(source: Source, report: Report, hosts: Hosts, reason: str) -> str:
    folder = Path(source.project, source.path)
    text = f"the tasks run in {folder} with the packages of {report.interpreter}"
    if reason:
        return f"{reason}, so {text}, and only on this host"
    others = f"not on {first_of(hosts.others)}" if hosts.others else "only on this host"
    return (
        f"{text}, {others}; for all hosts, apply a recipe with `{source_line(source, 'project')}`"
    )


def _check_host(source: Source, hosts: Hosts, reason: str) -> None:
    """Refuse to run tasks in a directory of this machine, if they belong on other hosts."""
    applied = hosts.applied
    upload = source_line(source, "project")
    if applied is None:
        if hosts.is_remote:
            raise Refused(
                f"this machine runs no agent, and a copy of the project would differ: {reason}",
                remedy=f"correct that, apply on a host, or write a recipe with `{upload}`",
            )
        return

    is_moved = Path(applied.source.path) != Path(source.project, source.path)
    if applied.host in hosts.others or (hosts.is_remote and is_moved):
        raise Refused(
            f"the tasks run in {applied.source.path} on {applied.host or 'other hosts'}, "
            "not on this machine",
            remedy=f"apply there, or write a recipe with `{upload}`; "
            "if that host is gone: flowctl agent rm NAME",
        )


def _inner_folders(source: Source) -> list[str]:
    """Return the folders of PYTHONPATH that are in the project, relative to the code."""
    root = Path(source.project).resolve()
    start = root / source.path
    named = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    inner = (start / path for path in named if (start / path).resolve().is_relative_to(root))
    return [slashed(os.path.relpath(path, start)) for path in inner]


def _read(source: Source, path: str) -> str | None:
    file = Path(source.project, path)
    return texts.read(file) if file.is_file() else None


def _unlisted(source: Source, python: str) -> str:
    """Return a phrase if hosts would not know which packages to install."""
    with suppress(FlowError, OSError):  # the plan reports it
        if not read_dependencies(source, partial(_read, source), python).file:
            return "the project has no file that lists its dependencies"
    return ""


def _import_path(folders: Iterable[str]) -> dict[str, str]:
    path = os.pathsep.join(folders)
    return {"PYTHONPATH": path} if path else {}


def _as_at_home(spec: ProcessorSpec, first: HomeImport, shell: list[str]) -> HomeImport:
    """Return an import without the variables of the files that the application loads itself.

    The application loads these files by its own rules, and variables that are already set would
    hide their effect.

    The import gets only those without which it fails: the application needs them before it
    loads a file.
    """
    opened = first.report.opened
    others = tuple(file for file in spec.env_file if os.path.realpath(file.path) not in opened)
    if others == spec.env_file:
        return first
    environ = _environ_for_import(shell) | _recipe_variables(replace(spec, env_file=others))
    for _ in range(_MOST_HOME_IMPORTS):
        report = report_of(spec.source, environ, first.report.interpreter)
        if not report.failure:
            return HomeImport(report, environ)
        lacking = ({*report.variables} & first.environ.keys()) - report.environ.keys()
        if not lacking:
            break
        environ |= {name: first.environ[name] for name in lacking}
    return first  # it runs only with the variables of the recipe, as its tasks will


def _environ_for_import(hidden: Collection[str]) -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if name not in hidden and not _is_of_flowctl(name)
    }


def _is_of_flowctl(name: str) -> bool:
    return name.startswith("FLOWCTL_") and name != NETWORK_VARIABLE


def _import_warnings(report: Report) -> list[str]:
    """Return the application's own warnings, by which it may reject flowctl as its broker."""
    shown = report.import_warnings[:_MOST_IMPORT_WARNINGS]
    texts = [f"the import warns at {text}" for text in shown]
    if omitted := len(report.import_warnings) - len(shown):
        texts.append(f"the import has further warnings: {omitted}")
    return texts


def _recipe_variables(spec: ProcessorSpec) -> dict[str, str]:
    """Return the variables of a recipe that are known here; secrets come from the shell."""
    values: dict[str, str] = {}
    for file in spec.env_file:
        if file.shell or os.path.lexists(file.path):
            values |= env_files.values_of(file, values)
    for name, value in spec.env.items():
        if isinstance(value, str) or name in os.environ:
            values[name] = value if isinstance(value, str) else os.environ[name]
    return values


def _files(root: str, exclude: tuple[str, ...]) -> set[str]:
    paths = set[str]()
    with suppress(OSError):  # the upload reports it
        paths.update(path for path, _ in islice(file_statuses(root, exclude), MAX_FILES + 1))
    return paths


def _processors(description: Description, by_cores: int) -> dict[str, dict[str, Any]]:
    """Return the processors with their concurrency.

    Only those of workers, or else that of the default queue, have processes while they are idle.
    """
    most = description.concurrency or by_cores
    on_demand = {"concurrency": 0, "scale": {"min": 0, "max": most, "queue": 1, "cooldown": "5m"}}
    sizes = {name: {"concurrency": most} for name in description.workers or [description.default]}
    return {
        name: keys if "concurrency" in keys else sizes.get(name, on_demand) | keys
        for name, keys in description.processors.items()
    }
