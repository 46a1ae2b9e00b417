"""Compare the versions that hosts install for a project with those of the environment that applies it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib.metadata import distributions

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet

from flowctl.recipe.dependencies.collected import Dependencies, name_in
from flowctl.text.formatting import first_of, printable


def installed_here() -> dict[str, str]:
    """Return the versions of the packages of this process, by normalized name."""
    # The first of several copies on the import path is the one in use.
    metadata = (package.metadata for package in reversed(list(distributions())))
    return {name_in(item["Name"]): item["Version"] for item in metadata if "Name" in item}


def differences(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the packages of which tasks get another version than `here` has."""
    if different := _different(found, here):
        yield printable(
            f"tasks get other versions than this environment has: {first_of(different, 10)}; "
            f"install from {found.file} here, or update it"
        )


def differences_in_place(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Do the same as `differences` for tasks that run with the packages of `here`."""
    if different := _different(found, {name_in(name): here[name] for name in here}):
        yield printable(
            f"tasks run with the packages that are installed here, not with the versions in {found.file}: "
            f"{first_of(different, 10)}; install from that file, or update it"
        )


def _different(found: Dependencies, here: Mapping[str, str]) -> list[str]:
    allowed = {
        name: [SpecifierSet(f"=={version}") for version in versions]
        for name, versions in found.locked.items()
        if versions and name not in found.imported
    } | {name: [specifier] for name, specifier in _ranges(found).items()}
    return [
        f"{name} {' or '.join(str(item).removeprefix('==') for item in choices)} (here {here[name]})"
        for name, choices in sorted(allowed.items())
        if name in here and not any(item.contains(here[name], prereleases=True) for item in choices)
    ]


def unpinned(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the packages of `here` whose version each host chooses."""
    names = [
        f"{name} (here {here[name]})"
        for name, specifier in sorted(_ranges(found).items())
        if name in here
        and not any(
            item.operator in ("==", "===") and "*" not in item.version for item in specifier
        )
    ]
    if names:
        yield printable(
            f"{found.file} does not pin {first_of(names)}: tasks get the newest versions that it "
            "allows; lock the project, or write NAME==VERSION"
        )


def forked(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the packages of `here` whose locked version depends on the Python of a host."""
    names = [name for name, versions in found.locked.items() if len(set(versions)) > 1]
    if names := sorted(set(names) & here.keys()):
        version = ".".join(found.python.split(".")[:2])
        yield printable(
            f"{found.file} has several versions of {first_of(names)}, among which each host chooses "
            f'by its Python; to get those of this environment, set `python` to "{version}"'
        )


def _ranges(found: Dependencies) -> dict[str, SpecifierSet]:
    """Return the versions that the requirements and constraints allow of each package from an index."""
    ranges: dict[str, SpecifierSet] = {}
    for lines, is_required in ((found.requirements, True), (found.constraints, False)):
        for line in lines:
            with suppress(InvalidRequirement):  # an address
                item = Requirement(line)
                name = name_in(item.name)
                is_named = (is_required or name in ranges) and not item.url
                if is_named and found.applies(str(item.marker or "")):
                    ranges[name] = ranges.get(name, SpecifierSet()) & item.specifier
    return ranges
