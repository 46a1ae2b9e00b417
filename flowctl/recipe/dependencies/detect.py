"""Find the file that lists the dependencies of a source, and the tool that reads it."""

from __future__ import annotations

import posixpath
import re
import tomllib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import PurePosixPath

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.networks.source import AUTO, Source
from flowctl.recipe.dependencies import (
    locks,
    project_indexes,
    pyproject,
    tool_versions,
    unlocked,
    unused_settings,
)
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Tool,
    dig,
    is_flowctl,
    name_in,
    normal,
)
from flowctl.recipe.dependencies.requirement_files import RequirementFiles

_LOCKS = ("uv.lock", "poetry.lock", "pylock.toml")
_POETRY = ("tool", "poetry")
Read = Callable[[str], str | None]


def required_python(source: Source, read: Read) -> str:
    """Return the versions of Python that the code of a source allows; empty for any.

    Raises:
        InvalidInput: a file is invalid.
    """
    found = Dependencies(read, "")
    for folder in _folders(source) if source.dependencies else ():
        with _errors_of(file := pyproject.file_in(folder)):
            text = pyproject.required_python(found.table(file))
            if text := text or found.table(f"{folder}/pylock.toml".removeprefix("./")).get(
                "requires-python", ""
            ):
                pyproject.allows(text, "3")
                return str(text)
    return ""


def preferred_python(source: Source, read: Read) -> str:
    """Return the version in the `.python-version` of the code, such as 3.12; empty if it has none."""
    for folder in _folders(source) if source.dependencies else ():
        text = read(posixpath.normpath(f"{folder}/.python-version")) or ""
        if found := re.search(r"^(?:c?python[-@]?)?(3\.\d+)", text, re.MULTILINE):
            return found[1]
    return ""


def read_dependencies(source: Source, read: Read, python: str) -> Dependencies:
    """Return what the code of a source needs with this version of Python.

    `read` returns the text of a file by its path in the project or repository.

    Raises:
        InvalidInput: a file is missing or invalid, or lacks an extra or a group.
    """
    folder = posixpath.normpath(source.path)
    found = Dependencies(read, python, home=folder)
    with _errors_of("pyproject.toml"):
        if source.dependencies or source.snapshot:
            pyproject.add_folder(found, folder)
        found.file = _detect(found, source) if source.dependencies == AUTO else source.dependencies
    found.file = found.file and posixpath.normpath(found.file)
    extras, groups = normal(source.extras), normal(source.groups)
    with _errors_of(found.file or "dependencies"):
        if found.file and read(found.file) is None:
            raise ValueError("there is no such file, or it is not uploaded")
        _read_file(found, folder, extras, groups)
        _add_tool_settings(found)
        if source.dependencies:
            project_indexes.add(found)
            tool_versions.add(found)
        if source.dependencies == AUTO:
            found.warnings += unused_settings.of_files(found)
        if source.dependencies and not groups:
            found.warnings += unused_settings.of_groups(found)
    if not found.file:
        found.imported.clear()  # without packages it needs no environment
        found.compiled.clear()
    if source.module.startswith("src."):  # then it is a package, whose modules must not hide others
        found.folders = [
            path for path in found.folders if path != posixpath.normpath(f"{folder}/src")
        ]
    return found


def optional_parts(
    source: Source, read: Read, python: str, packages: Iterable[str]
) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the key, the name and the needed packages of each extra or group that adds some of `packages`.

    Raises:
        InvalidInput: as `read_dependencies`.
    """
    found = read_dependencies(source, read, python)
    lacking = set(normal(packages)) - _names(found)
    with _errors_of(file := pyproject.file_in(found.home)):
        table = found.table(file)
        extras = [*dig(table, "project", "optional-dependencies"), *dig(table, *_POETRY, "extras")]
        groups = [*dig(table, "dependency-groups"), *dig(table, *_POETRY, "group"), "dev"]
    for key, names in (("extras", extras), ("groups", sorted(groups, key="dev".__eq__))):
        for name in names if lacking else ():
            with suppress(InvalidInput):  # such as `dev`, which has older forms and may not exist
                more = replace(source, **{key: (*getattr(source, key), name)})
                if added := lacking & _names(read_dependencies(more, read, python)):
                    lacking -= added
                    yield key, name, sorted(added)


def _names(found: Dependencies) -> set[str]:
    return {*found.locked, *map(name_in, found.requirements)}


def is_workspace_of(text: str, member: str) -> bool:
    """Return whether the text of a pyproject.toml declares a uv workspace with this folder."""
    with suppress(ValueError, AttributeError, TypeError):  # the file may belong to something else
        return pyproject.is_member(tomllib.loads(text), member)
    return False


def check_workspace(found: Dependencies, outer: str, top: str, member: str) -> None:
    """Refuse to take members of a workspace from an index; `outer` is the pyproject.toml in its folder `top`.

    Raises:
        InvalidInput: the project, which is the folder `member` of the workspace, needs another member.
    """
    names = {name_in(line) for line in found.requirements if "@" not in line}
    siblings: list[str] = []
    with suppress(ValueError, AttributeError, TypeError):  # the file may belong to something else
        sources = dig(tomllib.loads(outer), "tool", "uv", "sources")
        siblings = [name for name, keys in sources.items() if "workspace" in keys]
    remedy = f"upload the workspace: `project: {top}` with `path: {member}`"
    for name in sorted(names & set(normal(siblings))):
        raise InvalidInput(
            f"{name} is a member of the workspace {top}, of which only {member} is uploaded",
            remedy=remedy,
        )
    if is_workspace_of(outer, member):
        found.warnings.append(f"the lock file and settings of {top} are not used; {remedy}")


def _read_file(
    found: Dependencies, folder: str, extras: tuple[str, ...], groups: tuple[str, ...]
) -> None:
    name = posixpath.basename(found.file)
    found.top = found.project = posixpath.dirname(found.file) or "."
    if name == "uv.lock":
        locks.inspect_uv(found, folder, extras, groups)
    elif name == "poetry.lock":
        locks.inspect_poetry(found, extras, groups)
    elif name.startswith("pylock."):
        locks.inspect_pylock(found, extras, groups)
    elif name in ("pyproject.toml", "setup.py"):
        _read_project(found, extras, groups)
    elif extras or groups:
        raise ValueError("`extras` and `groups` need a lock file or pyproject.toml")
    elif name:
        found.tool = Tool.PIP
        RequirementFiles(found).add_file(found.file)


def _add_tool_settings(found: Dependencies) -> None:
    """Add the settings at the top of a workspace, and those in uv.toml or poetry.toml."""
    if found.tool in (Tool.UV, Tool.POETRY):
        found.settings["tool"] = (
            dig(found.table(pyproject.file_in(found.top)), "tool", found.tool),
            found.table(posixpath.normpath(f"{found.top}/{found.tool}.toml")),
        )


def _read_project(found: Dependencies, extras: tuple[str, ...], groups: tuple[str, ...]) -> None:
    found.tool = unlocked.tool_of(found, found.project)
    if found.tool is Tool.ANY:
        RequirementFiles(found).add_project(found.project, extras, groups)
    else:
        unlocked.inspect(found, extras, groups)


def _detect(found: Dependencies, source: Source) -> str:
    """Return the first file in the folder of the code or above it; the lock file of its workspace wins."""
    folders = _folders(source)
    for folder in folders:
        for outer in folders[folders.index(folder) + 1 :]:
            lock = posixpath.normpath(f"{outer}/uv.lock")
            member = PurePosixPath(folder).relative_to(outer)
            if re.search(
                rf'(editable|virtual) = "{re.escape(str(member))}"', found.read(lock) or ""
            ):
                return lock
        files = (
            posixpath.normpath(f"{folder}/{name}") for name in _preferred(found, source, folder)
        )
        if first := next((path for path in files if found.read(path) is not None), ""):
            return first
    return ""


def _preferred(found: Dependencies, source: Source, folder: str) -> tuple[str, ...]:
    """Return the names of files, the best first; a pyproject.toml may only configure tools."""
    table = found.table(pyproject.file_in(folder))
    others = ("requirements.txt", "setup.py")
    lists = dig(table, "project", "dependencies") or dig(table, "tool", "poetry", "dependencies")
    if not (lists or source.extras or source.groups):
        return (*_LOCKS, *others, *(["pyproject.toml"] if "project" in table else []))
    pins = posixpath.normpath(f"{folder}/requirements.txt")
    if not found.exists(pins) or any(found.exists(f"{folder}/{name}") for name in _LOCKS):
        return (*_LOCKS, "pyproject.toml")
    if not (source.extras or source.groups) and _covers_project(found, pins, folder):
        return ("requirements.txt",)
    found.warnings.append(
        f"hosts install from {pyproject.file_in(folder)}, and do not use {pins}; "
        "choose one with `dependencies` in the source"
    )
    return ("pyproject.toml",)


def _covers_project(found: Dependencies, file: str, folder: str) -> bool:
    """Return whether a requirements file has all that a pyproject.toml lists, as pip-tools writes it."""
    if unlocked.tool_of(found, folder) is not Tool.ANY:
        return False  # the file would lack the indexes and sources of that tool
    listed = Dependencies(found.read, found.python, file=file, home=found.home)
    try:
        RequirementFiles(listed).add_file(file)
    except InvalidInput:
        return False
    needed = pyproject.requirements(found, found.table(pyproject.file_in(folder)), (), ())
    names = _names(listed) | listed.imported.keys()
    return all(is_flowctl(item.name) or name_in(item.name) in names for item in needed)


def _folders(source: Source) -> list[str]:
    folder = PurePosixPath(source.path)
    return [str(folder), *map(str, folder.parents)]


@contextmanager
def _errors_of(file: str) -> Iterator[None]:
    """Report the problems of a file, whose values may be of any type."""
    try:
        yield
    except ValueError as error:
        raise InvalidInput(f"{file}: {str(error).splitlines()[0]}") from error
    except (LookupError, TypeError, AttributeError, RecursionError) as error:
        raise InvalidInput(f"{file} has an unexpected structure: {error!r}") from error
