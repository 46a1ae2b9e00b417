"""Runs uv, pip and Poetry for one new environment, on this host or in a container.

A tool that is missing, or whose version does not fit, is installed from the index of the host.
"""

import hashlib
import importlib.util
import re
import shutil
import sys
import sysconfig
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from agentd.provisioning import lfs_files
from agentd.provisioning.build_errors import is_unresolved
from agentd.provisioning.builds import BuildLog, build_once, tool_environment
from agentd.provisioning.index_settings import BEST_MATCH, IndexSettings
from flowctl.base.clock import Clock
from flowctl.base.system.programs import (
    beside_python,
    find_uv,
    package_folders,
    program_of,
    python_of,
)
from flowctl.errors import BuildFailed
from flowctl.recipe.dependencies.pyproject import allows
from flowctl.recipe.dependencies.tool_versions import SUPPORTED

INSTALLING = "installing the requirements"
_PIP_INSTALL = ("install", "--no-input", "--progress-bar=off", "--disable-pip-version-check")
_UV_INSTALL = ("pip", "install", "--compile-bytecode", "--no-progress")
_PIP_RUNNER = "__pip-runner__.py"
"""The program by which pip, from 22.3 on, runs itself in other environments."""
_FIND_PIP = (
    "import importlib.util as u, os; pip = u.find_spec('pip'); "
    f"file = pip and os.path.join(os.path.dirname(pip.origin), '{_PIP_RUNNER}'); "
    "print('pip', file if file and os.path.exists(file) else 'is missing')"
)
_POETRY_VERSION = "import importlib.metadata as m; print('poetry', m.version('poetry'))"


@dataclass(frozen=True)
class Site:
    """Where the programs of a build run."""

    python: str
    """The interpreter on which the environment is based."""
    run: Callable[[Sequence[str], str, Mapping[str, str], Path], str]
    """Takes a command, what it does, further variables and its directory; returns its output."""
    tools: Path
    """The folder for missing tools."""
    is_host: bool = True


class Installers:
    """The tools that fill the virtual environment `folder`."""

    def __init__(
        self, site: Site, folder: Path, variables: Mapping[str, str], log: BuildLog, clock: Clock
    ) -> None:
        self._site = site
        self._variables = variables
        self._clock = clock
        self.log = log
        self.folder = folder
        self.python = str(python_of(folder))
        self._host_uv = find_uv() if site.is_host else ""
        self._has_pip = False
        self.versions = dict(SUPPORTED)
        """The versions of each tool that may install the packages."""

    @cached_property
    def settings(self) -> IndexSettings:
        """The indexes of the host and the processor."""
        return IndexSettings(tool_environment() | dict(self._variables))

    @property
    def site_packages(self) -> Path:
        """The folder of the installed packages."""
        return package_folders(self.folder)[0]

    def make_environment(self, *, is_empty: bool) -> None:
        """Create the virtual environment."""
        self._has_pip = self._site.is_host and not (self._host_uv or is_empty)
        self._make(self._site.python, self.folder, with_pip=self._has_pip)

    def add_seed_packages(self) -> None:
        """Add what `python -m venv` would, but faster: pip, and before Python 3.12 setuptools.

        Projects that use pip may rely on `pkg_resources` without listing it.
        """
        if self._has_pip or not self._site.is_host:
            return
        version = self.site_packages.parent.name
        if not version.startswith("py"):  # Lib, on Windows
            return
        ensurepip = Path(self._site.python).resolve().parents[1] / "lib" / version / "ensurepip"
        folder = ensurepip / "_bundled"
        if ensurepip.is_dir() and not folder.is_dir():
            folder = Path("/usr/share/python-wheels")  # of Debian and Fedora
        has_setuptools = allows("<3.12", re.sub(r"[^\d.]", "", version))
        for name in ("pip", "setuptools") if has_setuptools else ("pip",):
            for wheel in sorted(folder.glob(f"{name}-*.whl"))[-1:]:
                shutil.unpack_archive(wheel, self.site_packages, "zip")

    def run(
        self,
        command: Sequence[str],
        what: str = INSTALLING,
        variables: Mapping[str, str] | None = None,
        cwd: Path = Path("/"),
    ) -> str:
        """Run a tool with the logins of the build, and return its output."""
        return self._site.run(command, what, {**self._variables, **(variables or {})}, cwd)

    def resolve(
        self, command: Sequence[str], what: str, variables: Mapping[str, str], cwd: Path
    ) -> str:
        """Run uv or Poetry; if it finds no versions, run it again without its copy of the index.

        A version may have been published since that copy was made. pip always checks its copy.
        """
        is_uv = Path(command[0]).name == "uv"
        try:
            return self.run(command, what, variables, cwd)
        except BuildFailed as error:
            if not is_unresolved(error.message) or (is_uv and self.settings.is_uv_offline):
                raise

        option = "--refresh" if is_uv else "--no-cache"
        repeated = command if option in command else [*command, option]
        return self.run(repeated, what, variables, cwd)

    @property
    def prefers_uv(self) -> bool:
        """Whether uv, which is faster, installs a list that does not belong to pip."""
        return self._has_suitable_uv and not self.settings.needs_pip

    @property
    def requires_uv(self) -> bool:
        """Whether pip would not find the packages of this host."""
        return bool(self._host_uv) and self.settings.needs_uv

    def install(self, arguments: Sequence[str], cwd: Path = Path("/")) -> None:
        """Install with arguments that mean the same to pip and uv."""
        install = self.uv_install if self.prefers_uv else self.pip_install
        install(arguments, cwd)

    def pip_install(self, arguments: Sequence[str], cwd: Path = Path("/")) -> None:
        """Install with pip."""
        pip = [self.python, "-I", "-m", "pip"] if self._has_pip else self._pip_for(self.python)
        self.run([*pip, *_PIP_INSTALL, *arguments], INSTALLING, self.settings.for_pip(), cwd)

    def uv_install(
        self,
        arguments: Sequence[str],
        cwd: Path = Path("/"),
        *,
        index: str = "",
        extra_indexes: Sequence[str] = (),
    ) -> None:
        """Install with `uv pip`, from the indexes in the requirements and then those of pip."""
        options, variables = self.settings.for_uv_pip()
        if index_variables := self.settings.for_own_indexes(index, extra_indexes):
            options = [option for option in options if option != BEST_MATCH]
        self.run_uv_pip([*options, *arguments], variables | index_variables, cwd)

    def run_uv_pip(self, arguments: Sequence[str], variables: Mapping[str, str], cwd: Path) -> None:
        """Install with `uv pip`, which gets no setting of pip apart from these variables."""
        command = [self.uv, *_UV_INSTALL, "--python", self.python, *arguments]
        # pip fetches the files that a git dependency has in LFS, and uv only if it is told to.
        lfs = {"UV_GIT_LFS": "1"} if self._site.is_host and lfs_files.has_program() else {}
        self.resolve(command, INSTALLING, {**lfs, **variables}, cwd)

    @cached_property
    def uv(self) -> str:
        """The program uv, in a version that reads the project."""
        if self._has_suitable_uv:
            return self._host_uv
        in_path = shutil.which("uv") if self._site.is_host else None
        if in_path and in_path != self._host_uv and self._fits("uv", [in_path, "--version"]):
            return in_path
        return str(program_of(self._provide("uv"), "uv"))

    @cached_property
    def _has_suitable_uv(self) -> bool:
        is_of_extra = self._host_uv == str(beside_python("uv"))
        if is_of_extra and self.versions["uv"] == SUPPORTED["uv"]:
            return True
        return bool(self._host_uv) and self._fits("uv", [self._host_uv, "--version"])

    @cached_property
    def poetry_python(self) -> str:
        """An interpreter that has Poetry."""
        if self._site.is_host:
            for python in _poetry_interpreters():
                if self._fits("poetry", [python, "-I", "-c", _POETRY_VERSION]):
                    return python
        return str(python_of(self._provide("poetry")))

    def _make(self, base: str, folder: Path, *, with_pip: bool = False) -> None:
        if self._host_uv:
            command = [self._host_uv, "venv", "--allow-existing", "--no-project"]
            command += ["--no-python-downloads", "--python", base]
        else:
            command = [base, "-I", "-m", "venv"]
            if not with_pip:
                command.append("--without-pip")
        self.run([*command, str(folder)], "making the environment")

    def _pip_for(self, python: str) -> list[str]:
        """Return the command that runs pip in an environment that lacks it."""
        return [python, "-I", self._pip]

    @cached_property
    def _pip(self) -> str:
        """The program that starts the pip of the base interpreter, or else another one."""
        with suppress(BuildFailed):
            output = self.run([self._site.python, "-I", "-c", _FIND_PIP], "looking for pip")
            if match := re.search(r"^pip ((?:/|\w:).+)", output, re.MULTILINE):
                return match[1]
        if wheel := bundled_pip():
            return f"{wheel}/pip"
        if not self._host_uv:
            raise self.log.fail("there is no pip 22.3 or newer", remedy="install pip or uv")
        return str(package_folders(self._provide("pip"))[0] / "pip" / _PIP_RUNNER)

    def _fits(self, tool: str, command: Sequence[str]) -> bool:
        """Return whether a command prints a version of a tool that builds can use."""
        with suppress(BuildFailed):
            output = self.run(command, f"looking for {tool}")
            if match := re.search(rf"^{tool} (\d[\d.]*\d)", output, re.MULTILINE):
                return allows(self.versions[tool], match[1])
        return False

    def _provide(self, tool: str) -> Path:
        """Return an environment that has a tool; builds on this host share it."""
        requirement = tool + self.versions[tool]
        is_own = self._site.is_host and tool != "pip"  # pip must also run on the base interpreter
        base = sys.executable if is_own else self._site.python
        key = f"{requirement} {Path(base).resolve()}"
        folder = self._site.tools / hashlib.sha256(key.encode()).hexdigest()[:24]

        def fill(work: Path) -> None:
            self._make(base, work)
            self._install_tool(requirement, str(python_of(work)))

        try:
            build_once(folder, fill, clock=self._clock)
        except BuildFailed as error:
            place = "in the PATH of the agent" if self._site.is_host else "in the index of the host"
            raise self.log.fail(str(error), remedy=f"provide {requirement} {place}") from error
        return folder

    def _install_tool(self, requirement: str, python: str) -> None:
        """Install a tool without the processor's variables, which must not choose it for others."""
        settings = IndexSettings(tool_environment())
        if self._host_uv:
            options, variables = settings.for_uv_pip()
            command = [self._host_uv, *_UV_INSTALL, "--python", python, *options]
        else:
            variables = settings.for_pip()
            command = [*self._pip_for(python), *_PIP_INSTALL]
        self._site.run([*command, requirement], f"installing {requirement}", variables, Path("/"))


def _poetry_interpreters() -> Iterator[str]:
    """Yield the interpreters that may have Poetry: ours, and that of the program in the PATH."""
    if importlib.util.find_spec("poetry") is not None:
        yield sys.executable
    if program := shutil.which("poetry"):
        yield str(Path(program).resolve().with_name("python3"))


def bundled_pip() -> Path | None:
    """Return the wheel of pip that comes with the Python of this agent, if it has one."""
    spec = importlib.util.find_spec("ensurepip")
    folders = [Path(spec.origin).parent / "_bundled"] if spec and spec.origin else []
    if shared := sysconfig.get_config_var("WHEEL_PKG_DIR"):
        folders.append(Path(shared))
    return next((wheel for folder in folders for wheel in sorted(folder.glob("pip-*.whl"))), None)
