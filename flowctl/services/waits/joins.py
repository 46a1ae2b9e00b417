"""Joins with their waiting values and missing arguments.

A join collects the values for the arguments of one call. A socket has a separate join for each run,
or for each value of a field; that is the `key` of the join. Gathers, which collect a list, are
listed with the joins. A `Slot` is one waiting value.

A join by a field has two keys: the database has a digest of the field (`field_key`), and a
`JoinRow` shows the field itself, unless the account may not read payloads.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from functools import partial

from msgspec.structs import replace

from flowctl.errors import NotFound
from flowctl.model.addresses import NO_QUEUE, QueueName, queue_of
from flowctl.model.calls.field_paths import canonical
from flowctl.model.calls.hidden_inputs import shown_message
from flowctl.model.calls.joining import (
    Gathering,
    Slot,
    WaitingValues,
    fed_arguments,
    field_key,
    required_inputs,
)
from flowctl.model.cuts import ALL, Bounded, at_limit, bounded
from flowctl.model.networks.flow import Socket, join_text
from flowctl.model.networks.naming import nearest
from flowctl.model.summaries import JoinRow
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.queues import known_secrets

MOST_PILES = 1000
"""Arguments with waiting values, of all joins in a listing."""
MOST_GATHERS = 200
MOST_VALUES = 50
"""In the details of a join."""


def list_joins(control: Control, network: str = "", processor: str = "") -> list[JoinRow]:
    """Return all joins with waiting values, the one with the oldest value first."""
    return oldest(control, network, processor, is_whole=True).rows


def oldest(
    control: Control, network: str = "", processor: str = "", *, is_whole: bool = False
) -> Bounded[JoinRow]:
    """Return the first of these joins."""
    chosen = scope(control, network)
    known = {
        _queue_of_socket(socket): socket
        for socket in control.store.flows.sockets(chosen, processor)
    }
    queues = list(known) if processor else [NO_QUEUE]
    return _read(control, known, chosen, queues, is_whole=is_whole)


def _read(
    control: Control,
    known: dict[QueueName, Socket],
    network: str,
    queues: Sequence[QueueName],
    *,
    is_whole: bool,
) -> Bounded[JoinRow]:
    """Return the joins and gathers at these sockets; `NO_QUEUE` stands for all."""
    stored = control.store.traffic.joins
    rows: list[JoinRow] = []
    is_cut = False
    for queue in queues:
        read_piles = partial(stored.piles, network, queue)
        piles, cuts = bounded(read_piles, ALL if is_whole else MOST_PILES)
        if cuts:  # an argument beyond the cut would seem to be missing
            piles = read_piles(ALL, keys=sorted({pile.key for pile in piles}))
        rows += _join_rows(control, known, piles)

        read_gathers = partial(stored.gatherings, network, queue)
        gathers = bounded(read_gathers, ALL if is_whole else MOST_GATHERS)
        rows += [_gather_row(known[row.socket], row) for row in gathers.rows if row.socket in known]
        is_cut |= bool(cuts or gathers.cuts)

    return Bounded(
        sorted(rows, key=_oldest_first), (at_limit(len(rows), "first"),) if is_cut else ()
    )


def of_socket(control: Control, socket: Socket, *, is_whole: bool = False) -> Bounded[JoinRow]:
    """Return the first joins of one socket, including an empty one."""
    queue = _queue_of_socket(socket)
    read = _read(control, {queue: socket}, "", [queue], is_whole=is_whole)
    if not read.rows:
        plugs = control.store.flows.plugs(socket.network)
        if socket.spec.wait_all or fed_arguments(socket, plugs):
            return Bounded([_join_row(socket, "", {}, required_inputs(socket, plugs), None)])
    return read


def with_keys(control: Control, socket: Socket, keys: Sequence[str]) -> list[JoinRow]:
    """Return some joins of a socket, by their keys in the database, oldest first."""
    queue = _queue_of_socket(socket)
    waiting_values = control.store.traffic.joins.piles(socket=queue, keys=keys) if keys else []
    return _join_rows(control, {queue: socket}, waiting_values)


def find(control: Control, name: str) -> tuple[JoinRow, list[Slot]]:
    """Return one join with its oldest values: `SOCKET@KEY`, or `SOCKET` for its oldest.

    Raises:
        NotFound: there is no such socket, or nothing waits there under this key.
    """
    address, _, key = name.partition("@")
    socket = sockets.find(control, address)
    queue = _queue_of_socket(socket)
    # KEY is either the key in the database, or the field as a row shows it.
    keys = [key, field_key(canonical(key))]
    waiting_values = control.store.traffic.joins.piles(socket=queue, keys=keys) if key else []
    if chosen := _join_rows(control, {queue: socket}, waiting_values):
        return chosen[0], _shown_values(control, socket, waiting_values[0].key)
    rows = of_socket(control, socket, is_whole=bool(key)).rows
    # The row of the oldest join may show a field, which must be looked up like a given KEY.
    if not key and rows and rows[0].key and rows[0].rule != "gather":
        return find(control, f"{address}@{rows[0].key}")
    # What remains is a gather, a join without a key, or a socket where nothing waits.
    chosen = [row for row in rows if row.key == key or (not key and row is rows[0])]
    if not chosen:
        near = nearest(key, [row.key for row in rows])
        raise NotFound(
            "join", name, near=f"{address}@{near}" if near else "", remedy="flowctl ls joins"
        )
    return chosen[0], _shown_values(control, socket, chosen[0].key)


def _shown_values(control: Control, socket: Socket, key: str) -> list[Slot]:
    slots = control.store.traffic.joins.waiting_values(_queue_of_socket(socket), key, MOST_VALUES)
    visible = [shown_message(slot.message, hide_input=socket.spec.hide_input) for slot in slots]
    marked = known_secrets.marked_in(control, socket.network, visible)
    return [replace(slot, message=message) for slot, message in zip(slots, marked, strict=True)]


def _queue_of_socket(socket: Socket) -> QueueName:
    return queue_of(socket.network, socket.name)


def _join_rows(
    control: Control, known: dict[QueueName, Socket], waiting_values: Iterable[WaitingValues]
) -> list[JoinRow]:
    grouped: dict[tuple[QueueName, str], list[WaitingValues]] = {}
    for of_argument in waiting_values:
        if of_argument.socket in known:
            grouped.setdefault((of_argument.socket, of_argument.key), []).append(of_argument)
    plugs = control.store.flows.plugs() if grouped else []
    required = {
        queue: required_inputs(known[queue], plugs) for queue in {queue for queue, _ in grouped}
    }
    return [
        _join_row(
            known[queue],
            group[0].field or key,
            {of_argument.argument: of_argument.count for of_argument in group},
            required[queue],
            min(of_argument.oldest_at for of_argument in group),
        )
        for (queue, key), group in grouped.items()
    ]


def _join_row(
    socket: Socket,
    key: str,
    waiting: dict[str, int],
    required: Iterable[str],
    oldest_at: datetime | None,
) -> JoinRow:
    timeout = timedelta(seconds=socket.spec.join.timeout)
    return JoinRow(
        network=socket.network,
        socket=socket.name,
        rule=join_text(socket.spec, for_json=True),
        rule_text=join_text(socket.spec),
        key=key,
        waiting=waiting,
        missing=tuple(name for name in required if name not in waiting),
        oldest_at=oldest_at,
        times_out_at=oldest_at + timeout if oldest_at and timeout else None,
    )


def _gather_row(socket: Socket, gathering: Gathering) -> JoinRow:
    missing = "the end of the stream"
    if gathering.total is not None:
        missing = f"{gathering.total - gathering.arrived:,} of {gathering.total:,}"
    return JoinRow(
        network=socket.network,
        socket=socket.name,
        rule="gather",
        key=gathering.key,
        waiting={"values": gathering.arrived},
        missing=(missing,),
        oldest_at=gathering.oldest_at,
    )


def _oldest_first(row: JoinRow) -> tuple[bool, float, str]:
    at = row.oldest_at
    return at is None, at.timestamp() if at else 0.0, row.name
