"""Programs with packages that do not fit to ours: each set in an environment of its own."""

import fcntl
import subprocess
import sys
from pathlib import Path

BUILD = Path(__file__).parents[2] / "build"


def environment(name: str, *requirements: str, interpreter: str = sys.executable) -> Path:
    """Return the folder of the programs of an environment, made if it is missing or has other packages."""
    folder = BUILD / name
    made, packages = folder / ".made", "\n".join(requirements)
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (BUILD / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # tests in other processes may need it, too
        if not made.exists() or made.read_text() != packages:
            _install(folder, interpreter, requirements)
            made.write_text(packages)
    return folder / "bin"


def _install(folder: Path, interpreter: str, requirements: tuple[str, ...]) -> None:
    uv, python = Path(sys.executable).with_name("uv"), folder / "bin" / "python"
    subprocess.run([uv, "venv", "-q", "--clear", "--python", interpreter, folder], check=True)
    subprocess.run(
        [uv, "pip", "install", "-q", "--compile-bytecode", "--python", python, *requirements],
        check=True,
    )


def added_packages(folder: Path, requirements: str) -> dict[str, str]:
    """Install exactly these packages into a folder; return the variables that add them to ours."""
    uv = Path(sys.executable).with_name("uv")
    options = ("--no-deps", "--python", sys.executable, "--target", folder, "-r", "-")
    subprocess.run([uv, "pip", "install", "-q", *options], input=requirements.encode(), check=True)
    return {"PYTHONPATH": str(folder), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
