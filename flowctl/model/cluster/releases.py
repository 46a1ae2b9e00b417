"""Releases of flowctl, as processes report them."""

import re


def is_older(release: str, other: str) -> bool:
    """Return whether a release precedes another; an empty one is unknown, and does not.

    >>> [is_older(release, "0.10.0") for release in ("0.9.1", "0.10.0", "1.0", "")]
    [True, False, False, False]
    """
    return bool(release) and _numbers(release) < _numbers(other)


def _numbers(release: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", release)[:3]]
