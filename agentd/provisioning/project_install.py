"""Let the tool of a project install its dependencies, in a temporary copy of the checkout.

The tool is uv, Poetry or pip, as the files of the project imply. It works in a copy because its
files are edited first. `Dependencies` describes the fields that decide this. Three kinds of
packages are left out of the tool's installation:

- `skipped` ones, such as flowctl itself, are not installed at all;
- `imported` ones belong to the project, and are imported from the checkout;
- `mirrored` ones are locked to PyPI, which this host replaces. They are installed beforehand from
  the host's index, with the locked versions and hashes, and the project's `build_settings`. Those
  that are built without isolation follow afterwards.
"""

import json
import posixpath
import re
import shutil
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from packaging.utils import canonicalize_name
lazy import tomlkit

from agentd.provisioning import build_settings, local_packages
from agentd.provisioning.allowed_sources import check_locked
from agentd.provisioning.build_variables import BuildVariables
from agentd.provisioning.index_settings import default_index, is_pypi
from agentd.provisioning.installers import INSTALLING, Installers
from agentd.provisioning.sources import inside
from flowctl.base.distributions import CLIENT
from flowctl.base.text import texts
from flowctl.errors import BuildFailed
from flowctl.recipe.dependencies import project_indexes, pyproject
from flowctl.recipe.dependencies.collected import (
    OWN_NAMES,
    Dependencies,
    Line,
    LocalProject,
    Table,
    Tool,
    dig,
    name_in,
)
from flowctl.recipe.dependencies.requirement_files import GENERATED, PROJECT_URL
from flowctl.services.daemons.distribution import find_installed

POETRY_RUNNER = Path(__file__).with_name("poetry_runner.py")
_RESOLVING = "resolving the dependencies"
_READING = "reading the lock file"
_ONLY_IN_PYPROJECT = {"build-constraint-dependencies"}
_STRONG_HASHES = ("sha256", "sha384", "sha512")


@dataclass(frozen=True)
class Project:
    """The dependencies of a checkout."""

    checkout: Path
    dependencies: Dependencies
    extras: tuple[str, ...]
    groups: tuple[str, ...]
    allowed: Sequence[str]
    """The sources that this host allows."""

    @property
    def needs_tool(self) -> bool:
        """Whether there may be anything to install."""
        dependencies = self.dependencies
        has_lines = any(
            line.is_requirement for lines in dependencies.lines.values() for line in lines
        )
        return (
            has_lines
            or bool(dependencies.compiled)
            or dependencies.tool in (Tool.UV, Tool.POETRY, Tool.PYLOCK)
        )


class ProjectInstallation:
    """One installation; its files are in the folder `work`."""

    def __init__(
        self, project: Project, tools: Installers, variables: BuildVariables, work: Path
    ) -> None:
        self._project = project
        self._dependencies = project.dependencies
        self._tools = tools
        self._variables = variables
        self._work = work
        self._copy = work / "project"
        self.origins: dict[str, str] = {}
        """The index of each locked package, for messages."""
        self._build_settings: dict[str, Any] = {}
        self._late_pins: list[str] = []
        """The mirrored packages whose builds need the others."""

    def run(self) -> None:
        """Install the packages, except those that are imported from the checkout."""
        self._make_copy()
        if self._dependencies.tool is Tool.UV:
            self._with_uv()
        elif self._dependencies.tool is Tool.POETRY:
            self._with_poetry()
        elif self._dependencies.tool is Tool.PYLOCK:
            self._with_pylock()
        else:
            self._with_requirements()
        self._install_mirrored(self._late_pins)
        self._build_own_extensions()

    def add(self, requirements: Sequence[str], arguments: Sequence[str]) -> None:
        """Install further requirements, which `arguments` name, like the project's own packages."""
        dependencies = self._dependencies
        arguments = [*self._constraints(requirements), *arguments]

        has_indexes = bool(dependencies.index or dependencies.extra_indexes)
        if dependencies.uv_folder or (has_indexes and self._uses_uv()):
            self._make_copy()
            self._uv_install(arguments, self._copy)
        elif has_indexes:
            indexes = [f"--index-url={dependencies.index}"] if dependencies.index else []
            indexes += [f"--extra-index-url={url}" for url in dependencies.extra_indexes]
            # In a file, so that no login appears among the arguments of a process.
            file = self._write("indexes.txt", list(map(self._variables.renamed, indexes)))
            self._tools.pip_install(["-r", file, *_without_refresh(arguments)])
        elif self._tools.prefers_uv:
            self._tools.uv_install(arguments)
        else:
            self._tools.pip_install(_without_refresh(arguments))

    def _constraints(self, requirements: Sequence[str]) -> list[str]:
        """Return the options that apply the project's constraints to what `requirements` need."""
        if any("--hash=" in line for line in requirements):
            return []  # they pin every package
        named = set(map(name_in, requirements))
        lines = [
            self._variables.renamed(line)
            for line in self._dependencies.constraints
            if name_in(line) not in named
        ]
        return ["-c", self._write("constraints.txt", lines)] if lines else []

    def _make_copy(self) -> None:
        if self._copy.exists():
            return
        shutil.copytree(self._project.checkout, self._copy, symlinks=True)
        if not (self._dependencies.file or self._dependencies.uv_folder):
            return
        for folder in {".", self._dependencies.top}:
            self._edit(pyproject.file_in(folder), lambda table: _allow(dig(table, "tool", "uv")))
            self._edit(posixpath.normpath(f"{folder}/uv.toml"), _allow)

    def _uses_uv(self) -> bool:
        """Return whether uv, and not pip, installs the lists of packages of this project."""
        dependencies = self._dependencies
        tools = self._tools
        is_faster = dependencies.tool is Tool.ANY and tools.prefers_uv
        is_of_host = tools.requires_uv and not dependencies.index
        return is_faster or is_of_host or dependencies.tool not in (Tool.PIP, Tool.ANY)

    def _with_uv(self) -> None:
        tools = self._tools
        top = self._path(self._dependencies.top)
        variables = self._prepare_uv()
        common = ["--python", tools.python, "--no-python-downloads", "--no-progress"]

        if not self._dependencies.is_locked:
            (top / "uv.lock").unlink(missing_ok=True)
            tools.resolve([tools.uv, "lock", *common], _RESOLVING, variables, top)

        common += ["--frozen", "--no-default-groups", *self._uv_selection()]
        listing = top / "pylock.flowctl.toml"  # its paths start in its folder
        export = [tools.uv, "export", *common, "--quiet", f"--output-file={listing}"]
        tools.run(export, _READING, variables, top)

        selected = self._select(tomllib.loads(listing.read_text("utf-8")).get("packages", ()))
        skipped = [f"--no-install-package={name}" for name in self._begin(selected)]
        sync = [tools.uv, "sync", *common, "--inexact", "--no-editable", "--compile-bytecode"]
        tools.run([*sync, *skipped], INSTALLING, variables, top)

    def _prepare_uv(self) -> dict[str, str]:
        """Change the settings of uv in the copy, and return its variables."""
        dependencies = self._dependencies
        host = self._tools.settings
        file = pyproject.file_in(dependencies.top)
        config = posixpath.normpath(f"{dependencies.top}/uv.toml")

        def exclude_skipped(table: dict[str, Any]) -> None:
            settings = table.setdefault("tool", {}).setdefault("uv", {})
            settings.setdefault("exclude-dependencies", []).extend(sorted(dependencies.skipped))

        if not dependencies.is_locked:
            self._edit(file, exclude_skipped)
        variables = {**host.connection(), "UV_PROJECT_ENVIRONMENT": str(self._tools.folder)}
        uv_settings = dependencies.table(config) or dig(dependencies.table(file), "tool", "uv")
        if host.mirror and not (default_index(uv_settings) or host.has_uv_project_index):
            variables["UV_DEFAULT_INDEX"] = host.mirror
        return variables

    def _uv_selection(self) -> list[str]:
        dependencies = self._dependencies
        options = [f"--extra={extra}" for extra in self._project.extras]
        options += [f"--group={group}" for group in self._project.groups]
        name = pyproject.own_name(dependencies.table(pyproject.file_in(dependencies.project)))
        return (
            [*options, f"--package={name}"] if dependencies.project != dependencies.top else options
        )

    def _with_poetry(self) -> None:
        dependencies = self._dependencies
        if not dependencies.is_locked:
            self._edit(pyproject.file_in(dependencies.top), self._prepare_poetry)
            (self._path(dependencies.top) / "poetry.lock").unlink(missing_ok=True)
        install = ["install", "--no-root", f"--only={','.join(['main', *self._project.groups])}"]
        install += [f"--extras={extra}" for extra in self._project.extras]
        skipped = sorted({*dependencies.skipped, *dependencies.imported})
        if dependencies.is_locked and (self._project.allowed or self._tools.settings.replaces_pypi):
            selected = self._run_poetry([*install, "--dry-run"], _READING, skipped)
            skipped = self._begin(selected)
            if selected.keys() <= {*skipped}:
                return
        self._run_poetry([*install, "--compile"], INSTALLING, skipped)

    def _prepare_poetry(self, table: dict[str, Any]) -> None:
        """Remove skipped packages from a pyproject.toml, and let the host's index replace PyPI."""
        skipped = self._dependencies.skipped
        for requirements in pyproject.standard_lists(table):
            requirements[:] = [
                requirement
                for requirement in requirements
                if name_in(str(requirement)) not in skipped
            ]
        for named in pyproject.poetry_lists(table):
            for name in [name for name in named if canonicalize_name(name) in skipped]:
                del named[name]
        sources = table["tool"]["poetry"].get("source", [])
        has_primary = any(source.get("priority", "primary") == "primary" for source in sources)
        if (mirror := self._tools.settings.mirror).startswith("http") and not has_primary:
            table["tool"]["poetry"]["source"] = [{"name": "host-index", "url": mirror}, *sources]

    def _run_poetry(
        self, arguments: Sequence[str], what: str, skipped: Sequence[str]
    ) -> dict[str, Table]:
        """Run a command of Poetry for the new environment; return the packages that it selects."""
        tools = self._tools
        job = self._work / "poetry.json"
        job.write_text(json.dumps({"skipped": skipped}))
        runner = shutil.copy(POETRY_RUNNER, self._work)

        command = [tools.poetry_python, "-I", str(runner), str(job), *arguments]
        variables = {**tools.settings.connection(), "VIRTUAL_ENV": str(tools.folder)}
        top = self._path(self._dependencies.top)
        listing = Path(f"{job}.out")

        try:
            tools.resolve([*command, "--no-interaction", "--no-ansi"], what, variables, top)
        except BuildFailed:
            if listing.exists():
                self.origins = _indexes(self._select(json.loads(listing.read_bytes())))
            raise
        return self._select(json.loads(listing.read_bytes()))

    def _with_pylock(self) -> None:
        dependencies = self._dependencies
        lock = dependencies.table(dependencies.file)
        groups = (*self._project.groups, *map(canonicalize_name, lock.get("default-groups", ())))
        selected = self._select(lock.get("packages", ()), groups)
        skipped = self._begin(selected)

        # uv does not get the extras and groups, which markers may name.
        rest = [
            {key: value for key, value in package.items() if key not in ("marker", "dependencies")}
            for name, package in selected.items()
            if name not in skipped
        ]
        for package in rest:
            package.get("directory", {}).pop("editable", None)

        if rest:
            self._edit(dependencies.file, lambda table: table.update(packages=rest))
            self._tools.uv_install(
                ["-r", str(self._path(dependencies.file))], self._path(dependencies.top)
            )

    def _select(self, packages: Sequence[Table], groups: Sequence[str] = ()) -> dict[str, Table]:
        """Return the entries of a pylock.toml that apply to the interpreter, by name."""
        return {
            canonicalize_name(package["name"]): package
            for package in packages
            if self._dependencies.applies(package.get("marker", ""), self._project.extras, groups)
            and canonicalize_name(package["name"]) not in self._dependencies.skipped
        }

    def _begin(self, selected: dict[str, Table]) -> list[str]:
        """Check the packages, and install those of PyPI if the host replaces that.

        Return the packages that the tool must skip.
        """
        dependencies = self._dependencies
        if dependencies.is_locked:
            check_locked(
                selected.values(), self._path(dependencies.top), self._copy, self._project.allowed
            )

        self.origins = _indexes(selected)
        public = [name for name, index in self.origins.items() if is_pypi(index)]
        mirrored = public if self._tools.settings.replaces_pypi else []
        self._build_settings = self._read_build_settings(selected) if mirrored else {}

        pins: list[str] = []
        for name in mirrored:
            del self.origins[name]
            is_late = build_settings.needs_environment(self._build_settings, name)
            (self._late_pins if is_late else pins).append(_pin(selected[name]))
        self._install_mirrored(pins)

        imported = [name for name in dependencies.imported if "directory" in selected.get(name, {})]
        return sorted({*dependencies.skipped, *imported, *mirrored})

    def _read_build_settings(self, selected: dict[str, Table]) -> dict[str, Any]:
        top = self._dependencies.top
        if self._dependencies.tool is Tool.POETRY:
            return build_settings.of_poetry(dig(self._read(f"{top}/poetry.toml"), "installer"))
        settings = dig(self._read(pyproject.file_in(top)), "tool", "uv")
        if self._path(f"{top}/uv.toml").is_file():  # it replaces all that it could contain
            kept = {key: settings[key] for key in settings.keys() & _ONLY_IN_PYPROJECT}
            settings = {**kept, **self._read(f"{top}/uv.toml")}
        versions = {name: entry.get("version", "") for name, entry in selected.items()}
        return build_settings.of_uv(settings, versions)

    def _install_mirrored(self, pins: Sequence[str]) -> None:
        for has_hash in (True, False):  # pip refuses lines with and without hashes in one file
            if not (lines := [line for line in pins if ("--hash=" in line) == has_hash]):
                continue
            arguments = ["--no-deps", "-r", self._write("mirrored.txt", lines)]
            if self._build_settings:
                folder = self._work / "mirrored"
                folder.mkdir(exist_ok=True)
                table = tomlkit.dumps({"tool": {"uv": self._build_settings}})
                self._write("mirrored/pyproject.toml", [table])
                self._tools.uv_install(arguments, folder)
            else:
                self._tools.install(arguments)

    def _with_requirements(self) -> None:
        """Install the lines with hashes, and then the others: pip refuses to mix them."""
        dependencies = self._dependencies
        tools = self._tools
        lines = [
            line for lines in dependencies.lines.values() for line in lines if line.is_requirement
        ]

        is_uv = self._uses_uv()
        install = self._uv_install if is_uv else tools.pip_install
        if lines and dependencies.tool in (Tool.PIP, Tool.UV_PIP):
            tools.add_seed_packages()

        main = GENERATED if GENERATED in dependencies.lines else dependencies.file
        for has_hash in sorted({line.has_hash for line in lines}, reverse=True):
            for file in dependencies.lines:
                self._write_requirements(file, has_hash=has_hash)
            options = ["--no-deps"] if has_hash else self._local_options(is_uv=is_uv)
            install([*options, "-r", str(self._path(main))], self._copy)

    def _uv_install(self, arguments: Sequence[str], cwd: Path) -> None:
        folder = self._dependencies.uv_folder
        if folder and project_indexes.uv_index_settings(self._dependencies, folder):
            self._install_by_settings(arguments)
            return
        index = self._variables.expanded(self._dependencies.index)
        extras = [self._variables.expanded(url) for url in self._dependencies.extra_indexes]
        cwd = self._path(folder) if folder else cwd
        self._tools.uv_install(arguments, cwd, index=index, extra_indexes=extras)

    def _install_by_settings(self, arguments: Sequence[str]) -> None:
        """Let `uv pip` read the settings of the project.

        As for its lock files, the host only replaces PyPI.
        """
        dependencies = self._dependencies
        host = self._tools.settings
        folder = dependencies.uv_folder
        variables = host.connection()
        places = project_indexes.uv_index_settings(dependencies, folder)
        if dependencies.index:
            variables["UV_DEFAULT_INDEX"] = self._variables.expanded(dependencies.index)
        elif host.mirror and not (default_index(places) or host.has_uv_project_index):
            variables["UV_DEFAULT_INDEX"] = host.mirror
        self._tools.run_uv_pip(arguments, variables, self._path(folder))

    def _write_requirements(self, file: str, *, has_hash: bool) -> None:
        """Write a requirements file with the requirements of one kind, each at its line number."""

        def is_kept(line: Line) -> bool:
            if line.is_requirement:
                return line.has_hash == has_hash
            return has_hash or line.text != "--require-hashes"

        kept = {line.number: line.text for line in self._dependencies.lines[file] if is_kept(line)}
        numbers = range(1, max(kept, default=0) + 1)
        text = "".join(f"{kept.get(number, '')}\n" for number in numbers)
        # Paths start at the top, but uv runs in its folder.
        if self._dependencies.uv_folder not in ("", "."):
            text = re.sub(r"(?m)(?:^|(?<=\s))\./", lambda _: f"{self._copy}/", text)
        self._path(file).write_text(self._variables.renamed(self._located(text)), "utf-8")

    def _local_options(self, *, is_uv: bool) -> list[str]:
        """Return the options that prevent a search in an index for local packages and flowctl."""
        dependencies = self._dependencies
        packages = {
            name: local for name, local in dependencies.imported.items() if local.is_required
        }

        options = []
        if is_uv:
            options += ["--excludes", self._write("excludes.txt", sorted(dependencies.skipped))]
        else:
            packages |= dict.fromkeys(OWN_NAMES, LocalProject(_own_version(), ""))

        for name, package in packages.items():
            # The version of some local packages is only known after a build, so any will do.
            requires = [
                name_in(line) if name_in(line) in packages else self._located(line)
                for line in package.requires
            ]
            wheel = local_packages.empty_wheel(
                self._work, name, replace(package, requires=requires)
            )
            options.append(str(wheel))
        return options

    def _located(self, text: str) -> str:
        return text.replace(PROJECT_URL, self._copy.as_uri())

    def _build_own_extensions(self) -> None:
        """Build the code's own package if it has extension modules; tools may leave it out."""
        site = self._tools.site_packages
        for folder in self._dependencies.compiled:
            if Path(self._dependencies.home).is_relative_to(folder):
                if not local_packages.is_installed_from(site, self._path(folder)):
                    self._tools.install(["--no-deps", str(self._path(folder))])
                local_packages.add_module_finder(site)

    def _path(self, path: str) -> Path:
        return inside(self._copy, path, self._tools.log)

    def _write(self, name: str, lines: Sequence[str]) -> str:
        (self._work / name).write_text("".join(f"{line}\n" for line in lines), "utf-8")
        return str(self._work / name)

    def _read(self, file: str) -> dict[str, Any]:
        """Return a TOML file of the copy; empty if it is missing."""
        path = self._path(file)
        return tomllib.loads(texts.read(path)) if path.is_file() else {}

    def _edit(self, file: str, change: Callable[[dict[str, Any]], None]) -> None:
        """Change a TOML file of the copy."""
        table = self._read(file)
        change(table)
        if table != self._read(file):
            self._path(file).write_text(tomlkit.dumps(table), "utf-8")


def _allow(settings: dict[str, Any]) -> None:
    """Remove the settings of uv that would keep a host from installing."""
    settings.pop("required-version", None)  # see `tool_versions`
    settings.pop("managed", None)


def _without_refresh(arguments: Sequence[str]) -> list[str]:
    """Return the arguments for pip, which builds local packages again in any case."""
    return [argument for argument in arguments if not argument.startswith("--refresh")]


def _indexes(selected: dict[str, Table]) -> dict[str, str]:
    return {name: package["index"] for name, package in selected.items() if "index" in package}


def _own_version() -> str:
    installed = find_installed() or find_installed(CLIENT)
    return installed.version if installed else "0"


def _pin(package: Table) -> str:
    """Return the requirement for the version and the files of an entry of a pylock.toml."""
    hashes = {
        f"{kind}:{value}"
        for file in (dig(package, "sdist"), *package.get("wheels", ()))
        for kind, value in dig(file, "hashes").items()
        if kind in _STRONG_HASHES
    }
    return " --hash=".join([f"{package['name']}=={package['version']}", *sorted(hashes)])
