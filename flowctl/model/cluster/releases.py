"""Releases of flowctl, as processes report them."""

from __future__ import annotations

import re

FIRST_REPORTING = "0.6.0"
"""The first release whose workers and schedulers report it."""
UNREPORTED = "<=0.5.0"
"""The release of a worker or scheduler that reports none."""


def is_older(release: str, other: str) -> bool:
    """Return whether a release precedes another; an empty one is unknown, and does not.

    >>> [is_older(release, "0.10.0") for release in (UNREPORTED, "0.9.1", "0.10.0", "1.0", "")]
    [True, True, False, False, False]
    """
    return bool(release) and _numbers(release) < _numbers(other)


def _numbers(release: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", release)[:3]]
