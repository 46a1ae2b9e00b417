"""Finds programs and the parts of virtual environments; names what a program needs to start."""

import importlib.util
import os
import re
import shlex
import shutil
import sys
from contextlib import suppress
from pathlib import Path
lazy import sysconfig

_SUFFIX = ".exe" if sys.executable.lower().endswith(".exe") else ""

if sys.platform == "win32":
    DEFAULT_EDITOR = "notepad"
    _SYSTEM_VARIABLES: tuple[str, ...] = (
        *("SYSTEMROOT", "SYSTEMDRIVE", "WINDIR", "COMSPEC", "PATHEXT", "TEMP", "TMP"),
        *("USERNAME", "USERPROFILE", "APPDATA", "LOCALAPPDATA", "PROGRAMDATA"),
    )
else:
    DEFAULT_EDITOR = "vi"
    _SYSTEM_VARIABLES: tuple[str, ...] = ()


def system_variables() -> dict[str, str]:
    """Return the variables that every program needs; without them, Windows opens no sockets."""
    return {name: os.environ[name] for name in _SYSTEM_VARIABLES if name in os.environ}


def split_command(line: str) -> list[str]:
    """Return the words of a command line, as `shlex.split` does; backslashes stay on Windows."""
    return shlex.split(line.replace("\\", "\\\\") if sys.platform == "win32" else line)


def scripts_of(environment: Path) -> Path:
    """Return the folder with the programs of a virtual environment."""
    return Path(sysconfig.get_path("scripts", "venv", {"base": str(environment)}))


def program_of(environment: Path, name: str) -> Path:
    """Return the path of a program in a virtual environment."""
    return scripts_of(environment) / f"{name}{_SUFFIX}"


def python_of(environment: Path) -> Path:
    """Return the path of the interpreter of a virtual environment."""
    return program_of(environment, "python")


def base_python(python: Path) -> Path:
    """Return the real path of an interpreter, or of the one below its virtual environment."""
    if sys.platform == "win32" and not python.is_symlink():  # an environment has a launcher
        with suppress(OSError):
            settings = (python.parents[1] / "pyvenv.cfg").read_text("utf-8")
            if home := re.search(r"(?m)^home = (.+)", settings):
                python = Path(home[1], python.name)
    return python.resolve()


def package_folders(environment: Path) -> list[Path]:
    """Return the folders with the packages of a virtual environment."""
    return [*environment.glob("lib/*/site-packages"), *environment.glob("Lib/site-packages")]


def beside_python(name: str) -> Path:
    """Return the path that a program has if it is installed beside this interpreter."""
    return Path(sys.executable).with_name(f"{name}{_SUFFIX}")


def find_uv() -> str:
    """Return the uv beside flowctl or in the PATH; empty if there is none."""
    if importlib.util.find_spec("uv") is not None:
        beside = beside_python("uv")
        if beside.exists():
            return str(beside)
    return shutil.which("uv") or ""
