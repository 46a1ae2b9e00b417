"""A developer's machine: simulated, or the Python for Windows that `WINDOWS_PYTHON` names."""

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.laptops.linux_only import ROOT, SYSTEMS

WINDOWS_PYTHON = os.environ.get("WINDOWS_PYTHON", "")


@dataclass(frozen=True)
class Laptop:
    name: str
    """The system, as messages name it."""
    command: tuple[str, ...]
    folder: Path
    env: dict[str, str]

    def python(self, *arguments: str, stdin: str = "", code: int = 0) -> str:
        """Run its Python; return stdout, or stderr if a failure is expected."""
        done = subprocess.run(
            [*self.command, *arguments],
            cwd=self.folder,
            env=self.env,
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            timeout=600,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    def flowctl(self, *arguments: str, stdin: str = "", code: int = 0) -> str:
        return self.python("-m", "flowctl", *arguments, stdin=stdin, code=code)


def simulated_python(system: str, folder: Path) -> str:
    """Return an interpreter with the packages of this one; its child processes simulate, too."""
    venv.create(folder, symlinks=True)
    (site,) = folder.glob("lib/*/site-packages")
    shutil.copy(Path(__file__).with_name("simulation.py"), site / "laptop_simulation.py")

    packages = tuple(f"{ROOT / package}/" for package in ("flowctl", "agentd", "schedulerd"))
    (site / "laptop.pth").write_text(
        f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n"
        f"import laptop_simulation; laptop_simulation.install({system!r}, {packages!r})\n"
    )
    return str(folder / "bin" / "python")


@pytest.fixture(scope="module", params=["wine"] if WINDOWS_PYTHON else SYSTEMS)
def machine(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Laptop:
    folder = tmp_path_factory.mktemp(request.param)
    if WINDOWS_PYTHON:
        command = ("wine", WINDOWS_PYTHON)
    else:
        command = (simulated_python(request.param, folder / "venv"),)

    env = {
        name: text
        for name, text in os.environ.items()
        if not name.startswith(("FLOWCTL_", "PYTEST_"))
    }
    env["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), env["PATH"]])
    env["FLOWCTL_HOME"] = str(folder / "home")
    return Laptop("macOS" if request.param == "darwin" else "Windows", command, folder, env)


@pytest.fixture
def laptop(machine: Laptop, tmp_path: Path) -> Laptop:
    """The machine, in an empty folder whose name has a space and a letter outside of ASCII."""
    folder = tmp_path / "my café"
    folder.mkdir()
    return replace(machine, folder=folder)
