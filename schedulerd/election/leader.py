"""Leadership: acquires, renews and releases the lease; lease.py decides what to do.

`term()` is what all tasks check. It is None from the moment at which another process may lead,
whether or not this one has noticed, because it depends only on the monotonic clock.
"""

import logging
import threading
from datetime import datetime, timedelta

from flowctl.errors import StateUnavailable
from flowctl.model.cluster.fleet import Lease
from flowctl.model.ids import new_id
from flowctl.services.control import Control
from schedulerd.election.lease import (
    HeldLease,
    LeaseStep,
    ObservedLease,
    decide,
    may_be_free,
    observe,
)
from schedulerd.policy import Policy

log = logging.getLogger(__name__)

DEAD_AFTER = 300.0
"""Seconds without renewal after which a lease counts as expired although its end is in the future:
the clock may have been set back since."""
MARGIN = 1.0
"""Seconds before the end of the lease at which this process stops leading."""


class Leadership:
    """The lease of this process, or its wait for one."""

    def __init__(self, control: Control, policy: Policy, name: str) -> None:
        # A unique name per process: a suspended process must not be taken for its successor.
        self.holder = f"{name}#{new_id()[-6:]}"
        self.seen: ObservedLease | None = None
        self._clock = control.clock
        self._scheduling = control.store.scheduling
        self._policy = policy
        self._lock = threading.Lock()
        self._closed = False
        self._held: HeldLease | None = None
        self._origin: tuple[datetime, float] | None = None
        """The database's time when the lease was last written, and the monotonic time then."""

    def term(self) -> int | None:
        """Return the term in which this process leads, or None."""
        held = self._held
        if held is None or self._clock.monotonic() >= held.until:
            return None
        return held.term

    def now(self) -> datetime:
        """Return the estimated time of the database."""
        if self._origin is None:
            return self._clock.now()
        moment, at = self._origin
        return moment + timedelta(seconds=self._clock.monotonic() - at)

    def step(self) -> None:
        """Take the next step: acquire, renew or give up the lease."""
        with self._lock:
            if self._closed:
                return
            now = self._clock.monotonic()
            match decide(self._held, now, self._policy.lease_renew):
                case LeaseStep.ACQUIRE:
                    self._try_acquire(now)
                case LeaseStep.RENEW:
                    self._renew(now)
                case LeaseStep.STEP_DOWN:
                    self.step_down("the lease could not be renewed in time")
                case LeaseStep.REST:
                    pass

    def rest(self) -> float:
        """Return the seconds until the next step."""
        every = self._policy.lease_renew
        held = self._held
        left = held.renewed_at + every - self._clock.monotonic() if held else 0.0
        return left if left > 0 else min(1.0, every / 2)

    def step_down(self, why: str) -> None:
        """Stop leading at once."""
        held = self._held
        self._held = None
        if held is not None:
            log.warning("no longer leading: %s", why, extra={"term": held.term})

    def close(self) -> None:
        """Release the lease, so that another scheduler leads at once; never acquire it again."""
        with self._lock:
            self._closed = True
            held = self._held
            self._held = None
            if held is None:
                return
            try:
                self._scheduling.yield_(self.holder, held.term)
            except StateUnavailable as error:
                log.warning("cannot release the lease, it will expire: %s", error)

    def _try_acquire(self, now: float) -> None:
        self.seen = observe(self.seen, self._scheduling.lease(), now)
        if not may_be_free(self.seen, now, self._clock.now(), self._policy.lease_renew):
            return
        observed = self.seen
        dead = observed.lease if observed and now - observed.since >= DEAD_AFTER else None
        lease = self._scheduling.acquire(self.holder, self._policy.lease_ttl, dead=dead)
        if lease is not None and lease.holder == self.holder:
            self._hold(lease, now)
            log.info("leading in term %d", lease.term, extra={"term": lease.term})

    def _renew(self, now: float) -> None:
        held = self._held
        if held is None:
            return
        lease = self._scheduling.renew(self.holder, held.term, self._policy.lease_ttl)
        if lease is None:
            self.step_down("another scheduler holds the lease")
        else:
            self._hold(lease, now)

    def _hold(self, lease: Lease, requested_at: float) -> None:
        ttl = self._policy.lease_ttl
        self._origin = (lease.expires_at - timedelta(seconds=ttl), requested_at)
        until = requested_at + ttl - min(MARGIN, ttl / 4)
        self._held = HeldLease(term=lease.term, renewed_at=requested_at, until=until)
        self.seen = None
