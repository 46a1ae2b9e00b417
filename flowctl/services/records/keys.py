"""The IDs of the calls that a send with an idempotency key starts, or repeats.

At the first use of a key, the ID of a call is derived from the key and its scope (usually the
socket), and in a list also from the value. Workers drop every message with a cancelled ID, so a key
that is used again needs another ID. `keys.present` leads from the first ID to the latest
(`state/calls/reused_keys.py`).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress

from flowctl.base.clock import within
from flowctl.errors import StateDenied, StateUnavailable
from flowctl.model.calls.cancellation_keys import ANYWHERE, Recipient
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.ids import CallId, call_ids
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.outages import needing_database
lazy from flowctl.model.calls.keyed_inputs import KeyUse, fingerprint_of
lazy from flowctl.portable.formats.fingerprints import Fingerprint
lazy from flowctl.services.records import lists, repeated_keys

_TIMEOUT = 2.0
"""Seconds that a send which `tolerates_outage` waits for the database."""


def checking(control: Control, options: SendOptions) -> AbstractContextManager[None]:
    """Surround the first queries about the key of a send.

    Without them, the send could overtake a delayed call, or be dropped with a cancelled one. So it
    fails in an outage of the database, unless it `tolerates_outage`.
    """
    if options.tolerates_outage:
        return ignoring_outage()
    return needing_database(control, "a send with a key")


@contextmanager
def ignoring_outage() -> Iterator[None]:
    """Leave the block if the database does not answer soon."""
    with suppress(StateUnavailable), within(_TIMEOUT):
        yield


def latest_ids(
    control: Control, network: str, options: SendOptions, ids: Sequence[CallId]
) -> list[CallId]:
    """Return the IDs that a key gives to calls now, from its first ones.

    `errors rm` may have freed the key, or the record of a composition may have been deleted.
    """
    present = {id_: id_ for id_ in ids}
    if options.key:
        with checking(control, options), suppress(StateDenied):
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


def first_ids(
    control: Control, network: str, scope: str, options: SendOptions, inputs: Sequence[Fingerprint]
) -> list[CallId]:
    """Return the IDs of the first calls of a key for the values of a list or single send.

    Raises:
        KeyConflict: the list may replace an earlier value of its key.
    """
    uses = []
    for given in inputs:
        use = KeyUse(scope, options.key, given)
        if items := options.items:
            use = use._replace(position=items.count, occurrence=items.add(given.digest))
        uses.append(use)

    reads_inputs = repeated_keys.reads_inputs(control)
    ids = control.store.traffic.list_keys.first_ids(network, uses, reads_inputs=reads_inputs)
    if options.items and uses:
        lists.admit(control, network, uses[0], ids, options.items)
    elif uses:
        lists.admit_single(control, network, uses[0], ids[0])
    return ids


def admit_ahead(
    control: Control,
    network: str,
    scope: str,
    options: SendOptions,
    payloads: Iterable[Payload],
    to_inputs: Callable[[Sequence[Payload]], Sequence[Fingerprint]],
) -> Iterable[Payload]:
    """Return the payloads of a list with a key that is going to be sent in parts.

    If the key was used, all are read first, since only the whole list shows what it lacks.

    Raises:
        KeyConflict: the list may replace an earlier value of its key.
    """
    assert options.items
    with checking(control, options):
        if not lists.may_be_repeat(
            control, network, KeyUse(scope, options.key, Fingerprint("", ""))
        ):
            return payloads

    whole = list(payloads)
    with checking(control, options):
        first_ids(control, network, scope, options.for_list(), to_inputs(whole))
    options.items.is_admitted = True
    return whole


def ids_of_send(
    control: Control, socket: Socket, options: SendOptions, payloads: Sequence[Payload]
) -> list[CallId]:
    """Return the IDs of the calls of a send, whose large values are stored.

    A key whose call was cancelled before it started gets a new call.
    """
    scope = options.key_scope or socket.scope_of_keys
    if not (options.key and payloads):
        return call_ids(scope, "", range(len(payloads)))

    control.may_send(socket.network, socket.name)
    keys = control.store.traffic.keys
    network = socket.network
    # Several arguments of one call have their positions in the key.
    ids = [] if options.items else call_ids(scope, options.key, range(len(payloads)))
    present: dict[CallId, CallId] = {}

    with checking(control, options):
        if len(ids) <= 1:
            ids = first_ids(control, network, scope, options, list(map(fingerprint_of, payloads)))

        with suppress(StateDenied):  # callers cannot use a key again
            present = keys.present(network, ids)
            # A worker that has not confirmed the cancellation may have started the call.
            is_shared = scope != socket.scope_of_keys  # with other sockets
            recipient = ANYWHERE if is_shared else Recipient(network, socket.name)
            cancelled = keys.cancelled_unstarted(recipient, list(present.values()), confirmed=True)
            if free := {first: last for first, last in present.items() if last in cancelled}:
                present |= keys.renew(network, free, options.delay)

    return [present.get(id_, id_) for id_ in ids]
