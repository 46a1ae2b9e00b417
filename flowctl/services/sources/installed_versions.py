"""Compare the versions that hosts install for a project with those of the applying environment.

`installed` are the versions in that environment, by the name of the package.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib.metadata import distributions

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet

from flowctl.base.text.formatting import first_of, printable
from flowctl.recipe.dependencies.collected import Dependencies, name_in


def installed_here() -> dict[str, str]:
    """Return the versions of the packages of this process, by normalized name."""
    # The first of several copies on the import path is the one in use.
    metadata = (package.metadata for package in reversed(list(distributions())))
    return {name_in(fields["Name"]): fields["Version"] for fields in metadata if "Name" in fields}


def differences(dependencies: Dependencies, installed: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning about the packages of which tasks get another version than is installed."""
    if different := _describe_differences(dependencies, installed):
        yield printable(
            f"tasks get other versions than this environment has: {first_of(different, 10)}; "
            f"install from {dependencies.file} here, or update it"
        )


def differences_in_place(dependencies: Dependencies, installed: Mapping[str, str]) -> Iterator[str]:
    """Do the same as `differences` for tasks that run with the packages of `installed`."""
    if different := _describe_differences(
        dependencies, {name_in(name): installed[name] for name in installed}
    ):
        yield printable(
            "tasks run with the packages that are installed here, "
            f"not with the versions in {dependencies.file}: "
            f"{first_of(different, 10)}; install from that file, or update it"
        )


def _describe_differences(dependencies: Dependencies, installed: Mapping[str, str]) -> list[str]:
    """Return a text such as `acme 2.0 (here 1.4)` for each installed version that is excluded."""
    allowed = {}
    for name, versions in dependencies.locked.items():
        if versions and name not in dependencies.imported:
            allowed[name] = [SpecifierSet(f"=={version}") for version in versions]
    for name, specifier in _allowed_ranges(dependencies).items():
        allowed[name] = [specifier]
    texts = []
    for name in sorted(allowed.keys() & installed.keys()):
        choices = allowed[name]
        if not any(choice.contains(installed[name], prereleases=True) for choice in choices):
            required = " or ".join(str(choice).removeprefix("==") for choice in choices)
            texts.append(f"{name} {required} (here {installed[name]})")
    return texts


def _is_pinned(specifier: SpecifierSet) -> bool:
    return any(
        clause.operator in ("==", "===") and "*" not in clause.version for clause in specifier
    )


def unpinned(dependencies: Dependencies, installed: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning that names the installed packages whose version each host chooses."""
    names = [
        f"{name} (here {installed[name]})"
        for name, specifier in sorted(_allowed_ranges(dependencies).items())
        if name in installed and not _is_pinned(specifier)
    ]
    if names:
        yield printable(
            f"{dependencies.file} does not pin {first_of(names)}: "
            "tasks get the newest versions that it allows; lock the project, or write NAME==VERSION"
        )


def forked(dependencies: Dependencies, installed: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning about installed packages whose locked version depends on a host's Python."""
    names = [name for name, versions in dependencies.locked.items() if len(set(versions)) > 1]
    if names := sorted(set(names) & installed.keys()):
        version = ".".join(dependencies.python.split(".")[:2])
        yield printable(
            f"{dependencies.file} has several versions of {first_of(names)}, "
            "among which each host chooses "
            f'by its Python; to get those of this environment, set `python` to "{version}"'
        )


def _allowed_ranges(dependencies: Dependencies) -> dict[str, SpecifierSet]:
    """Return the versions that requirements and constraints allow of each package from an index."""
    ranges: dict[str, SpecifierSet] = {}
    for lines, is_required in (
        (dependencies.requirements, True),
        (dependencies.constraints, False),
    ):
        for line in lines:
            with suppress(InvalidRequirement):  # an address
                requirement = Requirement(line)
                name = name_in(requirement.name)
                is_named = (is_required or name in ranges) and not requirement.url
                if is_named and dependencies.applies(str(requirement.marker or "")):
                    ranges[name] = ranges.get(name, SpecifierSet()) & requirement.specifier
    return ranges
