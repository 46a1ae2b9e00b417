"""The IDs of the calls that a send with an idempotency key starts, or repeats.

At the first use of a key, the ID of a call is derived from the key, its scope (usually the socket)
and the position in the send. Workers drop every message with a cancelled ID, so a key that is used
again needs another ID. `keys.present` leads from the first ID to the latest
(`state/calls/reused_keys.py`).
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from flowctl.base.clock import within
from flowctl.errors import StateDenied, StateUnavailable
from flowctl.model.calls.cancellation_keys import ANYWHERE, Recipient
from flowctl.model.calls.messages import SendOptions
from flowctl.model.ids import CallId, call_ids
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control

TIMEOUT = 2.0
"""Seconds that a send with a key waits for the database."""


def latest_ids(control: Control, network: str, key: str, ids: Sequence[CallId]) -> list[CallId]:
    """Return the IDs that a key gives to calls now, from its first ones.

    `errors rm` may have freed the key, or the record of a composition may have been deleted.
    """
    present = {id_: id_ for id_ in ids}
    if key:
        with suppress(StateUnavailable, StateDenied), within(TIMEOUT):
            keys = control.store.traffic.keys
            present = keys.present(network, ids)
            deleted = keys.deleted_with_dropped_steps(network, list(present.values()))
            if free := {first: last for first, last in present.items() if last in deleted}:
                present |= keys.renew(network, free, 0.0)
    return [present[id_] for id_ in ids]


def id_of_key(control: Control, socket: Socket, key: str) -> CallId:
    """Return the ID of the latest call of a socket with a key, whether or not it was sent."""
    (first,) = call_ids(socket.scope_of_keys, key, [0])
    return control.store.traffic.keys.present(socket.network, [first])[first]


def ids_of_send(
    control: Control,
    socket: Socket,
    options: SendOptions,
    positions: Iterable[int],
    scope: str = "",
) -> list[CallId]:
    """Return the IDs of the calls at these positions of a send.

    `scope` replaces the scope of the socket's keys.

    A key whose call was cancelled before it started gets a new call.
    """
    ids = call_ids(scope or socket.scope_of_keys, options.key, positions)
    if not options.key:
        return ids

    control.may_send(socket.network, socket.name)
    keys = control.store.traffic.keys
    network = socket.network
    present = {id_: id_ for id_ in ids}

    # Messages are accepted while the database is unavailable. Callers cannot use a key again.
    with suppress(StateUnavailable, StateDenied), within(TIMEOUT):
        present = keys.present(network, ids)
        # A worker that has not confirmed the cancellation may have started the call.
        is_shared = scope not in ("", socket.scope_of_keys)  # with other sockets
        recipient = ANYWHERE if is_shared else Recipient(network, socket.name)
        cancelled = keys.cancelled_unstarted(recipient, list(present.values()), confirmed=True)
        if free := {first: last for first, last in present.items() if last in cancelled}:
            present |= keys.renew(network, free, options.delay)

    return [present[id_] for id_ in ids]
