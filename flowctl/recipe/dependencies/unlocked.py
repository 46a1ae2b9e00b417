"""Find the local packages and the addresses of a project of uv or Poetry that has no lock file.

It finds folders and archives inside the project, and the indexes, repositories and outside folders
that packages may come from. Both tools declare these in a table for each package, such as an item
of `tool.uv.sources`.
"""

import posixpath
import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Table,
    Tool,
    dig,
    is_flowctl,
    is_outside,
    name_in,
)
from flowctl.recipe.syntax.requirements import ARCHIVES, local_package

_ADDRESS = re.compile(r"[\w+]+://[^\s;]+|^\w+@[\w.-]+:\S+")
_MARKER = re.compile(r"\s;(.*)")
_PUBLISHING = ("publish-url", "check-url")
_FOLDERS = ("find-links", "url", "index-url", "extra-index-url")
"""The keys whose value may be a folder of packages."""
_DIRECT = frozenset({"git", "url", "path", "file", "workspace"})
"""The keys of sources that are no index."""


def tool_of(dependencies: Dependencies, folder: str) -> Tool:
    """Return the tool for which the pyproject.toml in a folder has settings."""
    table = dependencies.table(pyproject.file_in(folder))
    if dig(table, "tool", "poetry", "source") or any(pyproject.poetry_lists(table)):
        # A project that has moved from Poetry to uv may still have the tables of Poetry.
        is_moved = dig(table, "tool", "uv") and dig(table, "project", "dependencies")
        return Tool.UV if is_moved else Tool.POETRY
    has_settings = dig(table, "tool", "uv") or dependencies.exists(f"{folder}/uv.toml")
    if "project" in table and (has_settings or _workspace(dependencies, folder) != folder):
        return Tool.UV
    if (
        has_settings
        and "dependency-groups" in table
        and not pyproject.is_package(dependencies, folder)
    ):
        return Tool.UV
    return Tool.ANY


def inspect(dependencies: Dependencies, extras: Sequence[str], groups: Sequence[str]) -> None:
    """Add what the project of `dependencies` names."""
    if dependencies.tool is Tool.UV:
        dependencies.top = _workspace(dependencies, dependencies.project)
        dependencies.addresses += addresses(
            dependencies.table(posixpath.normpath(f"{dependencies.top}/uv.toml"))
        )
    pyproject.add_folder(dependencies, dependencies.project)
    add_sources(dependencies, dependencies.project, extras, groups)


def add_sources(
    dependencies: Dependencies, folder: str, extras: Sequence[str] = (), groups: Sequence[str] = ()
) -> None:
    """Add the requirements of the package in a folder, and the local packages that it leads to."""
    # Each folder with whether it is imported; the list grows in the loop.
    pending = [(folder, True)]
    for place, is_used in pending:
        selected = (extras, groups) if place == folder else ((), ())
        _add_named(dependencies, place, *selected)
        for name, path, is_selected in _paths(dependencies, place, *selected):
            other = None if is_flowctl(name) else dependencies.inside(".", path, name)
            is_imported = is_used and is_selected
            if not other or (other, True) in pending or (other, is_imported) in pending:
                continue

            if not is_imported:  # the tool still reads it, and decides
                dependencies.installed.add(other)
                if not other.lower().endswith(ARCHIVES):
                    pending.append((other, False))
            elif pyproject.add_path(dependencies, other):
                pending.append((other, True))


def _sources(dependencies: Dependencies, folder: str) -> Iterator[tuple[str, str, Table]]:
    """Yield the name, the folder and the keys of each source of a package and of its workspace."""
    for place in dict.fromkeys((_workspace(dependencies, folder), folder)):
        for name, keys in pyproject.sources_of(dependencies.table(pyproject.file_in(place))):
            yield name, place, keys


def _paths(
    dependencies: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> Iterator[tuple[str, str, bool]]:
    """Yield name and path of each local package of a pyproject.toml, and whether it is selected."""
    for name, place, keys in _sources(dependencies, folder):
        if path := keys.get("path") or keys.get("file"):
            is_selected = (
                pyproject.is_here(dependencies, keys, extras)
                and canonicalize_name(keys.get("extra", "")) in ("", *extras)
                and canonicalize_name(keys.get("group", "")) in ("", *groups)
            )
            yield name, posixpath.join(place, path), is_selected

    for lines in pyproject.standard_lists(dependencies.table(pyproject.file_in(folder))):
        for line in lines:
            if isinstance(line, str) and (path := local_path(line)):
                marker = "".join(_MARKER.findall(line))
                yield (
                    name_in(line),
                    posixpath.join(folder, path),
                    dependencies.applies(marker, extras),
                )


def _add_named(
    dependencies: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add the packages and addresses that one pyproject.toml names."""
    table = dependencies.table(pyproject.file_in(folder))
    top = dependencies.table(pyproject.file_in(_workspace(dependencies, folder)))

    dependencies.addresses += addresses([dig(top, "tool", "uv"), dig(table, "tool", "uv")])
    dependencies.addresses += addresses(
        [pyproject.standard_lists(table), pyproject.poetry_lists(table)]
    )
    dependencies.addresses += addresses(dig(table, "tool", "poetry", "source"))

    if not pyproject.is_static(table) and pyproject.is_package(dependencies, folder):
        dependencies.dynamic.append(folder)

    direct = {
        name: keys for name, _, keys in _sources(dependencies, folder) if keys.keys() & _DIRECT
    }
    for requirement in pyproject.requirements(dependencies, table, extras, groups):
        if direct.get(name := name_in(requirement.name), {}).get("workspace"):
            raise ValueError(
                f"{requirement.name} is a member of a workspace; run `uv lock`, "
                "and upload its top folder"
            )
        if not (requirement.url or name in direct or is_flowctl(name)):
            dependencies.requirements.append(str(requirement))


def local_path(requirement: str) -> str:
    """Return the folder or file that a requirement of a pyproject.toml names, if any.

    >>> local_path("a @ file:libs/a"), local_path("a @ {root:uri}/libs/a"), local_path("a>=1")
    ('libs/a', './libs/a', '')
    """
    relative = re.sub(r"\{root:uri\}|file:/*\$\{PROJECT_ROOT\}|file://\.", ".", requirement)
    local = local_package(relative)
    return local.path if local else ""


def _workspace(dependencies: Dependencies, folder: str) -> str:
    """Return the top of the workspace of which a folder is a member; else the folder."""
    for top in map(str, PurePosixPath(folder).parents):
        member = str(PurePosixPath(folder).relative_to(top))
        if pyproject.is_member(dependencies.table(pyproject.file_in(top)), member):
            return top
    return folder


def addresses(value: object, key: str = "") -> Iterator[str]:
    """Yield the URLs and outside folders of packages in a TOML value, except those of flowctl."""
    if isinstance(value, dict):
        for name, child in value.items():
            if name not in _PUBLISHING and not is_flowctl(name):
                yield from addresses(child, name)
    elif isinstance(value, list):
        for child in value:
            yield from addresses(child, key)
    elif isinstance(value, str) and key in _FOLDERS and is_outside(value):
        yield value
    elif isinstance(value, str) and not (is_flowctl(value) or ("@" in value and local_path(value))):
        yield from _ADDRESS.findall(value)
