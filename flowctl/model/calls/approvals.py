"""Approvals: calls that are held until a person decides, and the links with which anybody can."""

import hashlib
import re
import secrets
from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from flowctl.base.text.approval_links import LINK_PREFIX
from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId

LINK_PATH = "/approve/"
LINK_HEADER = "x-flowctl-link"
"""The header of a held message that has the digest of its link."""
LINK_TOKEN = re.compile(LINK_PREFIX + r"([0-9a-f]{32})[0-9a-f]{32}")
"""The last part of a link: the ID of the call, and 128 random bits."""
MAX_COMMENT = 2000
"""Characters."""


class Verdict(StrEnum):
    """How an approval, a wait for an event, or a kept event ends."""

    APPROVED = "approved"
    REJECTED = "rejected"
    EXPIRED = "expired"  # nobody decided within the timeout
    RECEIVED = "received"  # a wait has an event, whose call is in the comment
    DELIVERED = "delivered"  # an event has a wait, whose call is in the comment


class Decision(Struct, frozen=True, kw_only=True):
    """The decision about a call; the first one counts."""

    call_id: CallId
    verdict: Verdict
    who: str
    comment: str
    at: datetime
    person: str = ""
    """The person for whom the program of `who` has decided; nobody has verified this name."""

    @property
    def by(self) -> str:
        """Who decided. A name that a program has given never equals that of an account."""
        return f"{self.person} (via {self.who})" if self.person else self.who

    @property
    def sentence(self) -> str:
        """Who decided what, with the comment."""
        return f"{self.verdict} by {self.by}" + (f": {self.comment}" if self.comment else "")


class ApprovalRequest(Struct, frozen=True):
    """What is stored and sent when a call arrives at an approval."""

    held: HeldCall
    record: Call
    value: Value
    """The input of the call."""
    outgoing: tuple[Outgoing, ...]
    """The messages for the plugs with `on: request`."""


class Approval(Struct, frozen=True, kw_only=True):
    """A call that waits for a decision."""

    id: CallId
    network: str
    socket: SocketName
    run_id: str
    since: datetime
    expires_at: datetime | None
    value: Value | None
    """None if the account may not read payloads."""
    tags: tuple[Tag, ...] = ()
    """Those of its run; only listings and details have them."""


def new_link_token(call_id: str) -> str:
    """Return the secret part of a link."""
    return f"{LINK_PREFIX}{call_id}{secrets.token_hex(16)}"


def link_digest(token: str) -> str:
    """Return what is stored of a link."""
    return hashlib.sha256(token.encode()).hexdigest()
