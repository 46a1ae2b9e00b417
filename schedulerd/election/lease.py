"""Decides the next step about the lease, from the record and what was observed. Pure.

Only the database determines whether a lease has expired; this module decides when to try. Clocks of
different hosts are never compared.
"""

from datetime import datetime
from enum import Enum

from msgspec import Struct

from flowctl.model.cluster.fleet import Lease


class LeaseStep(Enum):
    """The next step about the lease."""

    ACQUIRE = "acquire"  # read who holds it, and try to acquire it if it may be free
    RENEW = "renew"
    REST = "rest"  # leading, too early to renew
    STEP_DOWN = "step down"  # not renewed in time: stop leading


class HeldLease(Struct, frozen=True, kw_only=True):
    """The lease held by this process, by its own monotonic clock."""

    term: int
    renewed_at: float
    until: float
    """From here on another may lead, so we must not act."""


class ObservedLease(Struct, frozen=True, kw_only=True):
    """The lease of another process, and since when it is unchanged."""

    lease: Lease
    since: float


def decide(held: HeldLease | None, now: float, renew_every: float) -> LeaseStep:
    """Return the next step of a process that holds, or believes to hold, the lease."""
    if held is None:
        return LeaseStep.ACQUIRE
    if now >= held.until:
        return LeaseStep.STEP_DOWN
    return LeaseStep.RENEW if now - held.renewed_at >= renew_every else LeaseStep.REST


def observe(seen: ObservedLease | None, lease: Lease | None, now: float) -> ObservedLease | None:
    """Return the observed lease after another read."""
    if lease is None:
        return None
    if seen is not None and seen.lease == lease:
        return seen
    return ObservedLease(lease=lease, since=now)


def may_be_free(seen: ObservedLease | None, now: float, wall: datetime, renew_every: float) -> bool:
    """Return whether the lease may be free: released, expired or not renewed."""
    if seen is None:
        return True
    return seen.lease.expires_at <= wall or now - seen.since >= 2 * renew_every
