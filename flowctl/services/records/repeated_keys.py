"""Warns a sender who has used a key again with other arguments.

Workers report what no sender can see: in an outage of the database, and for accounts with hidden
payloads.
"""

from __future__ import annotations

from contextlib import suppress

from flowctl.clock import within
from flowctl.errors import FlowError
from flowctl.model.calls.keyed_inputs import Fingerprints, other_arguments
from flowctl.model.cluster.access import Role
from flowctl.portable.formats.fingerprints import Fingerprint, fingerprint
from flowctl.services.control import Control
from flowctl.services.records import keys, send_warnings
from flowctl.services.values import transfers

MOST_COMPARED = 16 << 20
"""Bytes of a large value up to which its content is compared."""
_BY_POSITION = (
    "; with several values, a key stands for their positions, so one that has moved may run twice"
)


def check(control: Control, network: str, sent: Fingerprints, *, delay: float = 0.0) -> None:
    """Record the inputs of an accepted send, and warn of those that differ from the first ones."""
    first: Fingerprints = {}
    # An error would make the sender believe that nothing was sent.
    with suppress(FlowError), within(keys.TIMEOUT):
        account = control.store.accounts.cached
        if account is None or account.role is not Role.CALLER:
            first = control.store.traffic.keys.note_inputs(network, sent, delay)
    if changed := [id_ for id_ in first if _differs(control, first[id_], sent[id_])]:
        send_warnings.warn(other_arguments(changed) + (_BY_POSITION if len(sent) > 1 else ""))


def _differs(control: Control, first: Fingerprint, later: Fingerprint) -> bool:
    if first.differs(later):
        return True
    with suppress(FlowError):  # the first value may have been collected
        return any(
            one != other and _content(control, one) != _content(control, other)
            for one, other in zip(first.stored, later.stored, strict=False)
        )
    return False


def _content(control: Control, value_id: str) -> str:
    """Return the hash of a large value; empty if it is too large to read it for a warning."""
    value = transfers.find(control, value_id)
    if value.size > MOST_COMPARED:
        return ""
    return fingerprint(b"".join(transfers.chunks(control, value))).whole
