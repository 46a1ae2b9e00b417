"""The exceptions inside a group, as the task groups of asyncio and anyio raise it."""

from __future__ import annotations

from collections.abc import Iterator

GROUP_NAMES = frozenset({"BaseExceptionGroup", "ExceptionGroup"})
"""By name: before Python 3.11, the package `exceptiongroup` and anyio 3 define these classes."""


def members_of(error: BaseException) -> list[BaseException]:
    """Return the exceptions that are directly in a group; none for any other exception."""
    if not any(cls.__name__ in GROUP_NAMES for cls in type(error).__mro__):
        return []
    members = getattr(error, "exceptions", None)
    if not isinstance(members, (list, tuple)):
        return []
    return [member for member in members if isinstance(member, BaseException)]


def paths_in(error: BaseException) -> Iterator[tuple[BaseException, ...]]:
    """Yield each exception that is no group, after the groups around it, outermost first."""
    pending: list[tuple[BaseException, ...]] = [(error,)]
    while pending:
        path = pending.pop()
        if members := members_of(path[-1]):
            pending += [(*path, member) for member in reversed(members)]
        else:
            yield path


def ungrouped(error: BaseException) -> list[BaseException]:
    """Return the exceptions in a group and in its nested groups, or else the exception itself."""
    return [path[-1] for path in paths_in(error)]
