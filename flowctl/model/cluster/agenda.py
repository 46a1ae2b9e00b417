"""When the work that waits in the database is due for the scheduler."""

from math import inf
from typing import NamedTuple


class Agenda(NamedTuple):
    """The seconds until the first of each kind; negative if it has passed, infinite without any."""

    timer: float = inf
    deadline: float = inf
    unsent: float = inf
    """When the oldest message of the outbox was written."""
    claim: float = inf
    """When the lease of a claim expires."""
    schedule: float = inf
    timeout: float = inf
    """That of an approval, an event or a wait."""
    has_decisions: bool = False
    """Whether a decided call is to be released, or an event is reserved for a wait."""
