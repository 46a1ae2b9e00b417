"""Supplies the modules that this release has added to `flowctl.portable`.

An executor uses the `flowctl.portable` of its agent, which may be older than the flowctl in the
task's environment. So whatever the client needs from `flowctl.portable`, and the previous release
lacks, must be in a module of its own.
"""

from importlib import import_module
from pathlib import Path


def install() -> None:
    """Let each package of `flowctl.portable` search the folder of this release last."""
    _extend_path("flowctl.portable", Path(__file__).parents[1] / "portable")


def _extend_path(package: str, folder: Path) -> None:
    search_path = getattr(import_module(package), "__path__", [])  # it may have been a module
    if str(folder) not in search_path:
        search_path.append(str(folder))
    for init_file in folder.glob("*/__init__.py"):
        _extend_path(f"{package}.{init_file.parent.name}", init_file.parent)
