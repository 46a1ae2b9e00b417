"""Refuses a send whose key was used with other arguments, before any of it is sent.

The first sender records the input of a key, so of two senders at once only one succeeds. For an
account that may not read inputs, Postgres does that (`state/accounts/sql/keys.sql`).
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


def claim(
    control: Control, network: str, key: str, sent: Fingerprints, delay: float = 0.0
) -> KeyClaim:
    """Record the inputs of new keys, and compare those of the others.

    Raises:
        KeyConflict: a key has other arguments; nothing is recorded.
    """
    if not sent:
        return KeyClaim()

    keys = control.store.traffic.keys
    record = keys.claim if reads_inputs(control) else keys.claim_unread
    try:
        first = record(network, sent, delay)
    except StateDenied:  # the account has changed since it was read
        first = keys.claim_unread(network, sent, delay)

    claimed = KeyClaim(network, sent.keys() - first.keys())
    with released_on_error(control, claimed):
        if other := other_inputs(control, first, sent):
            raise KeyConflict(
                f'nothing was sent: the key "{key}" belongs to call {first_of(other)}, '
                "which has other arguments; that work already exists, and "
                f"`flowctl show call {other[0]}` shows its arguments",
                remedy="use another key only if this send is further work",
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
                release(control, claimed.network, unsent)
        raise


def release(control: Control, network: str, ids: Collection[str]) -> None:
    """Free the keys of calls that have never run."""
    keys = control.store.traffic.keys
    forget = keys.forget_inputs if reads_inputs(control) else keys.forget_unread
    forget(network, ids)


def reads_inputs(control: Control) -> bool:
    """Return whether the account may read the recorded inputs of keys."""
    account = control.store.accounts.cached
    return not (account and (account.hides_payloads or account.role is Role.CALLER))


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
