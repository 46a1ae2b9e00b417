"""The exceptions inside a group, as the task groups of asyncio and anyio raise it."""

from __future__ import annotations

from collections.abc import Iterator


def members_of(error: BaseException) -> list[BaseException]:
    """Return the exceptions that are directly in a group; none for any other exception."""
    return list(error.exceptions) if isinstance(error, BaseExceptionGroup) else []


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
