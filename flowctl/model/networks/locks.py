"""Locks, with which one person prevents changes of a network or a processor by others."""

from datetime import datetime

from msgspec import Struct

from flowctl.base.text.formatting import clock_time


class Lock(Struct, frozen=True, kw_only=True):
    """A lock of a network with everything in it, or of a processor with its sockets and plugs."""

    network: str
    kind: str
    """`network` or `processor`."""
    name: str
    """The processor; empty if the network is locked."""
    reason: str
    locked_by: str
    locked_at: datetime

    @property
    def key(self) -> str:
        """The locked object, such as `processor/price`; unique in its network."""
        return f"{self.kind}/{self.name or self.network}"

    @property
    def sentence(self) -> str:
        """Who locked it, when and why."""
        why = f": {self.reason}" if self.reason else ""
        return f"locked by {self.locked_by} since {clock_time(self.locked_at, 'minutes')}{why}"

    def describe(self, noun: str) -> str:
        """Return what is locked, by whom, when and why; `noun` is the user's word for its kind."""
        return f"{noun} {self.name or self.network} is {self.sentence}"
