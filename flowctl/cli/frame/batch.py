"""Apply an operation to several objects, and report each failure in the exit code."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

import typer

from flowctl.base import exit_codes
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import FlowError, NotFound, Unavailable


def existing_names(names: Sequence[str], find: Callable[[str], object]) -> list[str]:
    """Return the names that exist, so that prompts mention only those."""
    existing = []
    for name in names:
        with suppress(NotFound):
            find(name)
            existing.append(name)
    return existing


def for_each(names: Sequence[str], act: Callable[[str], None]) -> None:
    """Call `act` with every name; with several names, continue after a failure.

    Raises:
        FlowError: the only name failed.
        Unavailable: a server is unreachable; the remaining names were not tried.
    """
    failures: list[FlowError] = []
    for name in names:
        try:
            act(name)
        except Unavailable:
            raise
        except FlowError as error:
            failures.append(error)
            if len(names) > 1:
                write_stderr(f"error: {error.message}\n")
    if failures and len(failures) == len(names):
        raise failures[0] if len(names) == 1 else typer.Exit(exit_codes.code_of(failures[0]))
    if failures:
        raise typer.Exit(exit_codes.PARTIAL)


@contextmanager
def collected[T](names: Sequence[str], find: Callable[[str], Sequence[T]]) -> Iterator[list[T]]:
    """Yield all that `find` returns for the names; failures count as in `for_each`."""
    values: list[T] = []
    try:
        for_each(names, lambda name: values.extend(find(name)))
    except typer.Exit:
        if values:
            yield values
        raise
    yield values
