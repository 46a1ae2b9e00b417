"""What installed packages add to the daemons: adaptors and extensions, as entry points."""

from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Any
lazy from importlib.metadata import distributions

from flowctl.errors import Misconfigured

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint


def installed(group: str) -> list[str]:
    """Return the sorted, lower-case names of the entry points of a group; nothing is imported."""
    return sorted({point.name.lower() for _, point in _points(group)})


def load(group: str, name: str, noun: str, built_in: Collection[str] = ()) -> Any:
    """Import and return the object of an entry point.

    `noun` and `built_in` are for the error message.

    Raises:
        Misconfigured: no package has this name, or several have it with different objects.
        BaseException: whatever the import raises.
    """
    matching = [
        (owner, point) for owner, point in _points(group) if point.name.lower() == name.lower()
    ]
    if not matching:
        known = ", ".join(sorted({*built_in, *installed(group)}))
        raise Misconfigured(f'there is no {noun} "{name}"', remedy=known and f"one of {known}")
    if len({point.value for _, point in matching}) > 1:
        owners = ", ".join(sorted(owner for owner, _ in matching))
        raise Misconfigured(
            f'several packages define the {noun} "{name}": {owners}', remedy="uninstall all but one"
        )
    return matching[0][1].load()


def _points(group: str) -> list[tuple[str, EntryPoint]]:
    """Return the entry points with their packages' names; of several versions, the first counts."""
    by_package: dict[str, list[EntryPoint]] = {}
    for package in distributions():
        with suppress(Exception):  # damaged metadata of one package must not hide the others
            if points := package.entry_points.select(group=group):
                by_package.setdefault(str(package.name), list(points))
    return [(owner, point) for owner, points in by_package.items() for point in points]
