"""Read lock files: the versions and hashes of the packages that one interpreter needs."""

from __future__ import annotations

import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple
from urllib.parse import parse_qs, urlsplit

from packaging.utils import canonicalize_name
from packaging.version import Version

from flowctl.recipe.dependencies import outdated, pyproject
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Table,
    dig,
    git_line,
    is_flowctl,
    normal,
    select,
)
from flowctl.recipe.syntax.requirements import ARCHIVES


class _Edge(NamedTuple):
    """A need for a package of the lock file."""

    name: str
    extras: Iterable[str]
    fits: Callable[[Table], bool]
    """Chooses among several entries of that name."""


def _reachable(
    lock: Table,
    roots: Iterable[_Edge],
    edges_of: Callable[[Table, str], Iterable[_Edge]],
    tool: str,
) -> list[Table]:
    """Return the packages that `roots` need; `edges_of` gives the needs of a package or one of its extras."""
    entries = defaultdict[str, list[Table]](list)
    for package in sorted(
        lock.get("package", ()), key=lambda entry: Version(entry.get("version", "0"))
    ):
        entries[canonicalize_name(package["name"])].insert(0, package)
    chosen, seen, pending = dict[str, Table](), set[tuple[str, str]](), list(roots)
    for edge in pending:
        if is_flowctl(name := canonicalize_name(edge.name)):
            continue
        if not entries[name]:
            raise ValueError(f"it is outdated and lacks {name}; run `{tool} lock`")
        package = chosen.setdefault(name, next(filter(edge.fits, entries[name]), entries[name][0]))
        for extra in ("", *normal(edge.extras)):
            if (name, extra) not in seen:
                seen.add((name, extra))
                pending += edges_of(package, extra)
    return [chosen[name] for name in sorted(chosen)]


def _add_path(found: Dependencies, name: str, path: str) -> None:
    place = found.inside(posixpath.dirname(found.file), path, name)
    if place and (place.lower().endswith(ARCHIVES) or not pyproject.add_folder(found, place)):
        found.pin(f"./{place}")


def read_uv(found: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]) -> None:
    """Add what uv.lock lists for the member of its workspace that contains `folder`."""
    lock = found.table(found.file)
    if lock.get("version") != 1:
        raise ValueError(
            "its format is unknown; upgrade flowctl, or name another file in `dependencies`"
        )
    roots, chosen = _uv_roots(found, lock, folder, extras, groups)
    used: list[tuple[Table, str]] = []

    def edges(items: Iterable[Table]) -> Iterator[_Edge]:
        for item in items:
            if found.applies(item.get("marker", ""), chosen):
                keys = {key: item[key] for key in ("version", "source") if key in item}
                yield _Edge(item["name"], item.get("extra", ()), partial(_has, keys))

    def edges_of(package: Table, extra: str) -> Iterator[_Edge]:
        used.append((package, extra))
        return edges(
            dig(package, *(("optional-dependencies", extra) if extra else ("dependencies",)))
        )

    packages = {item["name"]: item for item in _reachable(lock, edges(roots), edges_of, "uv")}
    for package in packages.values():
        _add_uv(found, package)
    found.outdated = outdated.of_uv(found, used, packages, groups)


def _has(keys: Table, package: Table) -> bool:
    return all(package.get(key) == value for key, value in keys.items())


def _uv_roots(
    found: Dependencies, lock: Table, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> tuple[list[Table], set[str]]:
    """Return the needs of the project, and the names by which markers select conflicting extras."""
    members = {
        posixpath.normpath(posixpath.join(posixpath.dirname(found.file), path)): package
        for package in lock.get("package", ())
        if (path := package["source"].get("editable") or package["source"].get("virtual"))
    }
    around = [path for path in members if path == "." or f"{folder}/".startswith(f"{path}/")]
    if not around:
        raise ValueError(f"it locks a workspace; set `path` to one of {', '.join(members)}")
    root = members[place := max(around, key=len)]
    name, table = root["name"], found.table(pyproject.file_in(place))
    locked = {item["name"] for item in dig(root, "metadata", "requires-dist")}
    for item in pyproject.requirements(found, table, (), ()) if "metadata" in root else ():
        if canonicalize_name(item.name) not in locked and not is_flowctl(item.name):
            raise ValueError(f"it is outdated and lacks {item.name}; run `uv lock`")
    declared = (*dig(root, "metadata", "provides-extras"), *dig(root, "optional-dependencies"))
    select("extra", extras, dict.fromkeys(declared, ()))
    known = dict.fromkeys(dig(root, "metadata", "requires-dev"), ()) | dig(root, "dev-dependencies")
    kinds = (("extra", extras), ("group", groups))
    chosen = {f"{kind}-{len(name)}-{name}-{item}" for kind, items in kinds for item in items}
    return [{"name": name, "extra": extras}, *select("group", groups, known)], chosen


def _add_uv(found: Dependencies, package: Table) -> None:
    name, source = package["name"], package["source"]
    files = (package.get("sdist", {}), *package.get("wheels", ()))
    hashes = [file.get("hash", "") for file in files]
    if "git" in source:
        url = urlsplit(source["git"])
        folder = parse_qs(url.query).get("subdirectory", [""])[0]
        found.pin(git_line(name, re.split("[?#]", source["git"])[0], url.fragment, folder))
    elif "url" in source:
        folder = f"#subdirectory={source['subdirectory']}" if "subdirectory" in source else ""
        found.pin(f"{name} @ {source['url']}{folder}", hashes)
    elif "registry" in source:
        found.pin(f"{name}=={package['version']}", hashes, source["registry"])
    else:
        _add_path(found, name, next(iter(source.values())))


def read_poetry(found: Dependencies, extras: Sequence[str], groups: Sequence[str]) -> None:
    """Add what poetry.lock lists for the pyproject.toml beside it."""
    folder = posixpath.dirname(found.file) or "."
    if not (table := found.table(pyproject.file_in(folder))):
        raise ValueError("there is no pyproject.toml beside it")

    def fits(constraint: str, package: Table) -> bool:
        markers = package.get("markers", "")
        texts = markers.values() if isinstance(markers, dict) else [markers]
        return (
            pyproject.allows(constraint, package["version"])
            and pyproject.allows(package.get("python-versions", ""), found.python)
            and any(found.applies(text, extras) for text in texts)
        )

    def edges_of(package: Table, extra: str) -> Iterator[_Edge]:
        lists = {canonicalize_name(name): items for name, items in dig(package, "extras").items()}
        optional = normal(re.split(r"[^\w.-]", line)[0] for line in lists.get(extra, ()))  # type: ignore[call-overload]
        for name, value in dig(package, "dependencies").items():
            for keys in pyproject.poetry_variants(found, value, [extra]):
                if not keys.get("optional") or canonicalize_name(name) in optional:
                    yield _Edge(
                        name, keys.get("extras", ()), partial(fits, keys.get("version", ""))
                    )

    needed = pyproject.requirements(found, table, extras, groups)
    roots = (_Edge(item.name, item.extras, partial(fits, str(item.specifier))) for item in needed)
    pyproject.add_folder(found, folder)
    for package in _reachable(found.table(found.file), roots, edges_of, "poetry"):
        _add_poetry(found, package)
    found.outdated = outdated.of_poetry(found, table, needed)


def _add_poetry(found: Dependencies, package: Table) -> None:
    name, source = package["name"], dig(package, "source")
    files = package.get("files") or dig(found.table(found.file), "metadata", "files", name)
    hashes, url = [file["hash"] for file in files], source.get("url", "")
    match source.get("type"):
        case "git":
            commit = source.get("resolved_reference") or source["reference"]
            found.pin(git_line(name, url, commit, source.get("subdirectory", "")))
        case "directory" | "file":
            _add_path(found, name, url)
        case "url":
            found.pin(f"{name} @ {url}", hashes)
        case _:
            found.pin(f"{name}=={package['version']}", hashes, url)


def read_pylock(found: Dependencies, extras: Sequence[str], groups: Sequence[str]) -> None:
    """Add what a pylock.toml lists; without `groups`, those that it has as its default."""
    lock = found.table(found.file)
    if not str(lock.get("lock-version")).startswith("1."):
        raise ValueError(
            "its format is unknown; upgrade flowctl, or name another file in `dependencies`"
        )
    default = lock.get("default-groups", [])
    select("extra", extras, dict.fromkeys(lock.get("extras", ()), ()))
    select("group", groups, dict.fromkeys([*lock.get("dependency-groups", ()), *default], ()))
    for package in lock.get("packages", ()):
        is_needed = found.applies(package.get("marker", ""), extras, (*groups, *normal(default)))
        if is_needed and not is_flowctl(package["name"]):
            _add_pylock(found, package)


def _add_pylock(found: Dependencies, package: Table) -> None:
    name, archive, vcs = package["name"], dig(package, "archive"), dig(package, "vcs")
    files = (archive, dig(package, "sdist"), *package.get("wheels", ()))
    hashes = [f"{kind}:{value}" for file in files for kind, value in dig(file, "hashes").items()]
    if vcs:
        found.pin(git_line(name, vcs["url"], vcs["commit-id"], vcs.get("subdirectory", "")))
    elif "url" in archive:
        found.pin(f"{name} @ {archive['url']}", hashes)
    elif local := archive or dig(package, "directory"):
        _add_path(found, name, local["path"])
    else:
        found.pin(f"{name}=={package['version']}", hashes, package.get("index", ""))
