"""Forks a process that has threads, as web servers do with an application that has sent a task."""

import os
import warnings
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def forking_with_threads() -> Iterator[None]:
    """Allow such forks; Python warns of the very case that the test is about."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".* is multi-threaded", DeprecationWarning)
        yield


def fork_with_threads() -> int:
    """Return what `os.fork` does."""
    with forking_with_threads():
        return os.fork()
