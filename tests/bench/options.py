"""What may be chosen for a run of the bench; every part gets all of it."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Options:
    """Sizes and lengths; the defaults fit into half an hour."""

    seconds: float = 3.0
    """About how long each run of the race lasts."""
    rounds: int = 1
    """How often the race is run; the middle counts."""
    calls: int = 10_000_000
    """The largest history of calls that a database is filled with."""
    backlog: int = 1_000_000
    """How many messages wait."""
    unused: int = 1_000
    """How many processors nobody calls."""
    endurance: int = 5_000_000
    """How many calls pass while the memory of the daemons is watched."""
    rows: int = 2_000_000
    """How many rows of 1,000 bytes a stream reads from a file."""
