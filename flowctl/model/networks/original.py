"""Copies of processors: a network that is used as a processor runs as copies of its processors."""

from __future__ import annotations

from msgspec import Struct


class Original(Struct, frozen=True, kw_only=True):
    """The processor that another one is a copy of."""

    network: str
    name: str
    user: str
    """The processor of the same network as the copy that stands for `network`."""
    cpus: int
    """The concurrency that was copied; that of the copy is kept until this changes."""
