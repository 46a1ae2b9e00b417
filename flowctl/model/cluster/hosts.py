"""The hosts that `flowctl host` manages."""

from datetime import datetime

from msgspec import Struct

SCHEDULER = "scheduler"
"""The role of a host that runs a scheduler."""
OWNER = "owner"
"""That of a host without services whose agent can read the URLs of the owner of the tables."""


class Host(Struct, frozen=True, kw_only=True):
    """A host, with its SSH address."""

    address: str
    """`host`, `user@host` or `user@host:port`; a name of `~/.ssh/config` is a host."""
    path: str = ""
    """The installation directory; empty for the default."""
    python: str = "python3"
    agent: str = ""
    """The name of its agent; empty if it is unknown."""
    roles: tuple[str, ...] = ()
    """What it runs beside the agent."""
    failure: str = ""
    """Why its installation is incomplete; empty if it is complete."""

    @property
    def name(self) -> str:
        """The address without the user.

        >>> Host(address="root@h1:2222").name
        'h1:2222'
        """
        return self.address.rpartition("@")[2]

    @property
    def bare(self) -> str:
        """The name without a port."""
        return self.name.partition(":")[0]

    @property
    def agent_name(self) -> str:
        """The name of its agent, or the likely one; that is also the host name of its daemons."""
        return self.agent or self.bare


class HostAgent(Struct, frozen=True, kw_only=True):
    """The part of an agent that the schemas of all releases have."""

    name: str
    labels: dict[str, str]
    pid: int
    heartbeat_at: datetime
