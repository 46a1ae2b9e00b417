"""The history of names, written in the transaction that changes a name.

Its model is `model/networks/name_history.py`. It does not expire. Work that waits in the database
gets the new name at once; messages at the broker and timers are moved afterwards
(`services/networks/renamed_queues.py`).

Names are those of queues. One that ends with a dot stands for all that begin with it: `shop.` for a
network, `shop.price.` for a processor. A row renames `old` to `new`; with an empty `new`, another
object has taken the name, or `old` is a `key_mark`.
"""

from datetime import datetime
from functools import reduce
from operator import and_, or_
from typing import Any

from peewee import SQL, Value, fn

from flowctl.errors import Refused
from flowctl.model.addresses import (
    QueueName,
    address_of,
    dead_queue,
    is_dead,
    is_prefix,
    live_queue,
    named_queue,
    network_of,
    prefix_end,
    queue_prefix,
    socket_of,
    socket_prefix,
    split_queue,
    split_socket,
)
from flowctl.model.networks.name_history import (
    NO_NAMES,
    NameChange,
    NameHistory,
    SocketNames,
    Span,
    key_mark,
)
from flowctl.model.states import CallStatus
from flowctl.state.db.advisory_locks import lock_held_calls, lock_socket_names
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import count, delete, insert, load, record, select, update
from flowctl.state.db.tables import NameChangeRow, NetworkRow, PlugRow, SocketRow
from flowctl.state.db.traffic_tables import (
    IS_UNFINISHED,
    BackfillRow,
    CallRow,
    FireRow,
    FormerRunRow,
    HeldCallRow,
    OutboxRow,
    ParkedMessageRow,
    QueuedCallRow,
    ScheduleRow,
    SlotRow,
    TimerRow,
    TrashRow,
)
from flowctl.state.networks.removal import forget_used_values, reopen_waits
from flowctl.state.networks.schedule_deletion import delete_schedules
lazy from flowctl.state.db import catalogue, table_life

_RENAMING = "renaming"
"""The action of the events that report new names."""


def history(database: Database) -> NameHistory:
    """Return all changes of names that the account may read."""
    return NameHistory(load(database, NameChange, NameChangeRow, order=(NameChangeRow.seq,)))


def socket_names(database: Database, network: str) -> SocketNames:
    """Return the former names of the sockets of a network, and the scopes of their keys."""
    name_history = history(database)
    if not name_history.changes:
        return NO_NAMES
    fields = [SocketRow.name, SocketRow.queue, SocketRow.key_scope]
    rows = select(database, fields, SocketRow.network == network)
    names = {queue: name for name, queue, _ in rows}
    scopes = {name: scope or queue for name, queue, scope in rows}
    former = sorted(name_history.former(names).items(), key=lambda item: item[1][1])
    present: dict[str, str] = {socket_of(old): names[queue] for old, (queue, _) in former}
    present = {old: name for old, name in present.items() if old not in scopes}
    scopes |= {old: scopes[name] for old, name in present.items()}
    others = {name: scope for name, scope in scopes.items() if scope != named_queue(network, name)}
    return SocketNames(present, others)


def rename(database: Database, old: QueueName, new: QueueName, *, merges: bool = False) -> None:
    """Record the new name of a queue, or of all that begin with a name and a dot.

    Waiting work follows. A removed object may have left due times and used values of joins under
    the new name. These are deleted, unless the queue `merges` into one that exists.
    """
    network = network_of(new)
    former_network = network_of(old)
    if network != former_network:
        _follow_network(database, former_network, network)
    else:
        _follow_socket(database, network, socket_of(old), socket_of(new))

    _write(database, network, old, new, keeps_keys=True)
    if not merges:
        forget_former_values(database, new)
        _delete_replaced_schedules(database, old, new)
        delete(database, FireRow, is_covered(FireRow.socket, new))
        delete(database, BackfillRow, is_covered(BackfillRow.socket, new))
        for table in (ScheduleRow, FireRow, FormerRunRow, BackfillRow):
            rename_in(database, table.socket, old, new)

    _rename_waiting(database, old, new, is_network=network != former_network)
    if is_prefix(old):
        record(database, "queue", old, _RENAMING, new, network)
    else:
        record(database, "plug", socket_of(old), _RENAMING, socket_of(new), network)


def _follow_network(database: Database, old: str, new: str) -> None:
    """Replace the name of a network in the tables that follow it without a foreign key."""
    for declared in catalogue.with_fate(table_life.Renaming.FOLLOWS):
        network_column = declared.network
        if isinstance(network_column, table_life.InColumn) and not network_column.has_foreign_key:
            is_own = declared.column(network_column.column) == old
            update(database, declared.table, [is_own], **{network_column.column: new})


def _follow_socket(database: Database, network: str, old: str, new: str) -> None:
    """Rename a socket (`price.total`), or all of a processor (`price.`), within a network."""
    for column in catalogue.following_columns(table_life.Name.SOCKET):
        rename_in(database, column, old, new, column.model.network == network)


def follow_processor(database: Database, network: str, old: str, new: str) -> None:
    """Replace the name of a processor in the columns that follow it."""
    for column in catalogue.following_columns(table_life.Name.PROCESSOR):
        table = column.model
        update(database, table, [table.network == network, column == old], **{column.name: new})


def forget_former_values(database: Database, name: QueueName) -> None:
    """Delete the used values that a removed network's or socket's joins left under a name."""
    forget_used_values(database, is_covered(SlotRow.socket, name))


def take(database: Database, name: QueueName) -> str:
    """Return the key scope of a new network (`shop.`) or socket.

    If another one had its name, the reuse of the name is recorded.

    Raises:
        Refused: work of the other one is still under way with that name.
    """
    names = history(database)
    if names.present(name) != name:
        _refuse_in_use(database, name, names.present(name))
        _write(database, network_of(name), name, "", keeps_keys=False)
        names = history(database)
    return names.key_scope(name)


def renew_keys(database: Database, network: str) -> None:
    """Give a new network other key scopes than all earlier networks of its name."""
    _write(database, network, key_mark(queue_prefix(network)), "", keeps_keys=False)


def return_keys(database: Database, network: str, as_of: datetime) -> None:
    """Give a network that returns the key scopes that its name had at a time."""
    changes = history(database).of_network(network)
    if later := [change.seq for change in changes if change.at > as_of]:
        _write(database, network, key_mark(queue_prefix(network), later[0]), "", keeps_keys=True)


def confirm_names(database: Database, network: str) -> None:
    """Record which present names in a network have meant other objects; call it after a change."""
    name_history = history(database)
    if not name_history.renamings:
        return
    sockets = select(database, [SocketRow.queue], SocketRow.network == network)
    plugs = select(database, [PlugRow.name], PlugRow.network == network)
    names = [queue_prefix(network), *(queue for (queue,) in sockets)]
    # A plug may have kept a name that begins with the former one of its processor, and its
    # messages.
    kept = {named_queue(network, name) for (name,) in plugs}
    for name in sorted([*names, *kept]):
        if name_history.present(name) != name:
            if name not in kept:
                _refuse_in_use(database, name, name_history.present(name))
            _write(database, network, name, "", keeps_keys=True)
            name_history = history(database)


def _refuse_in_use(database: Database, name: QueueName, present: str) -> None:
    """Refuse to reuse a former name while messages are sent to it, or a running call will do so."""
    is_running = CallRow.status.in_([CallStatus.RECEIVED, CallStatus.RUNNING]), SQL(IS_UNFINISHED)
    running = select(database, [CallRow.id], _in_span(Span(name)), *is_running, limit=1)
    renamed = f"{name.removesuffix('.')} is the former name of {present.removesuffix('.')}"

    if running:
        raise Refused(
            f"{renamed}, whose call {running[0][0]} still runs under it",
            remedy=f"flowctl wait call {running[0][0]}, or choose another name",
        )
    if canvas := _find_open_canvas(database, name):
        raise Refused(
            f"{renamed}, to which the composition {canvas} may still send a step",
            remedy=f"let it finish, choose another name, or end it: flowctl cancel --run {canvas}",
        )
    if _has_messages_to_move(database, name):
        raise Refused(
            f"{renamed}, and the scheduler has not yet moved all messages to the new one",
            remedy="try again in a moment, or choose another name",
        )


def _find_open_canvas(database: Database, name: QueueName) -> str:
    """Return a canvas that began with a network's or socket's former name and may continue.

    Return an empty text if there is none.
    """
    network, socket = split_queue(name)
    text = CanvasRow.canvas.cast("TEXT")
    is_own = CallRow.network == network
    if socket:
        is_naming = (is_own & text.contains(f'"{socket}"')) | text.contains(
            f'"{address_of(network, socket)}"'
        )
    else:
        is_naming = is_own | text.contains(f'"{network}/')
    # A retry, or the undo of a purge, continues one that has failed.
    is_open = CallRow.status.in_([CallStatus.WAITING, CallStatus.FAILED])
    query = CanvasRow.select(CanvasRow.id).join(CallRow, on=(CallRow.id == CanvasRow.id))
    return next((id_ for (id_,) in database.rows(query.where(is_naming, is_open).limit(1))), "")


def _has_messages_to_move(database: Database, name: QueueName) -> bool:
    """Return whether the database has messages for a former name.

    Those in the trash and those of removed objects stay, and do not count.
    """
    queues = {
        queue
        for table in (TimerRow, OutboxRow, ParkedMessageRow)
        for (queue,) in database.rows(
            table.select(table.queue).where(is_covered(table.queue, name)).distinct()
        )
    }
    names = history(database)
    present = {live_queue(names.present(queue)) for queue in queues}
    return any(
        count(database, table, table.queue.in_(sorted(present))) for table in (SocketRow, PlugRow)
    )


def _write(database: Database, network: str, old: str, new: str, *, keeps_keys: bool) -> None:
    row = {"network": network, "old": old, "new": new, "keeps_keys": keeps_keys}
    insert(database, NameChangeRow, [row | {"at": database.clock.now()}])


def _rename_waiting(
    database: Database, old: QueueName, new: QueueName, *, is_network: bool
) -> None:
    """Rename the sockets of waiting values, of queued and held calls, and of the trash.

    What waits at a removed socket keeps its name, like the queue with its other messages.
    """

    def is_of_present(column: Any) -> list[Any]:
        present = SocketRow.select(SocketRow.queue)
        return [_renamed(column, old, new).in_(present)] if is_prefix(old) else []

    lock_socket_names(database, is_changing=True)
    for column in catalogue.following_columns(table_life.Name.FULL_SOCKET):
        rename_in(database, column, old, new, *is_of_present(column))
    lock_held_calls(database, [network_of(old)])
    has_socket = is_of_present(HeldCallRow.socket)
    # The queue of a plug may begin with the name of a processor, and keep it.
    is_processor = is_prefix(old) and not is_network
    is_direct = [HeldCallRow.queue == HeldCallRow.socket] if is_processor else []
    rename_in(database, HeldCallRow.queue, old, new, *is_direct, *has_socket)
    is_of_socket = is_of_present(QueuedCallRow.queue) if is_processor else []
    rename_in(database, QueuedCallRow.queue, old, new, *is_of_socket)
    for column in (HeldCallRow.limit_name, HeldCallRow.socket):
        rename_in(database, column, old, new, *has_socket)
    # A socket continues what a removed one of its new name has left.
    for (socket,) in select(database, [SocketRow.queue], is_covered(SocketRow.queue, new)):
        reopen_waits(database, socket)
    if is_network:
        rename_in(database, TrashRow.origin, old, new)


def _delete_replaced_schedules(database: Database, old: QueueName, new: QueueName) -> None:
    """Delete the schedules that a removed object has left under a new name, if they cannot stay.

    Those of a deleted network cannot. The stranded run-time schedules of a socket fire again,
    unless the renamed socket has a schedule with the same key.
    """
    is_left = is_covered(ScheduleRow.socket, new)
    if network_of(old) == network_of(new):
        arriving = ScheduleRow.alias("arriving")
        same_key = arriving.select(arriving.id).where(
            arriving.socket == _renamed(ScheduleRow.socket, new, old),
            arriving.key == ScheduleRow.key,
        )
        is_left &= fn.EXISTS(same_key)
    delete_schedules(database, is_left)


def rename_in(database: Database, column: Any, old: str, new: str, *where: Any) -> None:
    """Replace a name, or the beginning of names, in a column."""
    query = column.model.update({column: _renamed(column, old, new)})
    database.change(query.where(is_covered(column, old), *where))


def _renamed(column: Any, old: str, new: str) -> Any:
    return Value(new).concat(fn.SUBSTR(column, len(old) + 1))


def is_covered(column: Any, name: str) -> Any:
    """Return the condition of `name_history.covers`."""
    if is_prefix(name):
        return (column >= name) & (column < prefix_end(name))
    letters = dead_queue(QueueName(name))
    return column.in_([name, letters] if is_dead(letters) else [name])


def rows_of_network(declared: table_life.Declaration, network: str) -> Any:
    """Return the condition for a table's rows that name a network; false if no column does."""
    match declared.network:
        case table_life.InColumn(column=column):
            return declared.column(column) == network
        case table_life.InFullName(column=column):
            return is_covered(declared.column(column), queue_prefix(network))
        case table_life.InRecord():
            return declared.table.network == network
        case _:
            return SQL("1 = 0")


def calls_under_all_names(database: Database, network: str, processor: str, socket: str) -> Any:
    """Return the condition for the calls of a network, processor or socket, under all its names.

    Empty names match all. None if the present names select exactly these calls.
    """
    if not (network or processor or socket):
        return None
    name_history = history(database)
    if not name_history.renamings:
        return None

    inner = socket or (socket_prefix(processor) if processor else "")
    networks = [network] if network else [name for (name,) in select(database, [NetworkRow.name])]
    names = [named_queue(name, inner) for name in networks]
    spans = [span for name in names for span in name_history.spans(name)]
    # Without those that have no calls any more, queries can use the order of an index again.
    spans = [span for span in spans if span.name in names or _has_calls(database, span)]
    if spans == [Span(name) for name in names]:
        return None

    conditions = [_in_span(span) for span in spans]
    if not network:  # deleted networks, and former names of networks
        is_named = CallRow.socket == socket if socket else CallRow.processor == processor
        conditions.append(is_named & CallRow.network.not_in(networks))

    either = reduce(or_, conditions, Value(1) == 0)
    is_consistent = not (socket and processor) or socket.startswith(socket_prefix(processor))
    return either if is_consistent else None


def _has_calls(database: Database, span: Span) -> bool:
    return bool(select(database, [CallRow.id], _in_span(span), limit=1))


def _in_span(span: Span) -> Any:
    network, inner = split_queue(span.name)
    processor, socket = split_socket(inner)
    where = [CallRow.network == network]
    if processor:
        where.append(CallRow.processor == processor)
    if socket:
        where.append(CallRow.socket == inner)
    named_at = fn.COALESCE(CallRow.received_at, CallRow.finished_at, CallRow.at)
    if span.since:
        where.append(named_at > micros(span.since))
    if span.until:
        where.append(named_at <= micros(span.until))
    return reduce(and_, where)
