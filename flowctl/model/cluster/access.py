"""Roles, the rights that they include, accounts, and tokens of the HTTP API."""

from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from flowctl.base.text.environments import covers


class Right(StrEnum):
    """A right of an account or token."""

    READ = "read"
    """Read status, records, payloads and logs."""
    SEND = "send"
    """Call sockets, send and replay messages, cancel calls."""
    APPROVE = "approve"
    """Approve and reject the calls that wait at approvals."""
    OPERATE = "operate"
    """Start, stop and scale processors, purge queues."""
    DEVELOP = "develop"
    """Change recipes and code."""
    ADMINISTER = "administer"
    """Everything else."""


class Role(StrEnum):
    """A set of rights."""

    VIEWER = "viewer"
    APPROVER = "approver"
    APPLICATION = "application"
    """What a program does with its `App`; the scheduler deletes records by tags for it."""
    OPERATOR = "operator"
    DEVELOPER = "developer"
    ADMIN = "admin"
    CALLER = "caller"
    """Calls the sockets that it is limited to, and reads their results."""
    METRICS = "metrics"
    """Reads only measurements."""
    AGENT = "agent"
    """What an agent and its workers need; for accounts only."""
    SCHEDULER = "scheduler"
    """What a scheduler needs; for accounts only."""
    API = "api"
    """What the HTTP API needs to act for all tokens; for accounts only."""


DAEMONS = frozenset({Role.AGENT, Role.SCHEDULER, Role.API})
"""Roles of programs: they include what only this program does, besides the rights below."""

LIMITED = frozenset({Role.CALLER, Role.METRICS})
"""Roles without any of the rights below: they may do only what is checked for them by name."""

RIGHTS: dict[Role, frozenset[Right]] = {
    Role.VIEWER: frozenset({Right.READ}),
    Role.APPROVER: frozenset({Right.READ, Right.APPROVE}),
    Role.APPLICATION: frozenset({Right.READ, Right.SEND, Right.APPROVE}),
    Role.OPERATOR: frozenset({Right.READ, Right.SEND, Right.APPROVE, Right.OPERATE}),
    Role.DEVELOPER: frozenset(
        {Right.READ, Right.SEND, Right.APPROVE, Right.OPERATE, Right.DEVELOP}
    ),
    Role.ADMIN: frozenset(Right),
    Role.CALLER: frozenset(),
    Role.METRICS: frozenset(),
    Role.AGENT: frozenset({Right.READ}),
    Role.SCHEDULER: frozenset({Right.READ}),
    Role.API: frozenset({Right.READ, Right.SEND, Right.APPROVE, Right.OPERATE, Right.DEVELOP}),
}


class Account(Struct, frozen=True, kw_only=True):
    """A user of the database server and the broker, without its password."""

    name: str
    role: Role
    networks: tuple[str, ...] = ()
    """Networks that it is limited to, or patterns of copies; empty means all."""
    sockets: tuple[str, ...] = ()
    """Those that a caller may call, as `network/processor.socket`."""
    granted: tuple[Right, ...] = ()
    """Rights besides those of the role."""
    revoked: tuple[Right, ...] = ()
    """Rights that it lacks, even if they are granted."""
    hides_payloads: bool = False
    """Whether it may not read messages and results."""
    created_by: str
    created_at: datetime

    @property
    def rights(self) -> frozenset[Right]:
        """All rights that it has."""
        return (RIGHTS[self.role] | frozenset(self.granted)) - frozenset(self.revoked)

    @property
    def reads_messages(self) -> bool:
        """Whether it reads whole messages.

        Whoever can send or move them needs no link to pass an approval.
        """
        return self.role in DAEMONS or bool(self.rights - {Right.READ, Right.APPROVE})

    def may(self, right: Right, network: str = "") -> bool:
        """Return whether it has a right in a network; without a network, in all of them."""
        return right in self.rights and (not self.networks or covers(self.networks, network))


class Token(Struct, frozen=True, kw_only=True):
    """A token, without its secret."""

    name: str
    role: Role
    networks: tuple[str, ...]
    """Networks that it is limited to, or patterns of copies; empty means all."""
    sockets: tuple[str, ...] = ()
    """Those that a caller may call, as `network/processor.socket`."""
    created_by: str
    created_at: datetime
    expires_at: datetime | None

    @property
    def author(self) -> str:
        """Its name in the history and in locks."""
        return f"{self.name} (token)"

    def may(self, right: Right, network: str = "") -> bool:
        """Return whether it has a right in a network; without a network, in all of them.

        >>> from datetime import datetime, timezone
        >>> token = Token(name="web", role=Role.VIEWER, networks=("shop",), created_by="ana",
        ...               created_at=datetime.now(timezone.utc), expires_at=None)
        >>> token.may(Right.READ, "shop"), token.may(Right.SEND, "shop"), token.may(Right.READ)
        (True, False, False)
        """
        return right in RIGHTS[self.role] and (not self.networks or covers(self.networks, network))
