"""What the daemons report about their extensions."""

from msgspec import Struct


class HostExtension(Struct, frozen=True, kw_only=True):
    """A source of facts or a health check of an agent, with its last valid result."""

    kind: str
    """`facts` or `check`."""
    name: str
    facts: dict[str, str] = {}
    reason: str = ""
    """Why the check finds the host unhealthy."""
    is_pending: bool = False
    """The check has not ended once yet."""
    fault: str = ""
    """Why the extension itself does not work."""


class ExtensionFault(Struct, frozen=True, kw_only=True):
    """A placement strategy or a scaling policy that does not work."""

    kind: str
    """`strategy` or `policy`."""
    name: str
    cause: str
    processors: tuple[str, ...] = ()
    """Those for which it failed, as `network/name`."""


class SchedulerExtensions(Struct, frozen=True, kw_only=True):
    """The extensions of the scheduler that led in a term."""

    term: int = -1
    """The term of that leader; -1 if none has reported."""
    installed: dict[str, tuple[str, ...]] | None = None
    """Names by kind, without the built-in ones; None until the scheduler has searched for them."""
    faults: tuple[ExtensionFault, ...] = ()
