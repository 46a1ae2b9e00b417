"""Forks a process that has threads, as web servers do with an application that has sent a task."""

import os
import warnings


def fork_with_threads() -> int:
    """Return what `os.fork` does; Python warns of the very case that the test is about."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".* is multi-threaded", DeprecationWarning)
        return os.fork()
