"""Warnings of flows that run in the process of a test."""

import warnings
from collections.abc import Iterable

from flowctl.base.caller_warnings import warn_caller

_reported: set[str] = set()


def warn_test(message: str) -> None:
    """Issue a warning that never fails the test, not even under `-W error`."""
    try:
        warn_caller(message)
    except UserWarning as warning:
        warnings.showwarning(warning, UserWarning, "flowctl", 0)


def warn_once(messages: Iterable[str]) -> None:
    """Issue those of these warnings that no earlier test of this process has got."""
    for message in messages:
        if message not in _reported:
            _reported.add(message)
            warn_test(message)
