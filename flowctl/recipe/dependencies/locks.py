"""Find the local packages in a lock file, and the names that a project may need.

Versions and origins are left to the tool that installs from it. Markers matter only for local
packages: a folder that is imported would hide the package that the tool selects in its place.
"""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import outdated, pyproject
from flowctl.recipe.dependencies.collected import (
    OWN_NAMES,
    Dependencies,
    Table,
    Tool,
    dig,
    is_flowctl,
    normal,
    select,
)

_UV_PATHS = ("editable", "virtual", "directory", "path")
_NO_NAME = ""
_Entries = Mapping[str, Sequence[Table]]
"""The entries of a lock file by name."""
_Need = tuple[str, str]
"""The name of a package, and one of its extras or an empty text."""


def inspect_uv(
    dependencies: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what uv.lock has for the member of its workspace that contains `folder`."""
    lock = _open(dependencies, Tool.UV)
    entries = _entries_by_name([*lock.get("package", ()), *_uv_groups_only(dependencies, lock)])
    dependencies.project, root = _uv_member(dependencies, entries, folder)
    declared = (*dig(root, "metadata", "provides-extras"), *dig(root, "optional-dependencies"))
    select("extra", extras, dict.fromkeys(declared, ()))
    known = dict.fromkeys(dig(root, "metadata", "requires-dev"), ()) | dig(root, "dev-dependencies")
    roots = [{"name": root["name"], "extra": extras}, *select("group", groups, known)]
    needs = _add_needed(dependencies, entries, _needs(roots))
    dependencies.locked.pop(_NO_NAME, None)
    used = [(package, extra) for name, extra in needs for package in entries[name]]
    for package in _uv_selected(dependencies, entries, root, extras, groups):
        for key in package["source"].keys() & _UV_PATHS:
            _add_path(dependencies, package["name"], package["source"][key])
    dependencies.outdated = outdated.of_uv(dependencies, used, entries, groups)


def inspect_poetry(
    dependencies: Dependencies, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what poetry.lock has for the pyproject.toml beside it."""
    if not (table := dependencies.table(pyproject.file_in(dependencies.top))):
        raise ValueError("there is no pyproject.toml beside it")
    entries = _entries_by_name(_open(dependencies, Tool.POETRY).get("package", ()))
    needed = pyproject.requirements(dependencies, table, extras, groups)
    pyproject.add_folder(dependencies, dependencies.top)
    for name, _ in _add_needed(
        dependencies, entries, _needs(requirement.name for requirement in needed)
    ):
        for package in entries[name]:
            source = dig(package, "source")
            is_local = source.get("type") in ("directory", "file")
            if is_local and _poetry_selects(dependencies, table, package, extras):
                _add_path(dependencies, name, source["url"])
    dependencies.outdated = outdated.of_poetry(dependencies, table, needed, entries)


def inspect_pylock(
    dependencies: Dependencies, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what a pylock.toml has for these extras and groups, and for its default groups."""
    lock = _open(dependencies, Tool.PYLOCK)
    default = lock.get("default-groups", [])
    select("extra", extras, dict.fromkeys(lock.get("extras", ()), ()))
    select("group", groups, dict.fromkeys([*lock.get("dependency-groups", ()), *default], ()))
    for package in lock.get("packages", ()):
        is_needed = dependencies.applies(
            package.get("marker", ""), extras, (*groups, *normal(default))
        )
        if is_needed and not is_flowctl(name := canonicalize_name(package["name"])):
            dependencies.locked[name] = [package["version"]] if "version" in package else []
            if path := dig(package, "directory", "path") or dig(package, "archive", "path"):
                _add_path(dependencies, name, path)


def _open(dependencies: Dependencies, tool: Tool) -> Table:
    """Record that a tool installs from the lock file, and return the content of the file."""
    dependencies.tool = tool
    dependencies.is_locked = True
    dependencies.settings[dependencies.file] = dependencies.read(dependencies.file)
    return dependencies.table(dependencies.file)


def _entries_by_name(packages: Iterable[Table]) -> _Entries:
    entries = defaultdict[str, list[Table]](list)
    for package in packages:
        entries[canonicalize_name(package["name"])].append(package)
    return entries


def _uv_groups_only(dependencies: Dependencies, lock: Table) -> Iterator[Table]:
    """Yield an entry for a pyproject.toml with only groups, which uv.lock has in its manifest."""
    groups = dig(lock, "manifest", "dependency-groups")
    has_project = "project" in dependencies.table(pyproject.file_in(dependencies.top))
    if groups and not (has_project or dig(lock, "manifest", "members")):
        yield {
            "name": _NO_NAME,
            "source": {"virtual": "."},
            "metadata": {"requires-dev": groups},
            "dev-dependencies": {
                name: [
                    {**dependency, "extra": dependency.get("extras", ())} for dependency in members
                ]
                for name, members in groups.items()
            },
        }


def _uv_member(dependencies: Dependencies, entries: _Entries, folder: str) -> tuple[str, Table]:
    """Return the folder and the entry of the innermost local package around a folder."""
    members = {
        posixpath.normpath(posixpath.join(dependencies.top, path)): package
        for packages in entries.values()
        for package in packages
        if (path := package["source"].get("editable") or package["source"].get("virtual"))
    }
    around = [path for path in members if path == "." or f"{folder}/".startswith(f"{path}/")]
    if not around:
        raise ValueError(f"it locks a workspace; set `path` to one of {', '.join(members)}")
    place = max(around, key=len)
    return place, members[place]


def _uv_selected(
    dependencies: Dependencies,
    entries: _Entries,
    root: Table,
    extras: Sequence[str],
    groups: Sequence[str],
) -> list[Table]:
    """Return the entries that uv installs on this platform."""
    project_key = f"{len(root['name'])}-{root['name']}"
    # Markers have these names for what is declared as conflicting.
    chosen = {f"project-{project_key}", *(f"group-{project_key}-{name}" for name in groups)}
    chosen |= {f"extra-{project_key}-{name}" for name in extras}
    pending = [{"name": root["name"], "source": root["source"], "extra": extras}]
    pending += (dependency for name in groups for dependency in dig(root, "dev-dependencies", name))
    reached: list[tuple[Table, str]] = []
    for dependency in pending:
        if is_flowctl(dependency["name"]) or not dependencies.applies(
            dependency.get("marker", ""), chosen
        ):
            continue
        for name, extra in _needs([dependency]):
            chosen.add(f"extra-{len(name)}-{name}-{extra}")
            keys = ("optional-dependencies", extra) if extra else ("dependencies",)
            for package in entries[name]:
                has_source = dependency.get("source", package["source"]) == package["source"]
                if has_source and (package, extra) not in reached:
                    reached.append((package, extra))
                    pending += dig(package, *keys)
    return [package for package, extra in reached if not extra]


def _poetry_selects(
    dependencies: Dependencies, table: Table, package: Table, extras: Sequence[str]
) -> bool:
    """Return whether a local package is for this platform.

    Before version 2.1 of the lock format, only pyproject.toml has this information.
    """
    markers = package.get("markers", "")
    if isinstance(markers, dict):
        by_group = (markers.get(group, "") for group in package["groups"])
        return any(dependencies.applies(marker, extras) for marker in by_group)
    if "groups" in package:
        return dependencies.applies(markers, extras)
    path = posixpath.normpath(package["source"]["url"])
    named = [
        keys
        for _, keys in pyproject.sources_of(table)
        if posixpath.normpath(keys.get("path", "")) == path
    ]
    return not named or any(pyproject.is_here(dependencies, keys, extras) for keys in named)


def _add_needed(
    dependencies: Dependencies, entries: _Entries, roots: Iterable[_Need]
) -> list[_Need]:
    """Record and return what `roots` may need on any platform; skip what only flowctl needs."""
    needs = _reachable(entries, roots, without=OWN_NAMES)
    for name, _ in needs:
        dependencies.locked[name] = [
            entry["version"] for entry in entries[name] if "version" in entry
        ]
    of_flowctl = [
        (name, extra)
        for name in OWN_NAMES
        for package in entries[name]
        for extra in ("", *dig(package, "optional-dependencies"))
    ]
    dependencies.skipped |= {
        name for name, _ in _reachable(entries, of_flowctl)
    } - dependencies.locked.keys()
    return needs


def _reachable(
    entries: _Entries, roots: Iterable[_Need], without: Sequence[str] = ()
) -> list[_Need]:
    """Return `roots` and all that they need, without following the packages in `without`."""
    reached: dict[_Need, None] = {}
    pending = list(roots)
    for name, extra in pending:
        if name in without or (name, extra) in reached:
            continue
        reached[name, extra] = None
        keys = ("optional-dependencies", extra) if extra else ("dependencies",)
        for package in entries[name]:
            pending += _needs(dig(package, *keys))
    return list(reached)


def _needs(items: Iterable[Table | str]) -> Iterator[_Need]:
    """Yield what a list of dependencies names: uv writes tables, and Poetry names."""
    for dependency in items:
        keys: Table = {"name": dependency} if isinstance(dependency, str) else dependency
        for extra in ("", *normal(keys.get("extra", ()))):
            yield canonicalize_name(keys["name"]), extra


def _add_path(dependencies: Dependencies, name: str, path: str) -> None:
    if place := dependencies.inside(dependencies.top, path, name):
        pyproject.add_path(dependencies, place)
