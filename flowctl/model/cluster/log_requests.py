"""Requests to agents for data that is only on their hosts."""

from __future__ import annotations

from datetime import datetime

from msgspec import Struct


class Ask(Struct, frozen=True, kw_only=True):
    """A request that every agent answers until its lease expires."""

    id: str
    body: str
    """The request as JSON."""
    asker: str
    """The host and log directory of the sender, which reads these logs itself."""
    expires_at: datetime
