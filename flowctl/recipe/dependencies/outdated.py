"""Detect an outdated lock file: one that does not meet a requirement of pyproject.toml.

Hosts install a lock file as it is, so only this check keeps tasks from starting without a package
that they need. It reports the first difference.

`uv lock --check` and `poetry check --lock` cause only a warning (see `lock_checks`), and cannot
replace this check:

- They fail whenever locking would change the file: after a wider range, or an edit of a group that
  hosts do not install. Hosts can use such a lock file.
- Offline and with an empty cache, uv reports a package that is not cached instead of the
  difference. Poetry compares only a hash, and names no package.
- uv runs the build backend of a project with dynamic dependencies, even with `--no-build`. It also
  needs the local packages outside the project, which neither an upload nor a repository has.
- The machine that makes a plan may have neither tool.
"""

import posixpath
from collections.abc import Iterable, Sequence
from urllib.parse import parse_qsl, unquote, urlsplit

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import pyproject
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Entries,
    Need,
    Table,
    dig,
    is_flowctl,
    is_outside,
    name_in,
    normal,
)


def of_uv(
    dependencies: Dependencies,
    entries: Entries,
    project: Table,
    needs: Iterable[Need],
    groups: Sequence[str],
) -> str:
    """Return a message if uv.lock is outdated, else an empty text.

    `project` is the entry of the project, and `groups` are its selected groups. Of the packages in
    `needs`, the local ones are compared with their pyproject.toml.
    """
    for need in needs:
        for package in entries.get(need.name, ()):
            extras = [need.extra] if need.extra else []
            own_groups = groups if package is project else ()
            # First without extras and groups: an unknown one would hide the main requirements.
            difference = _first_unmet(dependencies, entries, package, extras=(), groups=())
            if not difference:
                difference = _first_unmet(dependencies, entries, package, extras, own_groups)
            if difference:
                return _message(dependencies, difference, "uv")
    return ""


def _first_unmet(
    dependencies: Dependencies,
    entries: Entries,
    package: Table,
    extras: Sequence[str],
    groups: Sequence[str],
) -> str:
    """Return the first requirement of a local package that uv.lock does not meet; empty if none."""
    table = _pyproject_of(dependencies, package)
    try:
        requirements = pyproject.requirements(dependencies, table, extras, groups)
    except ValueError:  # extras that only a build backend knows
        return ""

    recorded = _recorded_requirements(package, extras, groups)
    for requirement in requirements:
        if is_flowctl(requirement.name):
            continue

        name = canonicalize_name(requirement.name)
        records = [record for record in recorded if record["name"] == name]
        if not _is_recorded(requirement, records):
            return _lacking_text(requirement)

        # An override may have replaced a range, so one that is unchanged counts as met.
        if _has_new_range(requirement, records):
            locked = entries.get(name, [])
            if _is_excluded(requirement, _from_registries(locked)):
                return _other_version_text(requirement, locked[-1])

        missing_refs = _git_refs(dependencies, table, requirement) - _locked_refs(records)
        if missing_refs:
            return f"lacks {min(missing_refs)} of {requirement.name}"

    return ""


def _pyproject_of(dependencies: Dependencies, package: Table) -> Table:
    """Return what uv reads of the pyproject.toml of an entry; empty if the code lacks that file."""
    kind, path = next(iter(package["source"].items()))
    if kind not in ("editable", "virtual", "directory") or "metadata" not in package:
        return {}
    folder = posixpath.join(dependencies.top, path)
    if is_outside(folder):
        return {}
    table = dependencies.table(pyproject.file_in(folder))
    return {**table, "tool": {"uv": dig(table, "tool", "uv")}}  # uv ignores the tables of Poetry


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


def _is_recorded(requirement: Requirement, records: Sequence[Table]) -> bool:
    """Return whether a package was required with these extras when uv locked it."""
    recorded_extras = {extra for record in records for extra in record.get("extras", ())}
    return bool(records) and recorded_extras.issuperset(normal(requirement.extras))


def _has_new_range(requirement: Requirement, records: Sequence[Table]) -> bool:
    recorded_ranges = [SpecifierSet(record.get("specifier", "")) for record in records]
    return requirement.specifier not in recorded_ranges


def _from_registries(entries: Sequence[Table]) -> list[Table]:
    """Return the entries of uv.lock that come from an index, not from git, a URL or a path."""
    return [entry for entry in entries if "registry" in entry["source"]]


def _git_refs(dependencies: Dependencies, table: Table, requirement: Requirement) -> set[str]:
    """Return the tags, branches and commits that a pyproject.toml names for a requirement."""
    name = canonicalize_name(requirement.name)
    sources = [
        source
        for source_name, source in pyproject.sources_of(table)
        if source_name == name and dependencies.applies(source.get("marker", ""))
    ]
    if not sources and requirement.url and requirement.url.startswith("git+"):
        ref = urlsplit(requirement.url).path.partition("@")[2]
        return {unquote(ref)} if ref else set()
    refs: set[str] = set()
    for source in sources:
        if "extra" not in source and "group" not in source:
            refs.update(source[key] for key in ("rev", "tag", "branch") if key in source)
    return refs


def _locked_refs(records: Iterable[Table]) -> set[str]:
    """Return the tags, branches and commits in the git URLs that uv has recorded."""
    return {
        ref for record in records for _, ref in parse_qsl(urlsplit(record.get("git", "")).query)
    }


def of_poetry(
    dependencies: Dependencies,
    table: Table,
    needed: Iterable[Requirement],
    locked: Entries,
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


def _has_extras(requirement: Requirement, package: Table, locked: Entries) -> bool:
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
