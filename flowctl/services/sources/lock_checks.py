"""Ask uv or Poetry whether the lock file of a project is current.

The tool runs in the folder of the project, but uses no network, changes no file and builds nothing.
If it is missing or cannot answer, there is no warning: the user could not resolve one.
"""

import glob
import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from flowctl.base.system.programs import find_uv
from flowctl.base.text import texts
from flowctl.errors import NotText
from flowctl.recipe.dependencies import project_indexes, pyproject, unlocked
from flowctl.recipe.dependencies.collected import Dependencies, Table, Tool, dig

_TIMEOUT = 15.0
_UV_CHECK = ("lock", "--check", "--offline", "--no-cache", "--no-build", "--no-python-downloads")
_POETRY_CHECK = ("check", "--lock", "--no-plugins", "--no-interaction", "--no-ansi")
_POETRY_VERDICT = "changed significantly since poetry.lock"
_UV_UNREADABLE = re.compile(r"Failed to (parse|validate|generate|build)")
"""uv could not read the settings, or a local package."""
_LOCKED_FIELDS = {"version", "requires-python", "dependencies", "optional-dependencies"}


def warnings(dependencies: Dependencies, project: str, snapshot: str) -> Iterator[str]:
    """Yield a warning if the tool calls the lock file outdated; `project` has this snapshot."""
    tool = dependencies.tool
    if not dependencies.is_locked or tool not in (Tool.UV, Tool.POETRY):
        return
    folder = Path(project, dependencies.top).resolve()
    is_outdated = _uv_rejects if tool is Tool.UV else _poetry_rejects
    # The files of other packages may be unreadable, or have values of any type.
    with suppress(OSError, NotText, ValueError, TypeError, AttributeError):
        if is_outdated(dependencies, folder, snapshot):
            yield (
                f"{dependencies.file}: {tool} reports that it is outdated, and hosts install the "
                f"locked versions; run `{tool} lock`"
            )


def _poetry_rejects(_dependencies: Dependencies, folder: Path, snapshot: str) -> bool:
    poetry = shutil.which("poetry")
    if not poetry:
        return False
    # The exit code also reports other faults, such as a missing README.
    _, errors = _run((poetry, *_POETRY_CHECK), folder, snapshot)
    return _POETRY_VERDICT in errors


def _uv_rejects(dependencies: Dependencies, folder: Path, snapshot: str) -> bool:
    uv = find_uv()
    if not uv or not _is_static_workspace(folder):
        return False
    lock = dependencies.table(dependencies.file)
    command = [uv, *_UV_CHECK, "--color=never", f"--directory={folder}", f"--project={folder}"]
    if pyproject.allows(lock.get("requires-python", ""), platform.python_version()):
        command.append(f"--python={sys.executable}")  # `.python-version` may name a missing one
    indexes = [os.environ.get("UV_INDEX", ""), *_accepted_indexes(dependencies, lock)]
    code, errors = _run(tuple(command), folder, snapshot, UV_INDEX=" ".join(indexes).strip())
    # With 1, uv has begun to lock again, which mostly fails offline. With 2, it could not check.
    return code == 1 and not _UV_UNREADABLE.search(errors)


def _accepted_indexes(dependencies: Dependencies, lock: Table) -> list[str]:
    """Return the locked indexes that uv must accept, whatever the settings of this machine are.

    These are the indexes that the project names, and those of the machine that locked it.
    """
    packages = lock.get("package", [])
    registries = {package["source"].get("registry", "") for package in packages}
    locked = sorted(registry for registry in registries if "://" in registry)
    index_settings = project_indexes.uv_index_settings(dependencies, dependencies.top)
    if not index_settings:
        return locked

    addresses = unlocked.addresses(
        [index_settings, [dig(package, "metadata") for package in packages]]
    )
    known = {re.sub(r"//[^/]*@", "//", address).rstrip("/") for address in addresses}
    named = [index for index in locked if index.rstrip("/") in known]

    defaults = [index for index in index_settings.get("index", ()) if index.get("default")]
    # Only one index can have been the default of a machine; another is a former one of the project.
    if defaults or "index-url" in index_settings or len(locked) - len(named) > 1:
        return named
    return locked


def _is_static_workspace(folder: Path) -> bool:
    """Return whether a folder is the top of a workspace that uv can read without a build backend.

    `--no-build` applies to path dependencies, but not to the project and the other members.
    """
    if any(
        pyproject.is_member(_table(top), folder.relative_to(top).as_posix())
        for top in folder.parents
    ):
        return False
    table = _table(folder)
    members = [folder]
    for pattern in dig(table, "tool", "uv", "workspace", "members"):
        # Path.glob refuses "." and absolute patterns.
        paths = glob.glob(pattern, root_dir=folder, recursive=True)  # noqa: PTH207
        members += [folder / path for path in paths]
    return bool(table) and not any(_needs_backend(_table(member)) for member in members)


def _needs_backend(table: Table) -> bool:
    project = dig(table, "project")
    if not project:
        return False
    requirements = str([project.get("dependencies"), project.get("optional-dependencies")])
    return bool(
        _LOCKED_FIELDS.intersection(project.get("dynamic", ()))
        or "version" not in project
        or (dig(table, "tool", "poetry") and "dependencies" not in project)
        or re.search(r"[^$]\{\w", requirements)  # a placeholder of Hatch, such as {root:uri}
    )


def _table(folder: Path) -> Table:
    file = folder / "pyproject.toml"
    return tomllib.loads(texts.read(file)) if file.is_file() else {}


@lru_cache(64)
def _run(
    command: tuple[str, ...], folder: Path, _snapshot: str, **variables: str
) -> tuple[int | None, str]:
    """Return the exit code and the errors of a tool; it runs once for each snapshot."""
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env=os.environ | {name: value for name, value in variables.items() if value},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_TIMEOUT,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return None, ""
    return done.returncode, done.stderr
