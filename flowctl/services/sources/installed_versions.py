"""Compare the versions that hosts install for a project with those of the applying environment."""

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
    return {name_in(fields["Name"]): fields["Version"] for fields in metadata if "Name" in fields}


def differences(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the packages of which tasks get another version than `here`."""
    if different := _different(found, here):
        yield printable(
            f"tasks get other versions than this environment has: {first_of(different, 10)}; "
            f"install from {found.file} here, or update it"
        )


def differences_in_place(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Do the same as `differences` for tasks that run with the packages of `here`."""
    if different := _different(found, {name_in(name): here[name] for name in here}):
        yield printable(
            "tasks run with the packages that are installed here, "
            f"not with the versions in {found.file}: "
            f"{first_of(different, 10)}; install from that file, or update it"
        )


def _different(listed: Dependencies, here: Mapping[str, str]) -> list[str]:
    allowed = {
        name: [SpecifierSet(f"=={version}") for version in versions]
        for name, versions in listed.locked.items()
        if versions and name not in listed.imported
    } | {name: [specifier] for name, specifier in _ranges(listed).items()}
    return [
        f"{name} {' or '.join(str(choice).removeprefix('==') for choice in choices)} "
        f"(here {here[name]})"
        for name, choices in sorted(allowed.items())
        if name in here
        and not any(choice.contains(here[name], prereleases=True) for choice in choices)
    ]


def unpinned(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the packages of `here` whose version each host chooses."""
    names = [
        f"{name} (here {here[name]})"
        for name, specifier in sorted(_ranges(found).items())
        if name in here
        and not any(
            clause.operator in ("==", "===") and "*" not in clause.version for clause in specifier
        )
    ]
    if names:
        yield printable(
            f"{found.file} does not pin {first_of(names)}: tasks get the newest versions that it "
            "allows; lock the project, or write NAME==VERSION"
        )


def forked(found: Dependencies, here: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning about packages of `here` whose locked version depends on a host's Python."""
    names = [name for name, versions in found.locked.items() if len(set(versions)) > 1]
    if names := sorted(set(names) & here.keys()):
        version = ".".join(found.python.split(".")[:2])
        yield printable(
            f"{found.file} has several versions of {first_of(names)}, "
            "among which each host chooses "
            f'by its Python; to get those of this environment, set `python` to "{version}"'
        )


def _ranges(listed: Dependencies) -> dict[str, SpecifierSet]:
    """Return the versions that requirements and constraints allow of each package from an index."""
    ranges: dict[str, SpecifierSet] = {}
    for lines, is_required in ((listed.requirements, True), (listed.constraints, False)):
        for line in lines:
            with suppress(InvalidRequirement):  # an address
                requirement = Requirement(line)
                name = name_in(requirement.name)
                is_named = (is_required or name in ranges) and not requirement.url
                if is_named and listed.applies(str(requirement.marker or "")):
                    ranges[name] = ranges.get(name, SpecifierSet()) & requirement.specifier
    return ranges
