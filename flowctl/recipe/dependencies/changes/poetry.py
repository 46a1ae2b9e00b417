"""Compare pyproject.toml with what poetry.lock records of it.

The `content-hash` decides whether the project has changed, as it does for Poetry. The locked
sources only serve to name the change. The hash does not cover local packages, for which the lock
file has a copy of their requirements.
"""

from __future__ import annotations

import hashlib
import json
import posixpath
import re
from collections.abc import Iterable, Iterator

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.changes import origins
from flowctl.recipe.dependencies.changes.origins import Origin
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Entries,
    Table,
    dig,
    is_flowctl,
    is_outside,
)

_PROJECT_KEYS = ("requires-python", "dependencies", "optional-dependencies")
_FIRST_KEYS = ("dependencies", "dev-dependencies", "source", "extras")
"""The keys of `tool.poetry` that the hash has covered from the start."""
_HASHED_SINCE = {"dependency-groups": (2, 3), "project": (2, 0)}
"""The tables that later versions of Poetry added to the hash, the newest first."""
_WRITER = re.compile(r"#.*Poetry (\d+)\.(\d+)")


def of_project(
    dependencies: Dependencies, lock: Table, entries: Entries, needed: Iterable[Requirement]
) -> Iterator[str]:
    """Yield the changes of the pyproject.toml beside the lock file."""
    table = dependencies.table(pyproject.file_in(dependencies.top))
    locked_hash = dig(lock, "metadata", "content-hash")
    if not locked_hash or locked_hash in _hashes(table, dependencies.read(dependencies.file) or ""):
        return
    changes = []
    for requirement in needed:
        name = canonicalize_name(requirement.name)
        locked = [_locked_origin(dependencies, entry) for entry in entries.get(name, ())]
        declared = _declared(dependencies, table, requirement, dependencies.top)
        is_added = not all(origin.is_locked_in(locked) for origin in declared)
        is_removed = not declared and all(origin.kind != "index" for origin in locked)
        if locked and (is_added or is_removed) and not is_flowctl(name):
            changes.append(f"the source of {name}")
    if _has_other_index(dependencies, table, entries):
        changes.append("`tool.poetry.source`")
    yield from changes or ["the requirements or `tool.poetry.source`"]


def of_local_packages(dependencies: Dependencies, entries: Entries) -> Iterator[str]:
    """Yield the changed sources of what the needed local packages require."""
    for name in dependencies.locked:
        for package in entries.get(name, ()):
            source = dig(package, "source")
            folder = posixpath.join(dependencies.top, source.get("url", ""))
            if source.get("type") == "directory" and not is_outside(folder):
                yield from _of_local_package(dependencies, package, folder)


def _of_local_package(dependencies: Dependencies, package: Table, folder: str) -> Iterator[str]:
    table = dependencies.table(pyproject.file_in(folder))
    main = {"dependencies": dig(table, "tool", "poetry", "dependencies")}
    table = {"project": dig(table, "project"), "tool": {"poetry": main}}
    copy = {"tool": {"poetry": {"dependencies": dig(package, "dependencies")}}}
    for requirement in pyproject.requirements(dependencies, table, (), ()):
        name = canonicalize_name(requirement.name)
        records = [keys for other, keys in pyproject.sources_of(copy) if other == name]
        if len(records) != 1 or is_flowctl(name):  # Poetry merges and drops alternatives
            continue
        declared = _declared(dependencies, table, requirement, folder)
        direct = [origin for origin in declared if origin.kind != "index"]
        locked = origins.of_tables(records, folder)
        is_added = not all(origin.is_locked_in(locked) for origin in direct)
        if is_added or (locked and not direct):
            yield f"the source of {name}"


def _hashes(table: Table, lock_text: str) -> Iterator[str]:
    """Yield the hashes that a current lock file may have, by the version in its first line."""
    writer = _WRITER.match(lock_text)
    version = (int(writer[1]), int(writer[2])) if writer else (1, 0)
    yield _content_hash(table)
    for key, since in _HASHED_SINCE.items():
        if version < since:
            table = {**table, key: {}}
            yield _content_hash(table)


def _content_hash(table: Table) -> str:
    project = _part(dig(table, "project"), _PROJECT_KEYS)
    poetry = _part(dig(table, "tool", "poetry"), (*_FIRST_KEYS, "group"))
    standard = {"project": project, "dependency-groups": dig(table, "dependency-groups")}
    content: dict[str, object] = {key: value for key, value in standard.items() if value}
    if content:
        content["tool"] = {"poetry": poetry}
    else:
        content = dict.fromkeys(_FIRST_KEYS) | poetry
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def _part(table: Table, keys: Iterable[str]) -> dict[str, object]:
    return {key: table[key] for key in keys if key in table}


def _declared(
    dependencies: Dependencies, table: Table, requirement: Requirement, folder: str
) -> list[Origin]:
    """Return the origins that the pyproject.toml of a folder names for a requirement."""
    if requirement.url:
        return [origins.of_url(requirement.url, folder)]
    indexes = _indexes(table)
    sources = []
    for name, keys in pyproject.sources_of({"tool": {"poetry": dig(table, "tool", "poetry")}}):
        if name == canonicalize_name(requirement.name) and pyproject.is_here(dependencies, keys):
            index = indexes.get(keys.get("source", "").lower())
            sources.append({"index": index} if index else keys)
    return origins.of_tables(sources, folder)


def _indexes(table: Table) -> dict[str, str]:
    """Return the addresses of the indexes of a project by name."""
    sources = dig(table, "tool", "poetry", "source")
    return {source["name"].lower(): source.get("url", origins.PYPI) for source in sources}


def _locked_origin(dependencies: Dependencies, package: Table) -> Origin:
    source = dig(package, "source")
    key = {"legacy": "index", "git": "git", "url": "url"}.get(source.get("type", "legacy"), "path")
    keys = {key: source.get("url", origins.PYPI), "rev": source.get("reference", "")}
    return origins.of_tables([keys | _part(source, ["subdirectory"])], dependencies.top)[0]


def _has_other_index(dependencies: Dependencies, table: Table, entries: Entries) -> bool:
    """Return whether a needed package is locked from an index that the project does not use."""
    addresses = list(_indexes(table).values())
    sources = dig(table, "tool", "poetry", "source")
    if all(source.get("priority", "primary") != "primary" for source in sources):
        addresses.append(origins.PYPI)
    indexes = [origins.of_index(address, dependencies.top) for address in addresses]
    needed = [package for name in dependencies.locked for package in entries.get(name, ())]
    locked = [_locked_origin(dependencies, package) for package in needed]
    return any(origin.kind == "index" and origin not in indexes for origin in locked)
