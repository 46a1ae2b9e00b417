"""Find the local packages in a lock file, and the names that a project may need.

Versions and origins are left to the tool that installs from it. Markers matter only for local
packages: a folder that is imported would hide the package that the tool selects in its place.

The tools are not asked, as with `uv export --frozen`, because the local packages are part of the
key of an environment. A host needs that key to find an existing build, before it installs a tool
or starts a container. Plans need the same answer on machines without the tool, and for git sources
without a checkout. Poetry has no export without a plugin.

The order in which local packages are added is part of that key, too.
"""

import posixpath
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import outdated, pyproject
from flowctl.recipe.dependencies.collected import (
    OWN_NAMES,
    Dependencies,
    Entries,
    Need,
    Table,
    Tool,
    dig,
    is_flowctl,
    normal,
    select,
)

_UV_PATHS = ("editable", "virtual", "directory", "path")
_NO_NAME = ""


def inspect_uv(
    dependencies: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what uv.lock has for the member of its workspace that contains `folder`."""
    lock = _open(dependencies, Tool.UV)
    entries = _entries_by_name([*lock.get("package", ()), *_uv_groups_only(dependencies, lock)])
    dependencies.project, project = _uv_member(dependencies, entries, folder)
    needs = _add_needed(dependencies, entries, _uv_roots(project, extras, groups))
    dependencies.locked.pop(_NO_NAME, None)
    for package in _uv_selected(dependencies, entries, project, extras, groups):
        for kind, path in package["source"].items():
            if kind in _UV_PATHS:
                _add_path(dependencies, package["name"], path)
    dependencies.outdated = outdated.of_uv(dependencies, entries, project, needs, groups)


def inspect_poetry(
    dependencies: Dependencies, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what poetry.lock has for the pyproject.toml beside it."""
    table = dependencies.table(pyproject.file_in(dependencies.top))
    if not table:
        raise ValueError("there is no pyproject.toml beside it")

    lock = _open(dependencies, Tool.POETRY)
    entries = _entries_by_name(lock.get("package", ()))
    requirements = pyproject.requirements(dependencies, table, extras, groups)
    pyproject.add_folder(dependencies, dependencies.top)

    roots = _needs(requirement.name for requirement in requirements)
    for need in _add_needed(dependencies, entries, roots):
        for package in entries.get(need.name, ()):
            source = dig(package, "source")
            is_local = source.get("type") in ("directory", "file")
            if is_local and _poetry_selects(dependencies, table, package, extras):
                _add_path(dependencies, need.name, source["url"])

    dependencies.outdated = outdated.of_poetry(dependencies, table, requirements, entries)


def inspect_pylock(
    dependencies: Dependencies, extras: Sequence[str], groups: Sequence[str]
) -> None:
    """Add what a pylock.toml has for these extras and groups, and for its default groups."""
    lock = _open(dependencies, Tool.PYLOCK)
    default_groups = lock.get("default-groups", [])
    _check_known("extra", extras, lock.get("extras", ()))
    _check_known("group", groups, [*lock.get("dependency-groups", ()), *default_groups])

    selected_groups = (*groups, *normal(default_groups))
    for package in lock.get("packages", ()):
        if not dependencies.applies(package.get("marker", ""), extras, selected_groups):
            continue
        name = canonicalize_name(package["name"])
        if is_flowctl(name):
            continue

        dependencies.locked[name] = _versions([package])
        path = dig(package, "directory", "path") or dig(package, "archive", "path")
        if path:
            _add_path(dependencies, name, path)


def _open(dependencies: Dependencies, tool: Tool) -> Table:
    """Record that a tool installs from the lock file, and return the content of the file."""
    dependencies.tool = tool
    dependencies.is_locked = True
    dependencies.settings[dependencies.file] = dependencies.read(dependencies.file)
    return dependencies.table(dependencies.file)


def _entries_by_name(packages: Iterable[Table]) -> Entries:
    entries = defaultdict[str, list[Table]](list)
    for package in packages:
        entries[canonicalize_name(package["name"])].append(package)
    return dict(entries)


def _check_known(kind: str, names: Iterable[str], known: Iterable[str]) -> None:
    """Raise ValueError if one of these extras or groups does not exist."""
    select(kind, names, dict.fromkeys(known, ()))


def _uv_groups_only(dependencies: Dependencies, lock: Table) -> Iterator[Table]:
    """Yield an entry for a pyproject.toml with only groups, which uv.lock has in its manifest."""
    groups = dig(lock, "manifest", "dependency-groups")
    has_project = "project" in dependencies.table(pyproject.file_in(dependencies.top))
    if has_project or not groups or dig(lock, "manifest", "members"):
        return
    # The manifest calls `extras` what the dependencies of an entry call `extra`.
    group_dependencies = {
        name: [{**member, "extra": member.get("extras", ())} for member in members]
        for name, members in groups.items()
    }
    yield {
        "name": _NO_NAME,
        "source": {"virtual": "."},
        "metadata": {"requires-dev": groups},
        "dev-dependencies": group_dependencies,
    }


def _uv_member(dependencies: Dependencies, entries: Entries, folder: str) -> tuple[str, Table]:
    """Return the folder and the entry of the innermost local package around a folder."""
    members = {}
    for packages in entries.values():
        for package in packages:
            path = package["source"].get("editable") or package["source"].get("virtual")
            if path:
                members[posixpath.normpath(posixpath.join(dependencies.top, path))] = package
    around = [path for path in members if path == "." or f"{folder}/".startswith(f"{path}/")]
    if not around:
        raise ValueError(f"it locks a workspace; set `path` to one of {', '.join(members)}")
    innermost = max(around, key=len)
    return innermost, members[innermost]


def _uv_roots(project: Table, extras: Sequence[str], groups: Sequence[str]) -> Iterator[Need]:
    """Return the project with its extras, and the members of its groups.

    Raises:
        ValueError: it lacks one of the extras or groups.
    """
    # An extra or a group without packages may be listed only in the metadata.
    declared_extras = dig(project, "metadata", "provides-extras")
    _check_known("extra", extras, [*declared_extras, *dig(project, "optional-dependencies")])
    declared_groups = dict.fromkeys(dig(project, "metadata", "requires-dev"), ())
    members = select("group", groups, declared_groups | dig(project, "dev-dependencies"))
    return _needs([{"name": project["name"], "extra": extras}, *members])


def _uv_selected(
    dependencies: Dependencies,
    entries: Entries,
    project: Table,
    extras: Sequence[str],
    groups: Sequence[str],
) -> list[Table]:
    """Return the entries that uv installs on this platform."""
    marker_extras = {_conflict_name("project", project["name"])}
    marker_extras.update(_conflict_name("group", project["name"], group) for group in groups)
    marker_extras.update(_conflict_name("extra", project["name"], extra) for extra in extras)

    pending = [{"name": project["name"], "source": project["source"], "extra": extras}]
    for group in groups:
        pending += dig(project, "dev-dependencies", group)

    reached: list[tuple[Table, str]] = []
    for dependency in pending:  # grows in the loop
        marker = dependency.get("marker", "")
        if is_flowctl(dependency["name"]) or not dependencies.applies(marker, marker_extras):
            continue
        for name, extra in _needs([dependency]):
            if extra:
                marker_extras.add(_conflict_name("extra", name, extra))
            for package in entries.get(name, ()):
                # A dependency names its source only if the package has several entries.
                is_meant = dependency.get("source", package["source"]) == package["source"]
                if is_meant and (package, extra) not in reached:
                    reached.append((package, extra))
                    pending += _dependencies_of(package, extra)

    return [package for package, extra in reached if not extra]


def _conflict_name(kind: str, package: str, *part: str) -> str:
    """Return how the markers of uv.lock name a project, extra or group that may be in conflict.

    >>> _conflict_name("extra", "shop", "cpu"), _conflict_name("project", "shop")
    ('extra-4-shop-cpu', 'project-4-shop')
    """
    return "-".join([kind, str(len(package)), package, *part])


def _poetry_selects(
    dependencies: Dependencies, table: Table, package: Table, extras: Sequence[str]
) -> bool:
    """Return whether a local package is for this platform."""
    markers = package.get("markers", "")
    if isinstance(markers, dict):
        by_group = (markers.get(group, "") for group in package["groups"])
        return any(dependencies.applies(marker, extras) for marker in by_group)
    if "groups" in package:
        return dependencies.applies(markers, extras)
    # Before version 2.1 of the lock format, only pyproject.toml has the markers.
    path = posixpath.normpath(package["source"]["url"])
    sources = [
        source
        for _, source in pyproject.sources_of(table)
        if posixpath.normpath(source.get("path", "")) == path
    ]
    return not sources or any(pyproject.is_here(dependencies, source, extras) for source in sources)


def _add_needed(dependencies: Dependencies, entries: Entries, roots: Iterable[Need]) -> list[Need]:
    """Record and return what `roots` may need on any platform; skip what only flowctl needs."""
    needs = _reachable(entries, roots, without=OWN_NAMES)
    for need in needs:
        dependencies.locked[need.name] = _versions(entries.get(need.name, ()))
    for need in _reachable(entries, _flowctl_with_extras(entries)):
        if need.name not in dependencies.locked:
            dependencies.skipped.add(need.name)
    return needs


def _flowctl_with_extras(entries: Entries) -> Iterator[Need]:
    for name in OWN_NAMES:
        for package in entries.get(name, ()):
            yield Need(name)
            for extra in dig(package, "optional-dependencies"):
                yield Need(name, extra)


def _reachable(entries: Entries, roots: Iterable[Need], without: Sequence[str] = ()) -> list[Need]:
    """Return `roots` and all that they need, without following the packages in `without`."""
    reached: dict[Need, None] = {}  # a set that keeps its order
    pending = list(roots)
    for need in pending:  # grows in the loop
        if need.name in without or need in reached:
            continue
        reached[need] = None
        for package in entries.get(need.name, ()):
            pending += _needs(_dependencies_of(package, need.extra))
    return list(reached)


def _dependencies_of(package: Table, extra: str) -> Any:
    """Return the dependencies of an entry, or those that one of its extras adds."""
    if extra:
        return dig(package, "optional-dependencies", extra)
    return dig(package, "dependencies")


def _needs(listed: Iterable[Table | str]) -> Iterator[Need]:
    """Yield what a list of dependencies names: uv writes tables, and Poetry names."""
    for dependency in listed:
        if isinstance(dependency, str):
            yield Need(canonicalize_name(dependency))
            continue
        name = canonicalize_name(dependency["name"])
        yield Need(name)
        for extra in normal(dependency.get("extra", ())):
            yield Need(name, extra)


def _versions(packages: Iterable[Table]) -> list[str]:
    return [package["version"] for package in packages if "version" in package]


def _add_path(dependencies: Dependencies, name: str, path: str) -> None:
    if place := dependencies.inside(dependencies.top, path, name):
        pyproject.add_path(dependencies, place)
