"""Timeouts of the workers of this host, read from the environment of the agent."""

import os
from dataclasses import dataclass
from math import inf
from typing import Annotated

from flowctl.base.daemons.daemon_options import read_timeouts, variables


@dataclass(frozen=True, slots=True)
class WorkerTimeouts:
    """The timeouts in seconds; `current` reads them."""

    claim_after: Annotated[
        float,
        "running time after which a call is leased in the database and acknowledged at the broker",
    ] = 300.0
    claim_lease: Annotated[float, "time after which the calls of a dead worker run elsewhere"] = (
        60.0
    )
    drain_timeout: Annotated[
        float, "time for running calls to end after SIGTERM with --stop-workers; others run again"
    ] = inf
    orphan_after: Annotated[float, "time after which workers without an agent exit"] = 600.0


VARIABLES = frozenset(variable.name for variable in variables(WorkerTimeouts))
"""The environment variables that an agent passes on to its workers."""


def current() -> WorkerTimeouts:
    """Return the timeouts of this process.

    Raises:
        Misconfigured: a value is not a positive number.
    """
    return read_timeouts(WorkerTimeouts, os.environ)
