"""What a feature gives the leading scheduler to run."""

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import NamedTuple


class FeatureJobs(NamedTuple):
    """The jobs of a feature for one term of a leader; the scheduler decides when each runs."""

    by_name: Mapping[str, Callable[[datetime], int]]
    """Each gets the present time, and returns how much it has done."""
    finish: Callable[[float], None]
    """Completes begun work, within so many seconds, when the scheduler stops."""
