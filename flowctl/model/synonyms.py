"""Keys with an older name: stored data has it, and recipes, options and columns accept it."""

from collections.abc import Collection
from typing import Any

OLDER = {
    "concurrency": "cpus",
    "deployed_concurrency": "deployed_cpus",
    "running_concurrency": "running_cpus",
    "slots": "cpus",
    "desired": "requested_status",
}
"""The older name of each key that has one."""
_OF_APPS = {"app": "network", "task": "socket"}
"""The keys of the columns that have another title for the user of an App."""
_CURRENT = {older: name for name, older in reversed(OLDER.items())}


def current(key: str, known: Collection[str]) -> str:
    """Return the key of `known` that a name means: itself, or the key whose other name it is.

    >>> current("cpus", ["name", "slots"]), current("slots", ["slots"]), current("x", ["slots"])
    ('slots', 'slots', 'x')
    """
    if key in known:
        return key
    meant = (name for name in known if OLDER.get(name) == key or _OF_APPS.get(key) == name)
    return next(meant, key)


def spellings(known: Collection[str]) -> list[str]:
    """Return the keys of `known` and their older names, to look for what a misspelt one is like."""
    return [*known, *(OLDER[name] for name in known if name in OLDER)]


def current_of(kind: str, field: str) -> str:
    """Return the current name of a key that stored data has under the older one.

    >>> current_of("processor", "cpus"), current_of("agent", "cpus"), current_of("agent", "labels")
    ('concurrency', 'slots', 'labels')
    """
    if (kind, field) == ("agent", "cpus"):
        return "slots"
    return _CURRENT.get(field, field)


def by_stored_name(struct: Any) -> dict[str, Any]:
    """Return the fields of a struct under the names that they have in stored data."""
    names = zip(struct.__struct_encode_fields__, struct.__struct_fields__, strict=True)
    return {stored: getattr(struct, name) for stored, name in names}


def option(name: str) -> tuple[str, ...]:
    """Return the spellings of a command-line option.

    >>> option("concurrency"), option("host")
    (('--concurrency', '--cpus'), ('--host',))
    """
    names = [name, OLDER[name]] if name in OLDER else [name]
    return tuple(f"--{spelling.replace('_', '-')}" for spelling in names)
