"""Find the local packages and the addresses of a project of uv or Poetry that has no lock file."""

from __future__ import annotations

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


def tool_of(found: Dependencies, folder: str) -> Tool:
    """Return the tool for which the pyproject.toml in a folder has settings."""
    table = found.table(pyproject.file_in(folder))
    if dig(table, "tool", "poetry", "source") or any(pyproject.poetry_lists(table)):
        is_moved = dig(table, "tool", "uv") and dig(table, "project", "dependencies")
        return Tool.UV if is_moved else Tool.POETRY
    has_settings = dig(table, "tool", "uv") or found.exists(f"{folder}/uv.toml")
    if "project" in table and (has_settings or _workspace(found, folder) != folder):
        return Tool.UV
    if has_settings and "dependency-groups" in table and not pyproject.is_package(found, folder):
        return Tool.UV
    return Tool.ANY


def inspect(found: Dependencies, extras: Sequence[str], groups: Sequence[str]) -> None:
    """Add what the project of `found` names."""
    if found.tool is Tool.UV:
        found.top = _workspace(found, found.project)
        found.addresses += addresses(found.table(posixpath.normpath(f"{found.top}/uv.toml")))
    pyproject.add_folder(found, found.project)
    add_sources(found, found.project, extras, groups)


def add_sources(
    found: Dependencies, folder: str, extras: Sequence[str] = (), groups: Sequence[str] = ()
) -> None:
    """Add the requirements of the package in a folder, and the local packages that it leads to."""
    pending = [(folder, True)]
    for place, is_used in pending:
        selected = (extras, groups) if place == folder else ((), ())
        _add_named(found, place, *selected)
        for name, path, is_selected in _paths(found, place, *selected):
            other = None if is_flowctl(name) else found.inside(".", path, name)
            is_imported = is_used and is_selected
            if not other or (other, True) in pending or (other, is_imported) in pending:
                continue
            if not is_imported:  # the tool still reads it, and decides
                found.installed.add(other)
                if not other.lower().endswith(ARCHIVES):
                    pending.append((other, False))
            elif pyproject.add_path(found, other):
                pending.append((other, True))


def _sources(found: Dependencies, folder: str) -> Iterator[tuple[str, str, Table]]:
    """Yield the name, the folder and the keys of each source of a package and of its workspace."""
    for place in dict.fromkeys((_workspace(found, folder), folder)):
        for name, keys in pyproject.sources_of(found.table(pyproject.file_in(place))):
            yield name, place, keys


def _paths(
    found: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> Iterator[tuple[str, str, bool]]:
    """Yield the names and paths of the local packages of one pyproject.toml, and whether their conditions hold."""
    for name, place, keys in _sources(found, folder):
        if path := keys.get("path") or keys.get("file"):
            is_selected = (
                pyproject.is_here(found, keys, extras)
                and canonicalize_name(keys.get("extra", "")) in ("", *extras)
                and canonicalize_name(keys.get("group", "")) in ("", *groups)
            )
            yield name, posixpath.join(place, path), is_selected
    for lines in pyproject.standard_lists(found.table(pyproject.file_in(folder))):
        for line in lines:
            if isinstance(line, str) and (path := local_path(line)):
                marker = "".join(_MARKER.findall(line))
                yield name_in(line), posixpath.join(folder, path), found.applies(marker, extras)


def _add_named(
    found: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add the packages and addresses that one pyproject.toml names."""
    table = found.table(pyproject.file_in(folder))
    top = found.table(pyproject.file_in(_workspace(found, folder)))
    found.addresses += addresses([dig(top, "tool", "uv"), dig(table, "tool", "uv")])
    found.addresses += addresses([pyproject.standard_lists(table), pyproject.poetry_lists(table)])
    found.addresses += addresses(dig(table, "tool", "poetry", "source"))
    if not pyproject.is_static(table) and pyproject.is_package(found, folder):
        found.dynamic.append(folder)
    direct = {name: keys for name, _, keys in _sources(found, folder) if keys.keys() & _DIRECT}
    for item in pyproject.requirements(found, table, extras, groups):
        if direct.get(name := name_in(item.name), {}).get("workspace"):
            raise ValueError(
                f"{item.name} is a member of a workspace; run `uv lock`, and upload its top folder"
            )
        if not (item.url or name in direct or is_flowctl(name)):
            found.requirements.append(str(item))


def local_path(requirement: str) -> str:
    """Return the folder or file that a requirement of a pyproject.toml names, if any.

    >>> local_path("a @ file:libs/a"), local_path("a @ {root:uri}/libs/a"), local_path("a>=1")
    ('libs/a', './libs/a', '')
    """
    relative = re.sub(r"\{root:uri\}|file:/*\$\{PROJECT_ROOT\}|file://\.", ".", requirement)
    local = local_package(relative)
    return local.path if local else ""


def _workspace(found: Dependencies, folder: str) -> str:
    """Return the top of the workspace of which a folder is a member; else the folder."""
    for top in map(str, PurePosixPath(folder).parents):
        member = str(PurePosixPath(folder).relative_to(top))
        if pyproject.is_member(found.table(pyproject.file_in(top)), member):
            return top
    return folder


def addresses(value: object, key: str = "") -> Iterator[str]:
    """Yield the URLs and foreign folders of packages in a value of TOML, except those of flowctl."""
    if isinstance(value, dict):
        for name, item in value.items():
            if name not in _PUBLISHING and not is_flowctl(name):
                yield from addresses(item, name)
    elif isinstance(value, list):
        for item in value:
            yield from addresses(item, key)
    elif isinstance(value, str) and key in _FOLDERS and is_outside(value):
        yield value
    elif isinstance(value, str) and not (is_flowctl(value) or ("@" in value and local_path(value))):
        yield from _ADDRESS.findall(value)
