"""Compare the settings of uv with what uv.lock records of them.

uv rewrites markers, so both sides are reduced to what applies to this platform and Python.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import date
from typing import NamedTuple

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies import project_indexes, pyproject, unlocked
from flowctl.recipe.dependencies.changes import origins
from flowctl.recipe.dependencies.changes.origins import Origin
from flowctl.recipe.dependencies.collected import (
    Dependencies,
    Entries,
    Need,
    Table,
    dig,
    is_flowctl,
    is_outside,
    normal,
)

_RULES = {
    "constraint-dependencies": "constraints",
    "override-dependencies": "overrides",
    "build-constraint-dependencies": "build-constraints",
    "exclude-dependencies": "excludes",
    "dependency-metadata": "dependency-metadata",
}
"""The lists of requirements among the settings, with their keys in the manifest of uv.lock."""
_MODES = {
    "resolution": ("resolution-mode", "highest"),
    "prerelease": ("prerelease-mode", "if-necessary"),
    "fork-strategy": ("fork-strategy", "requires-python"),
}
"""Settings with their keys in the options of uv.lock, and the default that it leaves out."""
_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_PYPI = origins.of_index(origins.PYPI, ".")


class _Rule(NamedTuple):
    """A constraint, an override or the like."""

    name: str
    scope: str
    """The package whose dependencies it applies to; empty for all."""
    extras: frozenset[str]
    versions: SpecifierSet


def of_settings(dependencies: Dependencies, lock: Table) -> Iterator[str]:
    """Yield the changed settings that apply to the whole workspace."""
    settings = project_indexes.uv_settings(dependencies, dependencies.top)
    for key, locked_key in _RULES.items():
        # Except for the metadata, uv reads these lists only from pyproject.toml.
        table = settings if key == "dependency-metadata" else _tool(dependencies, dependencies.top)
        names = _changed_rules(dependencies, dig(table, key), dig(lock, "manifest", locked_key))
        if names:
            yield f"`{key}` for {', '.join(sorted(names))}"
    # An option that only the lock file has may come from the command line or from the machine.
    options = dig(lock, "options")
    for key, (locked_key, default) in _MODES.items():
        mode = options.get(locked_key, default).removesuffix("-or-explicit")
        if settings.get(key, mode).removesuffix("-or-explicit") != mode:
            yield f"`{key}`"
    if _is_other_date(settings.get("exclude-newer"), options.get("exclude-newer")):
        yield "`exclude-newer`"
    yield from _changed_indexes(dependencies, settings, lock)


def _tool(dependencies: Dependencies, folder: str) -> Table:
    return dict(dig(dependencies.table(pyproject.file_in(folder)), "tool", "uv"))


def _is_other_date(declared: object, locked: str | None) -> bool:
    if not declared or not locked:
        return bool(declared)
    day = _DATE.match(str(declared))
    # uv records the end of the day in the time zone of the machine, as UTC.
    return bool(day and abs(date.fromisoformat(day[0]) - date.fromisoformat(locked[:10])).days > 1)


def _changed_rules(
    dependencies: Dependencies, declared: Iterable[str | Table], locked: Iterable[str | Table]
) -> set[str]:
    """Return the packages for which a list of the settings differs from that of the manifest."""
    rules = list(_rules(dependencies, declared))
    locked_rules = list(_rules(dependencies, locked))
    changed = set()
    for name in {rule.name for rule, _ in rules + locked_rules}:
        own = [(rule, keys) for rule, keys in rules if rule.name == name]
        recorded = [(rule, keys) for rule, keys in locked_rules if rule.name == name]
        urls = origins.of_tables((keys for _, keys in own), dependencies.top)
        locked_origins = origins.of_tables((keys for _, keys in recorded), dependencies.top)
        sources = _sources(dependencies, [dependencies.top], name, selected=())
        # uv applies no sources to the lists that it records as text.
        if any("text" in keys for _, keys in recorded):
            sources = []
        if _differ(sources or urls, locked_origins, locked_origins):
            changed.add(name)
        own_rules = {rule for rule, _ in own}
        # A source other than an index replaces the range.
        if any(origin.kind != "index" for origin in sources):
            own_rules = {rule._replace(versions=SpecifierSet()) for rule in own_rules}
        if own_rules != {rule for rule, _ in recorded}:
            changed.add(name)
    return changed


def _rules(
    dependencies: Dependencies, items: Iterable[str | Table], scope: str = ""
) -> Iterator[tuple[_Rule, Table]]:
    """Yield the rules of a list that apply here, each with the table that has its origin."""
    for item in items:
        keys = _as_record(item) if isinstance(item, str) else item
        if "package" in keys:
            package = canonicalize_name(keys["package"]["name"])
            yield from _rules(dependencies, keys.get("dependencies", ()), package)
        elif "requires-dist" in keys:
            yield from _rules(dependencies, keys["requires-dist"], canonicalize_name(keys["name"]))
        elif dependencies.applies(keys.get("marker", "")):
            name = canonicalize_name(keys["name"])
            extras = frozenset(normal(keys.get("extras", ())))
            yield _Rule(name, scope, extras, SpecifierSet(keys.get("specifier", ""))), keys


def _as_record(line: str) -> Table:
    """Return a requirement as a table like those of uv.lock."""
    requirement = Requirement(line)
    record = {
        "text": line,
        "name": requirement.name,
        "extras": requirement.extras,
        "specifier": str(requirement.specifier),
        "marker": str(requirement.marker or ""),
    }
    if requirement.url:
        record.update(origins.as_table(requirement.url))
    return record


def _changed_indexes(dependencies: Dependencies, settings: Table, lock: Table) -> Iterator[str]:
    """Yield the indexes that no package comes from, if packages come from unnamed ones instead.

    uv records only where it found each package. An index that had none of them is no change.
    """
    top = dependencies.top
    packages = lock.get("package", ())
    registries = {dig(package, "source").get("registry") for package in packages} - {None}
    used = {origins.of_index(registry, top) for registry in registries}
    searched = _searched_indexes(settings, top)
    named = [index for _, index in searched]
    pins = [record for package in packages for record in _all_records(package)]
    pins += [*dig(lock, "manifest", "constraints"), *dig(lock, "manifest", "overrides")]
    pinned = origins.of_tables(pins, top)
    unnamed = [
        index
        for index in used
        if not index.is_locked_in(pinned) and not any(own.is_locked_as(index) for own in named)
    ]
    unused = [label for label, index in searched if not index.is_locked_in(used)]
    defaults = [f"`{key}`" for key in ("index-url", "no-index") if settings.get(key)]
    defaults += [_label(index) for index in settings.get("index", ()) if index.get("default")]
    if defaults and _PYPI in unnamed:
        yield defaults[0]
    # Without a default index in the project, one unnamed index is PyPI or the machine's mirror.
    elif len(unnamed) > (0 if defaults else 1):
        yield from [label for label in unused if label in defaults] or unused


def _searched_indexes(settings: Table, folder: str) -> list[tuple[str, Origin]]:
    """Return the places in which uv looks for any package, each with the name of its setting."""
    addresses = [
        (_label(index), index["url"])
        for index in settings.get("index", ())
        if not index.get("explicit")
    ]
    if "index-url" in settings:
        addresses.append(("`index-url`", settings["index-url"]))
    for key in ("extra-index-url", "find-links"):
        addresses += [(f"`{key}`", address) for address in settings.get(key, ())]
    return [(label, origins.of_index(address, folder)) for label, address in addresses]


def _label(index: Table) -> str:
    return f'the index "{index["name"]}"' if "name" in index else "`index`"


def of_sources(
    dependencies: Dependencies,
    lock: Table,
    entries: Entries,
    needs: Collection[Need],
    groups: Sequence[str],
) -> Iterator[str]:
    """Yield the changed sources of what the local packages among `needs` require."""
    for name in dict.fromkeys(need.name for need in needs):
        extras = {need.extra for need in needs if need.name == name and need.extra}
        for package in entries.get(name, ()):
            folders = _folders_of(dependencies, lock, package)
            if folders:
                own_groups = groups if folders[0] == dependencies.project else ()
                changed = _changed_sources(dependencies, package, folders, extras, own_groups)
                yield from (f"the source of {required}" for required in changed)


def _folders_of(dependencies: Dependencies, lock: Table, package: Table) -> list[str]:
    """Return the folder of a local package and the top of its workspace; empty for others."""
    source = package["source"]
    path = source.get("editable") or source.get("virtual") or source.get("directory")
    folder = posixpath.normpath(posixpath.join(dependencies.top, path or "."))
    if not path or is_outside(folder):
        return []
    if package["name"] in dig(lock, "manifest", "members"):
        return [folder, dependencies.top]
    workspace = unlocked.workspace_of(dependencies, folder)
    return [folder] if workspace == dependencies.top else [folder, workspace]


def _changed_sources(
    dependencies: Dependencies,
    package: Table,
    folders: Sequence[str],
    extras: Collection[str],
    groups: Sequence[str],
) -> Iterator[str]:
    """Yield the packages that a local package requires from another origin than when locked."""
    table = dependencies.table(pyproject.file_in(folders[0]))
    extras, records = _selected_records(dependencies, package, extras, groups)
    selected = [*(("extra", extra) for extra in extras), *(("group", group) for group in groups)]
    dynamic = {"dependencies", "optional-dependencies"} & set(dig(table, "project", "dynamic"))
    is_static = not dynamic and ("project" in table or not package["name"])
    requirements = []
    if is_static:
        of_uv = {**table, "tool": {"uv": dig(table, "tool", "uv")}}
        known = normal(dig(table, "project", "optional-dependencies"))
        requirements = pyproject.requirements(dependencies, of_uv, [*{*extras} & {*known}], groups)
    for name in sorted({record["name"] for record in records} - {package["name"]}):
        own = [line for line in requirements if canonicalize_name(line.name) == name]
        if is_flowctl(name) or (is_static and not own):
            continue
        declared = _sources(dependencies, folders, name, selected)
        declared = declared or [origins.of_url(line.url, folders[0]) for line in own if line.url]
        anywhere = [record for record in _all_records(package) if record["name"] == name]
        # Only a build backend knows the URLs among dynamic dependencies.
        here = [record for record in records if record["name"] == name and is_static]
        top = dependencies.top
        if _differ(declared, origins.of_tables(here, top), origins.of_tables(anywhere, top)):
            yield name


def _differ(declared: Sequence[Origin], here: Sequence[Origin], anywhere: Sequence[Origin]) -> bool:
    """Return whether an origin was added or removed.

    `here` are the locked origins that hosts use, and `anywhere` those of all platforms and extras.
    """
    is_added = not all(origin.is_locked_in(anywhere) for origin in declared)
    is_removed = not all(any(origin.is_locked_as(locked) for origin in declared) for locked in here)
    return is_added or is_removed


def _all_records(package: Table) -> list[Table]:
    groups = dig(package, "metadata", "requires-dev").values()
    of_groups = [record for group in groups for record in group]
    return [*dig(package, "metadata", "requires-dist"), *of_groups]


def _selected_records(
    dependencies: Dependencies, package: Table, extras: Collection[str], groups: Sequence[str]
) -> tuple[set[str], list[Table]]:
    """Return the extras with those that they include, and the locked requirements that apply."""
    records = list(dig(package, "metadata", "requires-dist"))
    for group in groups:
        records += dig(package, "metadata", "requires-dev", group)
    applying = [keys for keys in records if dependencies.applies(keys.get("marker", ""), extras)]
    of_itself = [record for record in applying if record["name"] == package["name"]]
    included = {extra for record in of_itself for extra in record.get("extras", ())}
    if included.issubset(extras):
        return set(extras), applying
    return _selected_records(dependencies, package, included.union(extras), groups)


def _sources(
    dependencies: Dependencies,
    folders: Sequence[str],
    name: str,
    selected: Collection[tuple[str, str]],
) -> list[Origin]:
    """Return what `tool.uv.sources` has for a package here, in the first folder that names it.

    `selected` has pairs such as `("extra", "pdf")` and `("group", "dev")`.
    """
    settings = project_indexes.uv_settings(dependencies, dependencies.top)
    if settings.get("no-sources") or name in normal(settings.get("no-sources-package", ())):
        return []
    for folder in folders:
        table = {"tool": {"uv": _tool(dependencies, folder)}}
        sources = [keys for source, keys in pyproject.sources_of(table) if source == name]
        if sources:
            applying = [keys for keys in sources if _is_selected(dependencies, keys, selected)]
            return [_origin(dependencies, keys, folder, folders) for keys in applying]
    return []


def _is_selected(
    dependencies: Dependencies, source: Table, selected: Collection[tuple[str, str]]
) -> bool:
    limits = [(key, canonicalize_name(source[key])) for key in ("extra", "group") if key in source]
    extras = [name for kind, name in selected if kind == "extra"]
    is_here = dependencies.applies(source.get("marker", ""), extras)
    return is_here and all(limit in selected for limit in limits)


def _origin(dependencies: Dependencies, source: Table, home: str, folders: Sequence[str]) -> Origin:
    """Return the origin of a source in the folder `home`; `folders` may define its index."""
    for folder in folders:
        for index in _tool(dependencies, folder).get("index", ()):
            if "index" in source and index.get("name") == source["index"]:
                return origins.of_index(index["url"], folder)
    if "index" in source:  # defined outside of the project
        return Origin("index", origins.ANY_PLACE)
    if "workspace" in source:
        return Origin("direct", origins.ANY_PLACE)
    return origins.of_tables([source], home)[0]
