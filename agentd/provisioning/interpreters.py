"""Find an interpreter of the version that a processor needs. None is downloaded."""

import glob
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from agentd.provisioning.builds import tool_environment
from flowctl.errors import BuildFailed
from flowctl.model.networks.python_versions import OLDEST_PYTHON, USE_NEWER, why_too_old
from flowctl.recipe.dependencies.pyproject import allows

PRINT_VERSION = "import sys; print('python', *sys.version_info[:3])"
_PROBE = f"{PRINT_VERSION}; print(getattr(sys, '_base_executable', '') or sys.executable)"
_PROBE_SECONDS = 30.0
_chosen: dict[tuple[str, ...], Interpreter] = {}


class Interpreter(NamedTuple):
    """An installation of Python."""

    version: tuple[int, ...]
    path: str

    @property
    def full_version(self) -> str:
        """The version as text, such as 3.12.1."""
        return ".".join(map(str, self.version))


def own_interpreter() -> Interpreter:
    """Return the interpreter below the virtual environment that this process may run in."""
    return Interpreter(sys.version_info[:3], getattr(sys, "_base_executable", "") or sys.executable)


def find_interpreter(python: str, requires_python: str) -> Interpreter:
    """Return the agent's Python if both constraints allow it, else the oldest allowed release.

    Raises:
        BuildFailed: this host has none.
    """
    key = (f"=={python}.*" if re.fullmatch(r"\d+\.\d+", python) else python, requires_python)
    if _fits(of_agent := own_interpreter(), key):
        return of_agent
    if key not in _chosen or not Path(_chosen[key].path).exists():
        known = sorted(filter(None, map(_probe, dict.fromkeys(_candidates()))), reverse=True)
        fitting = [interpreter for interpreter in known if _fits(interpreter, key)]
        if not fitting:
            raise _missing(python, requires_python, [of_agent, *known])
        _chosen[key] = min(fitting, key=lambda interpreter: interpreter.version[:2])
    return _chosen[key]


def _fits(interpreter: Interpreter, constraints: Sequence[str]) -> bool:
    return all(allows(text, interpreter.full_version) for text in constraints)


def _missing(python: str, requires_python: str, known: Sequence[Interpreter]) -> BuildFailed:
    if reason := why_too_old(python):
        return BuildFailed(f"the processor needs {reason}", remedy=USE_NEWER)

    named = (python, requires_python and f"{requires_python} (requires-python)")
    versions = dict.fromkeys(interpreter.full_version for interpreter in sorted(known))
    example = re.search(r"3\.\d+", f"{python} {requires_python} 3.12")
    assert example is not None
    return BuildFailed(
        f"this host has no Python {' and '.join(filter(None, named))}; "
        f"it has {', '.join(versions)}",
        remedy=(
            "install one in the PATH of the agent, where all users can read it: "
            f"UV_PYTHON_BIN_DIR=/usr/local/bin uv python install -i /opt/python {example[0]}"
        ),
    )


def _candidates() -> Iterator[str]:
    """Yield the interpreters in PATH, and those that uv and pyenv have installed."""
    variables = os.environ
    home = Path(os.path.expanduser("~"))  # noqa: PTH111
    data = Path(variables.get("XDG_DATA_HOME") or home / ".local/share")
    managed = (
        Path(variables.get("UV_PYTHON_INSTALL_DIR") or data / "uv/python"),
        Path(variables.get("PYENV_ROOT") or home / ".pyenv", "versions"),
    )
    # A shim chooses its interpreter by the working directory, and is slow.
    folders = [
        path for path in os.get_exec_path() if path[:1] == "/" and not path.endswith("/shims")
    ]
    for folder in (*folders, *(f"{glob.escape(str(top))}/*/bin" for top in managed)):
        for file in sorted(glob.glob(f"{folder}/python3*")):  # noqa: PTH207
            if re.search(r"/python3(\.\d+)?$", file):
                yield os.path.realpath(file)


def _probe(program: str) -> Interpreter | None:
    try:
        done = subprocess.run(
            [program, "-I", "-S", "-c", _PROBE],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            cwd="/",
            env=tool_environment(),
            timeout=_PROBE_SECONDS,
            check=True,
            text=True,
        )
        version, path = done.stdout.splitlines()
        interpreter = Interpreter(tuple(map(int, version.split()[1:])), path)
    except OSError, ValueError, subprocess.SubprocessError:
        return None
    return interpreter if interpreter.version >= OLDEST_PYTHON else None
