"""Read pyproject.toml: the standard tables, and those of Poetry and uv."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from flowctl.errors import NotText
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Table,
    dig,
    git_line,
    is_flowctl,
    normal,
    select,
)

_CLAUSE = re.compile(r"(\^|~=|~|[<>=!]=|[<>=])?\s*(\d[\w.*+!-]*)")
_COMPILERS = ("maturin", "scikit_build_core", "mesonpy")
"""Build backends for extension modules."""
_EXTENSIONS = re.compile(r"^[^#\n]*\b(ext_modules|rust_extensions|cffi_modules)\b", re.MULTILINE)
_PACKAGE_DIR = re.compile(r"""package_dir\s*=\s*(?:\{\s*['"]{2}\s*:\s*['"]|=\s*)([\w./-]+)""")
"""The folder of all packages, in setup.py or setup.cfg."""


def file_in(folder: str) -> str:
    """Return the path of the pyproject.toml of a folder."""
    return posixpath.normpath(posixpath.join(folder, "pyproject.toml"))


def own_name(table: Table) -> str:
    """Return the normalized name of the project; empty if it has none."""
    return canonicalize_name(
        dig(table, "project", "name") or dig(table, "tool", "poetry", "name") or ""
    )


def is_static(table: Table) -> bool:
    """Return whether the dependencies are known without a build of the package."""
    is_dynamic = "dependencies" in dig(table, "project", "dynamic")
    return bool(
        dig(table, "tool", "poetry", "dependencies") or ("project" in table and not is_dynamic)
    )


def required_python(table: Table) -> str:
    """Return the versions of Python that a project allows; `||` separates alternatives."""
    text = dig(table, "project", "requires-python") or dig(
        table, "tool", "poetry", "dependencies", "python"
    )
    return text or ""


def allows(constraint: str, version: str) -> bool:
    """Return whether a version satisfies a constraint in the standard syntax, or in that of Poetry.

    >>> allows("^3.9", "3.12.1"), allows("~3.9 || >=3.13", "3.12.1")
    (True, False)
    """
    alternatives = (SpecifierSet(specifiers(part)) for part in re.split(r"\|+", constraint))
    return any(found.contains(version, prereleases=True) for found in alternatives)


def specifiers(constraint: str) -> str:
    """Return a constraint of Poetry in the standard syntax; of alternatives, the last one.

    >>> specifiers("^0.2.3"), specifiers("~1.2"), specifiers("1.*"), specifiers("*")
    ('>=0.2.3,<0.3', '>=1.2,<1.3', '==1.*', '')
    """
    found = []
    for operator, version in _CLAUSE.findall(constraint.rpartition("|")[2]):
        if operator not in ("^", "~"):
            found.append(("==" if operator in ("", "=") else operator) + version)
            continue
        numbers = [int(part) for part in re.findall(r"(?:^|\.)(\d+)", version)]
        first = next((place for place, number in enumerate(numbers) if number), len(numbers) - 1)
        place = first if operator == "^" else min(1, len(numbers) - 1)
        limit = ".".join(map(str, [*numbers[:place], numbers[place] + 1]))
        found.append(f">={version.removesuffix('.*')},<{limit}")
    return ",".join(found)


def add_folder(found: Dependencies, folder: str) -> bool:
    """Make the package in a folder of the project importable where its build backend would look for it.

    Return False for one with extension modules, which the caller must install instead.
    """
    table, setup = found.table(file_in(folder)), _setup_text(found, folder)
    if not PurePosixPath(found.home).is_relative_to(folder) and _is_compiled(table, setup):
        found.compiled.append(folder)
        return False
    tool = dig(table, "tool")
    packages = dig(tool, "setuptools", "packages")
    places = [
        dig(tool, "setuptools", "package-dir", ""),
        *(dig(packages, "find", "where") if isinstance(packages, dict) else ()),
        *(package.get("from") for package in dig(tool, "poetry", "packages")),
        *map(posixpath.dirname, dig(tool, "hatch", "build", "targets", "wheel", "packages")),
        dig(tool, "uv", "build-backend", "module-root"),
        *_PACKAGE_DIR.findall(setup),
    ]
    if not any(places) and found.read(posixpath.normpath(f"{folder}/src/__init__.py")) is None:
        places = ["src"]
    found.folders += filter(
        None, (found.inside(folder, place) for place in (".", *filter(None, places)))
    )
    if re.fullmatch(r"[a-z0-9-]+", name := own_name(table)):
        version = dig(table, "project", "version") or dig(tool, "poetry", "version") or "0"
        found.versions[name] = re.sub(r"[^\w.+!]", "_", version)
        if text := "".join(_entry_points(table)):
            found.entry_points[name] = text
    return True


def _setup_text(found: Dependencies, folder: str) -> str:
    try:
        files = (posixpath.normpath(f"{folder}/{name}") for name in ("setup.py", "setup.cfg"))
        return "\n".join(found.read(file) or "" for file in files)
    except NotText:  # Python files may declare another encoding
        return ""


def _is_compiled(table: Table, setup: str) -> bool:
    return bool(
        str(dig(table, "build-system", "build-backend")).startswith(_COMPILERS)
        or dig(table, "tool", "setuptools", "ext-modules")
        or dig(table, "tool", "setuptools-rust")
        or _EXTENSIONS.search(setup)
    )


def _entry_points(table: Table) -> Iterator[str]:
    project, poetry = dig(table, "project"), dig(table, "tool", "poetry")
    groups = {
        "console_scripts": dig(project, "scripts") or dig(poetry, "scripts"),
        "gui_scripts": dig(project, "gui-scripts"),
        **(dig(project, "entry-points") or dig(poetry, "plugins")),
    }
    for group, items in groups.items():
        if points := [f"{name} = {to}\n" for name, to in items.items() if isinstance(to, str)]:
            yield f"[{group}]\n{''.join(points)}"


def requirements(
    found: Dependencies, table: Table, extras: Sequence[str], groups: Sequence[str]
) -> list[Requirement]:
    """Return what a project requires on this interpreter; a folder is a relative address."""
    poetry = dig(table, "tool", "poetry")
    main = list(_of_poetry(found, dig(poetry, "dependencies"), is_optional=False))
    optional = list(_of_poetry(found, dig(poetry, "dependencies"), is_optional=True))
    known_extras = {
        extra: [
            line for line in optional if canonicalize_name(Requirement(line).name) in normal(names)
        ]
        for extra, names in dig(poetry, "extras").items()
    } | dig(table, "project", "optional-dependencies")
    lines = [*(dig(table, "project", "dependencies") or main), *_groups(found, table, groups)]
    pending, selected = [*lines, *select("extra", extras, known_extras)], set(extras)
    needed = []
    for line in pending:
        item = Requirement(line)
        if not found.applies(str(item.marker or ""), selected):
            continue
        if canonicalize_name(item.name) == own_name(table):  # an extra that includes others
            pending += select("extra", more := set(normal(item.extras)) - selected, known_extras)
            selected |= more
        else:
            item.marker = None
            needed.append(item)
    return needed


def _groups(found: Dependencies, table: Table, names: Sequence[str]) -> Iterator[str]:
    known = {name: list(items) for name, items in dig(table, "dependency-groups").items()}
    poetry = dig(table, "tool", "poetry")
    others = [(name, dig(group, "dependencies")) for name, group in dig(poetry, "group").items()]
    for name, items in (*others, ("dev", dig(poetry, "dev-dependencies"))):
        if items:
            known.setdefault(name, []).extend(_of_poetry(found, items, is_optional=False))
    if older := dig(table, "tool", "uv", "dev-dependencies"):
        known.setdefault("dev", []).extend(older)
    pending = list(names)
    for name in pending:
        for item in select("group", [name], known):
            if isinstance(item, str):
                yield item
            elif (other := canonicalize_name(item["include-group"])) not in pending:
                pending.append(other)


def poetry_variants(found: Dependencies, value: Any, extras: Sequence[str] = ()) -> Iterator[Table]:
    """Yield the forms of a dependency of Poetry that apply to this interpreter."""
    for item in value if isinstance(value, list) else [value]:
        keys = {"version": item} if isinstance(item, str) else item
        is_here = keys.get("platform", "linux") == "linux" and allows(
            keys.get("python", ""), found.python
        )
        if is_here and found.applies(keys.get("markers", ""), extras):
            yield keys


def _of_poetry(found: Dependencies, table: Table, *, is_optional: bool) -> Iterator[str]:
    for name, value in table.items():
        for keys in poetry_variants(found, value) if name != "python" else ():
            if keys.get("optional", False) == is_optional:
                named = f"{name}[{','.join(keys.get('extras', ()))}]"
                yield direct_line(named, keys) or named + specifiers(keys.get("version", ""))


def direct_line(name: str, keys: Table) -> str:
    """Return the requirement for a source of Poetry or uv that is no index; else an empty text."""
    if "git" in keys:
        ref = keys.get("rev") or keys.get("tag") or keys.get("branch", "")
        return git_line(name, keys["git"], ref, keys.get("subdirectory", ""))
    if keys.get("workspace"):
        raise ValueError(
            f"{name} is a member of a workspace; run `uv lock`, and upload its top folder"
        )
    place = keys.get("url") or ("path" in keys and posixpath.join(".", keys["path"]))
    return f"{name} @ {place}" if place else ""


def lines(
    found: Dependencies, folder: str, extras: Sequence[str], groups: Sequence[str]
) -> Iterator[str]:
    """Yield the requirements of a project without a lock file, and add its indexes to `found`."""
    table, sources = found.table(file_in(folder)), dict[str, list[Table]]()
    explicit: dict[str, str] = {}
    for place in (folder, *_workspace(found, folder)):
        tool = dig(found.table(file_in(place)), "tool")
        explicit |= _add_indexes(found, tool)
        sources = dict(sources_of(tool, posixpath.relpath(f"/{place}", f"/{folder}"))) | sources
    for item in requirements(found, table, extras, groups):
        if is_flowctl(item.name):
            continue
        given = sources.get(canonicalize_name(item.name), [])
        keys = next((keys for keys in given if found.applies(keys.get("marker", ""))), {})
        # Installers would search such an index for all packages, and PyPI for this one.
        if (index := keys.get("index", "")) in explicit:
            raise ValueError(
                f'{item.name} comes from the explicit index "{index}", which needs a lock file; '
                f"run `{explicit[index]} lock`"
            )
        named = item.name + f"[{','.join(sorted(item.extras))}]" * bool(item.extras)
        yield direct_line(named, keys) or (f"{named} @ {item.url}" if item.url else str(item))


def _workspace(found: Dependencies, folder: str) -> list[str]:
    """Return the top folder of the workspace of which a folder is a member, if there is one."""
    for top in map(str, PurePosixPath(folder).parents):
        if keys := dig(found.table(file_in(top)), "tool", "uv", "workspace"):
            member = posixpath.relpath(f"/{folder}", f"/{top}")
            is_listed, is_excluded = (
                any(fnmatchcase(member, posixpath.normpath(pattern)) for pattern in dig(keys, key))
                for key in ("members", "exclude")
            )
            return [top] if is_listed and not is_excluded else []
    return []


def _add_indexes(found: Dependencies, tool: Table) -> dict[str, str]:
    """Add the indexes that serve all packages; return the names of the others, each with its tool."""
    explicit = {}
    for name, key in (("uv", "index"), ("poetry", "source")):
        for index in dig(tool, name, key):
            if not re.fullmatch(r"https?://\S+", url := index.get("url", "")):
                continue
            if index.get("explicit") or index.get("priority") == "explicit":
                explicit[index["name"]] = name
            else:
                option = "index" if index.get("default") else "extra-index"
                found.options.append(f"--{option}-url {url}")
    return explicit


def sources_of(tool: Table, start: str) -> Iterator[tuple[str, list[Table]]]:
    """Yield the packages that have a source of uv or an index of Poetry; paths begin with `start`."""
    poetry = dig(tool, "poetry")
    for group in (poetry, *dig(poetry, "group").values()):
        for name, value in dig(group, "dependencies").items():
            for keys in value if isinstance(value, list) else [value]:
                if isinstance(keys, dict) and "source" in keys:
                    yield canonicalize_name(name), [{"index": keys["source"]}]
    for name, value in dig(tool, "uv", "sources").items():
        yield (
            canonicalize_name(name),
            [
                keys | ({"path": posixpath.join(start, keys["path"])} if "path" in keys else {})
                for keys in (value if isinstance(value, list) else [value])
            ],
        )
