"""Refuses a send whose key was used with other arguments, before any of it is sent.

The first sender records the input of a key, so of two senders at once only one succeeds. An account
that may not read inputs cannot compare them; a worker does that (`agentd/worker/commit/`).
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError, KeyConflict, NotFound, StateDenied
from flowctl.model.calls.keyed_inputs import Fingerprints
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.portable.formats.fingerprints import Fingerprint
from flowctl.services.control import Control
lazy from flowctl.services.values import transfers


class KeyClaim(NamedTuple):
    """The result of `claim`."""

    network: str = ""
    new: Collection[CallId] = ()
    """The calls whose keys were not used before."""
    is_compared: bool = True


def claim(control: Control, network: str, sent: Fingerprints, delay: float = 0.0) -> KeyClaim:
    """Record the inputs of new keys, and compare those of the others.

    Raises:
        KeyConflict: a key has other arguments; nothing is recorded.
    """
    if not sent:
        return KeyClaim()
    account = control.store.accounts.cached
    if account and account.role is Role.CALLER:
        return KeyClaim(is_compared=False)

    try:
        first = control.store.traffic.keys.claim(network, sent, delay)
    except StateDenied:  # the account has hidden payloads
        return KeyClaim(is_compared=False)

    claimed = KeyClaim(network, sent.keys() - first.keys())
    with released_on_error(control, claimed):
        if other := other_inputs(control, first, sent):
            raise KeyConflict(
                f"nothing was sent: the key belongs to call {first_of(other)}, "
                "which has other arguments",
                remedy="put what distinguishes the work into the key",
            )
    return claimed


@contextmanager
def released_on_error(control: Control, claimed: KeyClaim) -> Iterator[None]:
    """Surround a send; if it fails, the new keys of its unsent values are free again."""
    try:
        yield
    except FlowError as error:
        if unsent := {*claimed.new} - {*error.accepted, *error.unconfirmed}:
            with suppress(FlowError):
                control.store.traffic.keys.forget_inputs(claimed.network, unsent)
        raise


def uncompared(call_id: CallId) -> KeyConflict:
    """Return the error for a repeat whose arguments neither its sender nor a worker can compare."""
    return KeyConflict(
        f"nothing was sent: the key belongs to call {call_id}, "
        "and this account may not read its arguments to compare them",
        remedy="if the arguments are the same, the work is accepted already; else use another key",
    )


def other_inputs(control: Control, first: Fingerprints, sent: Fingerprints) -> list[CallId]:
    """Return the calls for which a later input is not certain to be the first one."""
    return sorted(id_ for id_ in first if not _is_same(control, first[id_], sent[id_]))


def _is_same(control: Control, first: Fingerprint, later: Fingerprint) -> bool:
    if first.matches(later):
        return True
    if first.differs(later):
        return False

    # A reference without a checksum may be another copy of the same large value.
    read = partial(_content, control)
    with suppress(NotFound, StateDenied):  # the first value may have been collected
        return first.resolved(read).matches(later.resolved(read))
    return False


def _content(control: Control, value_id: str) -> Iterator[bytes]:
    return transfers.chunks(control, transfers.find(control, value_id))
