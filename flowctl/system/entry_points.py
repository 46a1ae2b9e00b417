"""What installed packages add to the daemons: adaptors and extensions, as entry points."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from flowctl.errors import Misconfigured


def installed(group: str) -> list[str]:
    """Return the names of the entry points of a group, sorted; nothing is imported."""
    from importlib.metadata import entry_points

    return sorted(entry_points(group=group).names)


def load(group: str, name: str, noun: str, built_in: Collection[str] = ()) -> Any:
    """Import and return the object of an entry point; `noun` and `built_in` are for the error message.

    Raises:
        Misconfigured: no package has this name, or several have it with different objects.
        BaseException: whatever the import raises.
    """
    from importlib.metadata import entry_points

    points = {point.value: point for point in entry_points(group=group, name=name)}
    if not points:
        known = ", ".join(sorted({*built_in, *installed(group)}))
        raise Misconfigured(f'there is no {noun} "{name}"', remedy=known and f"one of {known}")
    if len(points) > 1:
        owners = sorted(point.dist.name if point.dist else point.value for point in points.values())
        raise Misconfigured(
            f'several packages define the {noun} "{name}": {", ".join(owners)}',
            remedy="uninstall all but one",
        )
    return points.popitem()[1].load()
