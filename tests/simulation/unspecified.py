"""The results that no engine could fix, each with its cause."""

from enum import Enum


class Cause(Enum):
    ARRIVAL = "the recipe asks for the order of arrival, and workers run in parallel"
    BRANCHES = "branches run in parallel, so either may fail first"
    CRASH = "the effect of a function and its record are two commits"
    CLOCK = "an expiry races with work that takes time"


class Unspecified(Exception):
    """Several results are right. `guarantee_laws.py` still applies."""

    def __init__(self, what: str, cause: Cause) -> None:
        super().__init__(f"{what} ({cause.value})")


class TooLong(Exception):
    """The flow has one result, but would take too long, or never end."""
