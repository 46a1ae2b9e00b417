"""Warns a sender who has used a key again with other arguments.

Workers report what no sender can see: in an outage of the database, and for accounts with hidden
payloads. If the message reaches no worker either, the sender is warned that nothing was compared.
"""

from collections.abc import Collection
from contextlib import suppress

from flowctl.base.clock import within
from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError
from flowctl.model.calls.keyed_inputs import Fingerprints, other_arguments
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.portable.formats.fingerprints import Fingerprint, fingerprint
from flowctl.services.control import Control
lazy from flowctl.services.records import keys, send_warnings
lazy from flowctl.services.values import transfers

MOST_COMPARED = 16 << 20
"""Bytes of a large value up to which its content is compared."""
_BY_POSITION = (
    "; with several values, a key stands for their positions, so one that has moved may run twice"
)


def check(
    control: Control,
    network: str,
    sent: Fingerprints,
    *,
    delay: float = 0.0,
    withheld: Collection[CallId] = (),
) -> None:
    """Record the inputs of an accepted send, and warn of those that differ from the first ones.

    `withheld` are the repeats that the sender has not published, so that no worker compares them.
    """
    first = _note_inputs(control, network, sent, delay)
    if first is None:
        _warn_uncompared(withheld, "the first ones cannot be read")
        return
    differences = {id_: _differs(control, first[id_], sent[id_]) for id_ in first}
    if changed := [id_ for id_, differs in differences.items() if differs]:
        send_warnings.warn(other_arguments(changed) + (_BY_POSITION if len(sent) > 1 else ""))
    too_large = [id_ for id_, differs in differences.items() if differs is None]
    _warn_uncompared(too_large, f"a value has more than {MOST_COMPARED >> 20} MiB")


def _note_inputs(
    control: Control, network: str, sent: Fingerprints, delay: float
) -> Fingerprints | None:
    """Record new inputs, and return the first inputs of the repeats; None if they are not read."""
    # An error would make the sender believe that nothing was sent.
    with suppress(FlowError), within(keys.TIMEOUT):
        account = control.store.accounts.cached
        if account is None or account.role is not Role.CALLER:
            return control.store.traffic.keys.note_inputs(network, sent, delay)
    return None


def _warn_uncompared(ids: Collection[CallId], reason: str) -> None:
    if ids:
        send_warnings.warn(
            f"the key of call {first_of(sorted(ids))} was used again; the new arguments are dropped"
            f" without a comparison, because {reason}"
        )


def _differs(control: Control, first: Fingerprint, later: Fingerprint) -> bool | None:
    """Return whether two inputs differ; None if that depends on a value that is too large."""
    if first.differs(later):
        return True
    is_compared = True
    with suppress(FlowError):  # the first value may have been collected
        for one, other in zip(first.stored, later.stored, strict=False):
            if one == other:
                continue
            content = _content(control, one)
            if content != _content(control, other):
                return True
            if not content:
                is_compared = False
    return False if is_compared else None


def _content(control: Control, value_id: str) -> str:
    """Return the hash of a large value; empty if it is too large to read it for a warning."""
    value = transfers.find(control, value_id)
    if value.size > MOST_COMPARED:
        return ""
    return fingerprint(b"".join(transfers.chunks(control, value))).whole
