"""Refuses a list with a used key that may replace a value (`state/calls/list_values.py`)."""

from collections.abc import Sequence

from flowctl.base.text.formatting import first_of
from flowctl.errors import KeyConflict
from flowctl.model.calls.keyed_inputs import KeyUse
from flowctl.model.calls.refused_sends import AFTER_REPLACEMENT
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.portable.tasks.sending import ListItems
from flowctl.services.control import Control


def may_be_repeat(control: Control, network: str, item: KeyUse) -> bool:
    """Return whether a list with the key of this value may have been sent."""
    return _is_caller(control) or control.store.traffic.list_values.has_any(network, item)


def admit(
    control: Control, network: str, item: KeyUse, ids: Sequence[CallId], items: ListItems
) -> None:
    """Record the first IDs of a list with this value, or of a further part of an admitted list.

    Raises:
        KeyConflict: the list lacks an earlier value of its key, and has a new one.
    """
    values = control.store.traffic.list_values
    if _is_caller(control):
        if not values.admit_for_caller(network, item, ids, is_whole=not items.is_admitted):
            raise _conflict(item.key, "")
    elif items.is_admitted:
        values.add(network, item, ids)
    elif replacement := values.admit(network, item, ids):
        raise _conflict(item.key, f" (call {first_of(replacement.lacking)})")
    items.is_admitted = True


def admit_single(control: Control, network: str, use: KeyUse, first_id: CallId) -> None:
    """Treat a single send as a list of one value, if its key is that of a list.

    Raises:
        KeyConflict: the list did not have this value.
    """
    if _is_caller(control) or control.store.traffic.list_values.keys_of_lists(network, [use]):
        admit(control, network, use, [first_id], ListItems())


def _is_caller(control: Control) -> bool:
    account = control.store.accounts.cached
    return account is not None and account.role is Role.CALLER


def _conflict(key: str, calls: str) -> KeyConflict:
    return KeyConflict(
        f'nothing was sent: the send lacks an earlier value of the key "{key}"{calls} and has a '
        f"new one, which may be the same work; {AFTER_REPLACEMENT}",
        remedy="`flowctl show call ID` shows an earlier value",
    )
