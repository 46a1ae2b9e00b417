"""What a worker and the database exchange to reserve a start within a slow `rate`."""

from datetime import datetime

from msgspec import Struct

HORIZON = 0.5
"""Seconds for which a start is reserved in advance, and so for which its call waits in a worker."""


class RateRequest(Struct, frozen=True, kw_only=True):
    """The request for the next start within one rate."""

    network: str
    owner: str
    """The ID of the processor that has the rate, or the `scope_of_keys` of the socket."""
    agent: str = ""
    """Only for a rate that applies to each worker separately."""
    interval: float
    """Seconds between two starts."""
    unused: datetime | None = None
    """A start that this worker has reserved and not used; it is free again."""


class Reservation(Struct, frozen=True):
    """The answer to the requests for all rates of a call."""

    waits: tuple[float, ...]
    """For each request, the seconds until the reserved start, or until the rate allows one."""
    start: datetime | None = None
    """The reserved start by the clock of the database; None if it would be too far away."""
