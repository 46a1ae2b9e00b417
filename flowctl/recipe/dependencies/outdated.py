"""Find what pyproject.toml requires and its lock file does not give. A wider range is no difference."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from urllib.parse import parse_qsl, unquote, urlsplit

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Table,
    dig,
    is_flowctl,
    name_in,
    normal,
)


def of_uv(
    found: Dependencies,
    used: Sequence[tuple[Table, str]],
    chosen: Mapping[str, Sequence[Table]],
    groups: Sequence[str],
) -> str:
    """Return the first difference of a uv.lock; `used` has packages with each extra, the project first."""
    for package, extra in used:
        kind, path = next(iter(package["source"].items()))
        if kind not in ("editable", "virtual", "directory") or "metadata" not in package:
            continue
        place = posixpath.normpath(posixpath.join(posixpath.dirname(found.file), path))
        table = {} if place.startswith(("/", "..")) else found.table(pyproject.file_in(place))
        own = groups if package is used[0][0] else ()
        for selected in (((), ()), ([extra] if extra else (), own)):
            for difference in _unmet(found, table, package, chosen, *selected):
                return _message(found, difference, "uv")
    return ""


def _unmet(
    found: Dependencies,
    table: Table,
    package: Table,
    chosen: Mapping[str, Sequence[Table]],
    extras: Sequence[str],
    groups: Sequence[str],
) -> Iterator[str]:
    """Yield the unmet requirements of a local package, whose pyproject.toml is `table`.

    Those that uv has recorded as they are count as met, because an override may have replaced them.
    """
    table = {**table, "tool": {"uv": dig(table, "tool", "uv")}}  # uv ignores the tables of Poetry
    recorded = list(dig(package, "metadata", "requires-dist"))
    if not extras and not groups:
        recorded = [item for item in recorded if "extra ==" not in item.get("marker", "")]
    for name in groups:
        recorded += dig(package, "metadata", "requires-dev", name)
    needed: list[Requirement] = []
    with suppress(ValueError):  # extras that only a build backend knows
        needed = pyproject.requirements(found, table, extras, groups)
    sources = list(pyproject.sources_of(table))
    for item in (item for item in needed if not is_flowctl(item.name)):
        name = canonicalize_name(item.name)
        records = [record for record in recorded if record["name"] == name]
        known = {extra for record in records for extra in record.get("extras", ())}
        locked = chosen.get(name, [])
        own = [keys for other, keys in sources if other == name]
        is_new = all(SpecifierSet(old.get("specifier", "")) != item.specifier for old in records)
        if not records or not known.issuperset(normal(item.extras)):
            yield _lacking(item)
        elif is_new and _is_excluded(item, [one for one in locked if "registry" in one["source"]]):
            yield _other_version(item, locked[-1])
        elif missing := _git_refs(item, own, found) - _locked_refs(records):
            yield f"lacks {min(missing)} of {item.name}"


def of_poetry(
    found: Dependencies,
    table: Table,
    needed: Iterable[Requirement],
    locked: Mapping[str, Sequence[Table]],
) -> str:
    """Return the first requirement that a poetry.lock does not meet."""
    if not pyproject.allows(pyproject.required_python(table), found.python):
        return ""  # nothing was locked for this interpreter
    # A requirement has only the last of several alternatives.
    alternatives = {
        name for name, keys in pyproject.sources_of(table) if "|" in keys.get("version", "")
    }
    for item in (item for item in needed if not is_flowctl(item.name)):
        name = canonicalize_name(item.name)
        entries = locked.get(name, [])
        if not entries:
            return _message(found, _lacking(item), "poetry")
        if name not in alternatives and _is_excluded(item, entries):
            return _message(found, _other_version(item, entries[-1]), "poetry")
        if not any(_has_extras(item, entry, locked) for entry in entries):
            return _message(found, _lacking(item), "poetry")
    return ""


def _has_extras(item: Requirement, package: Table, locked: Mapping[str, Sequence[Table]]) -> bool:
    """Return whether Poetry has locked what the extras of a requirement need on every platform."""
    if "groups" not in package:
        return True  # before version 2.1 of the format, extras are listed without their markers
    lists = (
        lines
        for extra, lines in dig(package, "extras").items()
        if canonicalize_name(extra) in normal(item.extras)
    )
    return all(locked.get(name_in(line)) for lines in lists for line in lines if ";" not in line)


def _message(found: Dependencies, difference: str, tool: str) -> str:
    return f"{found.file}: it is outdated and {difference}; run `{tool} lock`"


def _is_excluded(item: Requirement, entries: Sequence[Table]) -> bool:
    """Return whether a package is locked, but in no version that a requirement allows."""
    versions = [entry["version"] for entry in entries]
    return bool(versions) and not any(item.specifier.filter(versions, prereleases=True))


def _lacking(item: Requirement) -> str:
    extras = f"[{','.join(sorted(item.extras))}]" if item.extras else ""
    return f"lacks {item.name}{extras}"


def _other_version(item: Requirement, package: Table) -> str:
    return f"has {item.name} {package['version']} instead of {item.specifier}"


def _git_refs(item: Requirement, sources: Iterable[Table], found: Dependencies) -> set[str]:
    """Return the tags, branches and commits that a requirement names."""
    own = [keys for keys in sources if found.applies(keys.get("marker", ""))]
    if not own and item.url and item.url.startswith("git+"):
        return {unquote(urlsplit(item.url).path.partition("@")[2])} - {""}
    general = (keys for keys in own if not keys.keys() & {"extra", "group"})
    return {keys[key] for keys in general for key in ("rev", "tag", "branch") if key in keys}


def _locked_refs(records: Iterable[Table]) -> set[str]:
    return {ref for item in records for _, ref in parse_qsl(urlsplit(item.get("git", "")).query)}
