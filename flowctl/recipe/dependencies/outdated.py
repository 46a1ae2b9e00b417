"""Detect an outdated lock file: one that does not meet a requirement of pyproject.toml.

A range of versions that has only become wider is still met. Only the first difference is reported.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping, Sequence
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
    dependencies: Dependencies,
    used: Sequence[tuple[Table, str]],
    chosen: Mapping[str, Sequence[Table]],
    groups: Sequence[str],
) -> str:
    """Return a message if uv.lock is outdated, else an empty text.

    `used` has the lock entry of each needed package, once without an extra and once with each
    needed extra; the project itself is first. `chosen` has all entries of the lock file by name.
    `groups` are the selected groups of the project.
    """
    for package, extra in used:
        kind, path = next(iter(package["source"].items()))
        is_local = kind in ("editable", "virtual", "directory")
        if not is_local or "metadata" not in package:
            continue
        folder = posixpath.normpath(posixpath.join(posixpath.dirname(dependencies.file), path))
        is_outside = folder.startswith(("/", ".."))
        table = {} if is_outside else dependencies.table(pyproject.file_in(folder))
        is_project = package is used[0][0]
        # First without extras and groups: an unknown one would hide the main requirements.
        difference = _first_unmet(dependencies, table, package, chosen, extras=(), groups=())
        if not difference:
            difference = _first_unmet(
                dependencies,
                table,
                package,
                chosen,
                extras=[extra] if extra else (),
                groups=groups if is_project else (),
            )
        if difference:
            return _message(dependencies, difference, "uv")
    return ""


def _first_unmet(
    dependencies: Dependencies,
    table: Table,
    package: Table,
    entries_by_name: Mapping[str, Sequence[Table]],
    *,
    extras: Sequence[str],
    groups: Sequence[str],
) -> str:
    """Return the first requirement of a local package that uv.lock does not meet; empty if none.

    `table` is the pyproject.toml of the package, and `package` its lock entry. A range of versions
    that is unchanged since locking counts as met, because an override may have replaced it.
    """
    table = {**table, "tool": {"uv": dig(table, "tool", "uv")}}  # uv ignores the tables of Poetry
    recorded = _recorded_requirements(package, extras, groups)
    needed: list[Requirement] = []
    with suppress(ValueError):  # extras that only a build backend knows
        needed = pyproject.requirements(dependencies, table, extras, groups)
    sources = list(pyproject.sources_of(table))
    for requirement in needed:
        if is_flowctl(requirement.name):
            continue
        name = canonicalize_name(requirement.name)
        records = [record for record in recorded if record["name"] == name]
        recorded_extras = {extra for record in records for extra in record.get("extras", ())}
        entries = entries_by_name.get(name, [])
        package_sources = [keys for source_name, keys in sources if source_name == name]
        has_new_range = all(
            SpecifierSet(record.get("specifier", "")) != requirement.specifier for record in records
        )
        if not records or not recorded_extras.issuperset(normal(requirement.extras)):
            return _lacking_text(requirement)
        if has_new_range and _is_excluded(requirement, _from_registries(entries)):
            return _other_version_text(requirement, entries[-1])
        if missing_refs := _git_refs(requirement, package_sources, dependencies) - _locked_refs(
            records
        ):
            return f"lacks {min(missing_refs)} of {requirement.name}"
    return ""


def _recorded_requirements(
    package: Table, extras: Sequence[str], groups: Sequence[str]
) -> list[Table]:
    """Return the requirements that a local package had when uv locked it."""
    records = list(dig(package, "metadata", "requires-dist"))
    if not extras and not groups:
        records = [record for record in records if "extra ==" not in record.get("marker", "")]
    for group in groups:
        records += dig(package, "metadata", "requires-dev", group)
    return records


def _from_registries(entries: Sequence[Table]) -> list[Table]:
    """Return the entries of uv.lock that come from an index, not from git, a URL or a path."""
    return [entry for entry in entries if "registry" in entry["source"]]


def of_poetry(
    dependencies: Dependencies,
    table: Table,
    needed: Iterable[Requirement],
    locked: Mapping[str, Sequence[Table]],
) -> str:
    """Return a message if poetry.lock is outdated, else an empty text.

    `table` is the pyproject.toml, `needed` its requirements, and `locked` the entries of the lock
    file by name.
    """
    if not pyproject.allows(pyproject.required_python(table), dependencies.python):
        return ""  # nothing was locked for this interpreter
    # Of `^1 || ^2`, a requirement keeps only the last range, so its version cannot be checked.
    with_alternatives = {
        name for name, keys in pyproject.sources_of(table) if "|" in keys.get("version", "")
    }
    for requirement in needed:
        if is_flowctl(requirement.name):
            continue
        name = canonicalize_name(requirement.name)
        entries = locked.get(name, [])
        if not entries:
            return _message(dependencies, _lacking_text(requirement), "poetry")
        if name not in with_alternatives and _is_excluded(requirement, entries):
            return _message(dependencies, _other_version_text(requirement, entries[-1]), "poetry")
        if not any(_has_extras(requirement, entry, locked) for entry in entries):
            return _message(dependencies, _lacking_text(requirement), "poetry")
    return ""


def _has_extras(
    requirement: Requirement, package: Table, locked: Mapping[str, Sequence[Table]]
) -> bool:
    """Return whether Poetry has locked what the extras of a requirement need on every platform."""
    if "groups" not in package:
        return True  # before version 2.1 of the format, extras are listed without their markers
    for extra, lines in dig(package, "extras").items():
        if canonicalize_name(extra) not in normal(requirement.extras):
            continue
        without_marker = (line for line in lines if ";" not in line)
        if not all(locked.get(name_in(line)) for line in without_marker):
            return False
    return True


def _message(dependencies: Dependencies, difference: str, tool: str) -> str:
    return f"{dependencies.file}: it is outdated and {difference}; run `{tool} lock`"


def _is_excluded(requirement: Requirement, entries: Sequence[Table]) -> bool:
    """Return whether a package is locked, but in no version that a requirement allows."""
    versions = [entry["version"] for entry in entries]
    return bool(versions) and not any(requirement.specifier.filter(versions, prereleases=True))


def _lacking_text(requirement: Requirement) -> str:
    extras = f"[{','.join(sorted(requirement.extras))}]" if requirement.extras else ""
    return f"lacks {requirement.name}{extras}"


def _other_version_text(requirement: Requirement, package: Table) -> str:
    return f"has {requirement.name} {package['version']} instead of {requirement.specifier}"


def _git_refs(
    requirement: Requirement, sources: Iterable[Table], dependencies: Dependencies
) -> set[str]:
    """Return the tags, branches and commits that a requirement names."""
    applicable = [keys for keys in sources if dependencies.applies(keys.get("marker", ""))]
    if not applicable and requirement.url and requirement.url.startswith("git+"):
        return {unquote(urlsplit(requirement.url).path.partition("@")[2])} - {""}
    unconditional = (keys for keys in applicable if not keys.keys() & {"extra", "group"})
    return {keys[key] for keys in unconditional for key in ("rev", "tag", "branch") if key in keys}


def _locked_refs(records: Iterable[Table]) -> set[str]:
    """Return the tags, branches and commits in the git URLs that uv has recorded."""
    return {
        ref for record in records for _, ref in parse_qsl(urlsplit(record.get("git", "")).query)
    }
