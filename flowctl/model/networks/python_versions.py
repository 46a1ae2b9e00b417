"""The versions of Python on which tasks can run."""

import re

OLDEST_PYTHON = (3, 11)
USE_NEWER = "use Python {}.{} or newer".format(*OLDEST_PYTHON)
"""The remedy for `why_too_old`."""


def why_too_old(version: str) -> str:
    """Return why tasks cannot run on a version; empty if they can, or if it is a range or a path.

    >>> why_too_old("3.10.4"), why_too_old("3.11"), why_too_old(">=3.9")
    ('Python 3.10, which is too old for functions', '', '')
    """
    numbers = re.fullmatch(r"(\d+)\.(\d+)(?:\.\d+)?", version)
    if numbers and (int(numbers[1]), int(numbers[2])) < OLDEST_PYTHON:
        return f"Python {numbers[1]}.{numbers[2]}, which is too old for functions"
    return ""
