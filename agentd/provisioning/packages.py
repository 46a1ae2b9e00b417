"""What an environment contains: a processor's `requirements` and its code's dependencies.

`Packages.inputs` go into the name of the environment in the cache (`environments.py`). They must
change with everything that affects the installed packages, or an outdated environment is reused;
and with nothing else, or each edit of the code installs them again.
"""

import hashlib
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from agentd.provisioning.allowed_sources import check_packages
from agentd.provisioning.build_output import BUILD_FOLDERS
from agentd.provisioning.build_variables import BuildVariables, ReadVariables, no_variables
from agentd.provisioning.builds import BuildLog, tool_environment
from agentd.provisioning.codefiles import package_digest
from agentd.provisioning.git_urls import passwords
from agentd.provisioning.interpreters import Interpreter, find_interpreter
from agentd.provisioning.project_install import Project
from agentd.provisioning.sources import Code, inside, locate_packages
from flowctl.base.text import texts
from flowctl.errors import BuildFailed, Misconfigured, Refused
from flowctl.model.networks.flow import Source
from flowctl.recipe.dependencies import detect
from flowctl.recipe.dependencies.collected import Dependencies, normal

_DECLARATIONS = ("pyproject.toml", "setup.py", "setup.cfg")
"""The files of a folder whose change requires that its package is installed again."""
_LISTS = (".txt", ".in", ".pip", ".lock")
"""Endings of the files from which these may read dependencies."""
_DISTRIBUTIONS = (".whl", ".tar.gz")
"""Endings of the files that tools may find in a folder of the project."""
_NATIVE = (".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".pyx", ".pxd", ".pxi", ".rs", ".f90")
"""Endings of the sources of extension modules."""


@dataclass(frozen=True)
class Packages:
    """What an environment contains, and the import path of its code."""

    project: Project
    requirements: tuple[str, ...]
    """Those of the processor."""
    variables: BuildVariables
    paths: tuple[str, ...]
    inputs: tuple[object, ...]
    """Together with `requirements`, equal for equal packages, whatever else changes in the code."""
    owner: str = ""
    """The network whose logins the build uses; empty if all networks may share its packages."""

    @property
    def needs_tool(self) -> bool:
        """Whether there may be anything to install."""
        return bool(self.requirements) or self.project.needs_tool

    @property
    def is_empty(self) -> bool:
        """Whether the code needs no environment."""
        return not (self.needs_tool or self.project.dependencies.imported)


class CodePackages:
    """Reads the needs of the code of one build."""

    def __init__(
        self,
        source: Source,
        code: Code,
        cache: Path,
        log: BuildLog,
        read_variables: ReadVariables = no_variables,
        network: str = "",
    ) -> None:
        self._source = source
        self._code = code
        self._cache = cache
        self._log = log
        self._read_variables = read_variables
        self._network = network
        self._checkout = cache / "checkouts" / code.checkout
        # Not a method: `user_builds` sends it to another process.
        self._read = partial(_read_file, self._checkout)

    def required_python(self) -> str:
        """Return the versions of Python that the code allows; empty for any."""
        return detect.required_python(self._source, self._read)

    def interpreter(self, python: str) -> tuple[Interpreter, str]:
        """Return the interpreter for the key `python`, and a note if it is not the preferred one.

        Without that key, `.python-version` is preferred.

        Raises:
            BuildFailed: this host has none that the code allows.
        """
        required = self.required_python()
        preferred = "" if python else detect.preferred_python(self._source, self._read)
        if not preferred:
            return find_interpreter(python, required), ""
        with suppress(BuildFailed):
            return find_interpreter(preferred, required), ""
        other = find_interpreter(python, required)
        note = (
            f"this host has no Python {preferred}, which .python-version names; "
            f"using {other.full_version}"
        )
        self._log.write(note)
        return other, note

    def packages(self, lines: Sequence[str], python: str, allowed: Sequence[str]) -> Packages:
        """Return the packages for a version of Python, with the processor's requirement `lines`.

        Raises:
            InvalidInput: a file of the code is invalid.
            BuildFailed: a path or a secret does not exist, or this host does not allow a package.
        """
        source = self._source
        located = locate_packages(lines, self._code, self._cache, self._log)
        dependencies = detect.read_dependencies(source, self._read, python)
        project = Project(
            self._checkout, dependencies, normal(source.extras), normal(source.groups), allowed
        )

        variables = self._variables(
            dependencies, located, is_needed=bool(located) or project.needs_tool
        )
        if allowed:
            self._check_allowed(dependencies, variables, allowed)

        for line in (
            *dependencies.warnings,
            dependencies.outdated,
            dependencies.file and f"dependencies: {dependencies.file}",
        ):
            if line:
                self._log.write(line)

        # Without these parts the keys equal those of earlier releases: existing builds stay valid.
        inputs: list[object] = list(filter(None, map(package_digest, lines)))
        if project.needs_tool or dependencies.imported or (located and dependencies.uv_folder):
            inputs.append(self._digest(project))
        inputs += [package.scripts for package in dependencies.imported.values() if package.scripts]
        inputs += variables.identity()
        owner = self._network if variables.has_login else ""
        if owner:
            inputs.append(owner)

        folders = (inside(self._checkout, folder, self._log) for folder in dependencies.folders)
        paths = [*self._code.paths, *(str(path) for path in folders if path.is_dir())]
        return Packages(
            project, located, variables, tuple(dict.fromkeys(paths)), tuple(inputs), owner
        )

    def _variables(
        self, dependencies: Dependencies, located: Sequence[str], *, is_needed: bool
    ) -> BuildVariables:
        """Return the variables of the build, and keep all passwords out of its log."""
        lines = [*located, *(line.text for lines in dependencies.lines.values() for line in lines)]
        try:
            variables = BuildVariables(self._read_variables if is_needed else no_variables, lines)
        except (Refused, Misconfigured) as error:
            raise BuildFailed(error.message, remedy=error.remedy) from error

        named = (
            *located,
            *dependencies.requirements,
            *dependencies.constraints,
            *dependencies.addresses,
        )
        words = " ".join([*named, *tool_environment().values()]).split()
        self._log.hide([secret for word in words if "://" in word for secret in passwords(word)])
        self._log.hide(list(variables.secrets()))

        for name in variables.missing():
            self._log.write(
                f"the requirements refer to {name}, which is not in `env` or `env_file`"
            )
        return variables

    def _check_allowed(
        self, dependencies: Dependencies, variables: BuildVariables, allowed: Sequence[str]
    ) -> None:
        """Check what the files name, with the values that the tools insert."""

        def read(path: str) -> str | None:
            text = self._read(path)
            return variables.expanded(text) if text and path in dependencies.lines else text

        expanded = detect.read_dependencies(self._source, read, dependencies.python)
        addresses = [*expanded.addresses, *variables.indexes()]
        check_packages([*expanded.requirements, *expanded.constraints], addresses, allowed)

    def _digest(self, project: Project) -> str:
        """Return a digest of all that the tool reads, and of what is checked while it runs."""
        dependencies = project.dependencies
        lines = {file: [line.text for line in lines] for file, lines in dependencies.lines.items()}
        selection = (dependencies.tool.value, dependencies.project, project.extras, project.groups)
        allowed = tuple(project.allowed) if dependencies.is_locked else ()
        digest = hashlib.sha256(repr((selection, dependencies.settings, lines, allowed)).encode())
        if project.needs_tool or dependencies.uv_folder:  # the tool may find files
            for file in _source_files(self._checkout, skipped=()):
                if file.name.endswith(_DISTRIBUTIONS):
                    digest.update(bytes(file.relative_to(self._checkout)) + file.read_bytes())
        for path in sorted(
            {*dependencies.installed, *dependencies.compiled, *dependencies.dynamic}
        ):
            digest.update(b"\0".join(self._built_contents(path, dependencies)))
        return digest.hexdigest()

    def _built_contents(self, path: str, dependencies: Dependencies) -> Iterator[bytes]:
        """Yield what decides the result of building a folder or an archive."""
        place = inside(self._checkout, path, self._log)
        if not place.exists():
            raise BuildFailed(f'dependencies: there is no "{path}", or it is not uploaded')

        if place.is_file():
            yield place.read_bytes()
            return

        files = (place / name for name in _DECLARATIONS)
        declarations = b"\0".join(file.read_bytes() for file in files if file.is_file())
        yield declarations

        is_imported = Path(dependencies.home).is_relative_to(path)
        for file in _source_files(place, skipped=BUILD_FOLDERS):
            if _lists_packages(file.relative_to(place), declarations):
                yield file.read_bytes()
            if path in dependencies.compiled or file.suffix.lower() in _NATIVE:
                yield bytes(file.relative_to(place))
                content = file.read_bytes()
                if not (is_imported and _is_plain_module(file, content)):
                    yield content


def _read_file(checkout: Path, path: str) -> str | None:
    file = (checkout / path).resolve()
    is_there = file.is_relative_to(checkout.resolve()) and file.is_file()
    return texts.decode(file.read_bytes(), path) if is_there else None


def _lists_packages(file: Path, declarations: bytes) -> bool:
    """Return whether a build may read dependencies from a file with a usual or declared name."""
    is_named = file.parts[0].startswith("requirements") or os.fsencode(file.name) in declarations
    return is_named and file.suffix in _LISTS


def _is_plain_module(file: Path, content: bytes) -> bool:
    """Return whether a file is Python code that takes no part in a build."""
    return file.suffix == ".py" and "build" not in file.name and b"cffi" not in content


def _source_files(top: Path, skipped: Sequence[str]) -> Iterator[Path]:
    """Yield the files of a folder, without those that a build may have written there."""
    for folder, below, names in os.walk(top):
        below[:] = sorted(
            name for name in below if name not in skipped and not name.endswith(".egg-info")
        )
        for file in (Path(folder, name) for name in sorted(names)):
            is_generated = file.suffix in (".c", ".cpp") and f"{file.stem}.pyx" in names
            if not (is_generated or file.is_symlink()):
                yield file
