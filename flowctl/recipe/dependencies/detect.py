"""Find the file that lists the dependencies of a source, and the tool that reads it."""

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
    dependencies = Dependencies(read, "")
    if not source.dependencies:
        return ""
    for folder in _folders(source):
        with _errors_of(file := pyproject.file_in(folder)):
            text = pyproject.required_python(dependencies.table(file))
            if not text:
                lock = dependencies.table(f"{folder}/pylock.toml".removeprefix("./"))
                text = lock.get("requires-python", "")
            if text:
                # Only for its error, if the range is invalid.
                pyproject.allows(text, "3")
                return str(text)
    return ""


def preferred_python(source: Source, read: Read) -> str:
    """Return the version in the code's `.python-version`, such as 3.12; empty if there is none."""
    if not source.dependencies:
        return ""
    for folder in _folders(source):
        text = read(posixpath.normpath(f"{folder}/.python-version")) or ""
        if match := re.search(r"^(?:c?python[-@]?)?(3\.\d+)", text, re.MULTILINE):
            return match[1]
    return ""


def read_dependencies(source: Source, read: Read, python: str) -> Dependencies:
    """Return what the code of a source needs with this version of Python.

    `read` returns the text of a file by its path in the project or repository.

    Raises:
        InvalidInput: a file is missing or invalid, or lacks an extra or a group.
    """
    folder = posixpath.normpath(source.path)
    dependencies = Dependencies(read, python, home=folder)
    with _errors_of("pyproject.toml"):
        if source.dependencies or source.snapshot:
            pyproject.add_folder(dependencies, folder)
        dependencies.file = (
            _detect(dependencies, source) if source.dependencies == AUTO else source.dependencies
        )
    dependencies.file = dependencies.file and posixpath.normpath(dependencies.file)

    extras = normal(source.extras)
    groups = normal(source.groups)
    with _errors_of(dependencies.file or "dependencies"):
        if dependencies.file and read(dependencies.file) is None:
            raise ValueError("there is no such file, or it is not uploaded")
        _read_file(dependencies, folder, extras, groups)
        _add_tool_settings(dependencies)

        if source.dependencies:
            project_indexes.add(dependencies)
            tool_versions.add(dependencies)
        if source.dependencies == AUTO:
            dependencies.warnings += unused_settings.of_files(dependencies)
        if source.dependencies and not groups:
            dependencies.warnings += unused_settings.of_groups(dependencies)

    if not dependencies.file:
        dependencies.imported.clear()  # without packages it needs no environment
        dependencies.compiled.clear()
    if source.module.startswith("src."):  # then it is a package, whose modules must not hide others
        dependencies.folders = [
            path for path in dependencies.folders if path != posixpath.normpath(f"{folder}/src")
        ]
    return dependencies


def optional_parts(
    source: Source, read: Read, python: str, packages: Iterable[str]
) -> Iterator[tuple[str, str, list[str]]]:
    """Yield key, name and needed packages of each extra or group that adds some of `packages`.

    Raises:
        InvalidInput: as `read_dependencies`.
    """
    dependencies = read_dependencies(source, read, python)
    lacking = set(normal(packages)) - _package_names(dependencies)

    with _errors_of(file := pyproject.file_in(dependencies.home)):
        table = dependencies.table(file)
        extras = [*dig(table, "project", "optional-dependencies"), *dig(table, *_POETRY, "extras")]
        groups = [*dig(table, "dependency-groups"), *dig(table, *_POETRY, "group"), "dev"]

    # `dev` comes last, so that a narrower group with the package is suggested instead.
    for key, names in (("extras", extras), ("groups", sorted(groups, key="dev".__eq__))):
        if not lacking:
            return
        for name in names:
            with suppress(InvalidInput):  # such as `dev`, which has older forms and may not exist
                extended = replace(source, **{key: (*getattr(source, key), name)})
                if added := lacking & _package_names(read_dependencies(extended, read, python)):
                    lacking -= added
                    yield key, name, sorted(added)


def _package_names(dependencies: Dependencies) -> set[str]:
    return {*dependencies.locked, *map(name_in, dependencies.requirements)}


def is_workspace_of(text: str, member: str) -> bool:
    """Return whether the text of a pyproject.toml declares a uv workspace with this folder."""
    with suppress(ValueError, AttributeError, TypeError):  # the file may belong to something else
        return pyproject.is_member(tomllib.loads(text), member)
    return False


def check_workspace(dependencies: Dependencies, outer: str, top: str, member: str) -> None:
    """Refuse to take members of a workspace from an index.

    `outer` is the text of the pyproject.toml in `top`, the folder of the workspace.

    Raises:
        InvalidInput: the project, which is the folder `member` of the workspace, needs another
            member.
    """
    names = {name_in(line) for line in dependencies.requirements if "@" not in line}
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
        dependencies.warnings.append(f"the lock file and settings of {top} are not used; {remedy}")


def _read_file(
    dependencies: Dependencies, folder: str, extras: tuple[str, ...], groups: tuple[str, ...]
) -> None:
    name = posixpath.basename(dependencies.file)
    dependencies.top = dependencies.project = posixpath.dirname(dependencies.file) or "."

    if name == "uv.lock":
        locks.inspect_uv(dependencies, folder, extras, groups)
    elif name == "poetry.lock":
        locks.inspect_poetry(dependencies, extras, groups)
    elif name.startswith("pylock."):
        locks.inspect_pylock(dependencies, extras, groups)
    elif name in ("pyproject.toml", "setup.py"):
        _read_project(dependencies, extras, groups)
    elif extras or groups:
        raise ValueError("`extras` and `groups` need a lock file or pyproject.toml")
    elif name:
        dependencies.tool = Tool.PIP
        RequirementFiles(dependencies).add_file(dependencies.file)


def _add_tool_settings(dependencies: Dependencies) -> None:
    """Add the settings at the top of a workspace, and those in uv.toml or poetry.toml."""
    if dependencies.tool in (Tool.UV, Tool.POETRY):
        dependencies.settings["tool"] = (
            dig(dependencies.table(pyproject.file_in(dependencies.top)), "tool", dependencies.tool),
            dependencies.table(posixpath.normpath(f"{dependencies.top}/{dependencies.tool}.toml")),
        )


def _read_project(
    dependencies: Dependencies, extras: tuple[str, ...], groups: tuple[str, ...]
) -> None:
    dependencies.tool = unlocked.tool_of(dependencies, dependencies.project)
    if dependencies.tool is Tool.ANY:
        RequirementFiles(dependencies).add_project(dependencies.project, extras, groups)
    else:
        unlocked.inspect(dependencies, extras, groups)


def _detect(dependencies: Dependencies, source: Source) -> str:
    """Return the first file of dependencies in the folder of the code or above it.

    The lock file of a workspace that contains the folder takes precedence.
    """
    folders = _folders(source)
    for folder in folders:
        for outer in folders[folders.index(folder) + 1 :]:
            lock = posixpath.normpath(f"{outer}/uv.lock")
            member = PurePosixPath(folder).relative_to(outer)
            if re.search(
                rf'(editable|virtual) = "{re.escape(str(member))}"', dependencies.read(lock) or ""
            ):
                return lock

        files = (
            posixpath.normpath(f"{folder}/{name}")
            for name in _preferred(dependencies, source, folder)
        )
        if first := next((path for path in files if dependencies.read(path) is not None), ""):
            return first
    return ""


def _preferred(dependencies: Dependencies, source: Source, folder: str) -> tuple[str, ...]:
    """Return the names of files, the best first; a pyproject.toml may only configure tools."""
    table = dependencies.table(pyproject.file_in(folder))
    others = ("requirements.txt", "setup.py")
    lists = dig(table, "project", "dependencies") or dig(table, "tool", "poetry", "dependencies")
    if not (lists or source.extras or source.groups):
        return (*_LOCKS, *others, *(["pyproject.toml"] if "project" in table else []))

    pins = posixpath.normpath(f"{folder}/requirements.txt")
    if not dependencies.exists(pins) or any(
        dependencies.exists(f"{folder}/{name}") for name in _LOCKS
    ):
        return (*_LOCKS, "pyproject.toml")
    if not (source.extras or source.groups) and _covers_project(dependencies, pins, folder):
        return ("requirements.txt",)

    dependencies.warnings.append(
        f"hosts install from {pyproject.file_in(folder)}, and do not use {pins}; "
        "choose one with `dependencies` in the source"
    )
    return ("pyproject.toml",)


def _covers_project(dependencies: Dependencies, file: str, folder: str) -> bool:
    """Return whether a requirements file has all that pyproject.toml lists, as from pip-tools."""
    if unlocked.tool_of(dependencies, folder) is not Tool.ANY:
        return False  # the file would lack the indexes and sources of that tool
    listed = Dependencies(dependencies.read, dependencies.python, file=file, home=dependencies.home)
    try:
        RequirementFiles(listed).add_file(file)
    except InvalidInput:
        return False
    needed = pyproject.requirements(
        dependencies, dependencies.table(pyproject.file_in(folder)), (), ()
    )
    names = _package_names(listed) | listed.imported.keys()
    return all(
        is_flowctl(requirement.name) or name_in(requirement.name) in names for requirement in needed
    )


def _folders(source: Source) -> list[str]:
    """Return the folder of the code and those above it, the innermost first."""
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
