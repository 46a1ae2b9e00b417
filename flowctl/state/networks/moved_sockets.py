"""Applies the changes of a network so that moved or restored sockets keep their identity.

A socket moves if its task gets another processor. The changes show that as a removal and an
addition, but here its row is only renamed. So it keeps its ID, to which its pause, its webhook and
the tickets of gathers refer, and its `key_scope`, so that no idempotency key runs again. The table
`socket_identity` keeps both after a removal, for an undo.
"""

from datetime import datetime

from msgspec import structs

from flowctl.base.text.formatting import plural
from flowctl.errors import Refused
from flowctl.model.addresses import (
    SocketName,
    address_of,
    named_queue,
    processor_of,
    queue_of,
    queue_prefix,
)
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.states import ACTIVE, CallStatus
from flowctl.recipe.changes import kept_pauses
from flowctl.recipe.changes.diff import Change, Changes
from flowctl.recipe.changes.renames import meeting_plugs, moves, renamed_gathers, renames
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, delete, exactly, insert_many, select, update
from flowctl.state.db.tables import SocketIdentityRow, SocketRow
from flowctl.state.db.traffic_tables import CallRow, FireRow, ScheduleRow, SlotRow, StreamValueRow
from flowctl.state.networks import network_pauses
from flowctl.state.networks.apply_changes import carry_out
from flowctl.state.networks.schedule_deletion import delete_schedules
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.accounts.tokens import Tokens
lazy from flowctl.state.networks import (
    deleted_networks,
    flow_queries,
    name_changes,
    socket_pauses,
    webhook_addresses,
)


def carry_out_all(database: Database, changes: Changes, as_of: datetime | None = None) -> None:
    """Apply changes, and record the new names of sockets and plugs.

    With `as_of`, added sockets that existed before get the IDs that they had last at that time.

    Raises:
        Refused: values wait in a join for a plug that would get another name.
    """
    network = changes.network
    moved = moves(changes)
    homes = {processor_of(SocketName(name)) for name in moved.values()}
    # A socket can move only to a processor that exists.
    first = [change for change in changes.of("processor", "add") if change.name in homes]

    _prepare(database, changes, as_of)
    removes = changes.of("socket", "remove")
    paused = socket_pauses.paused_names(database, network) if removes else set()
    may_start_calls = removes or kept_pauses.starting_processors(changes)
    requests = network_pauses.processor_requests(database, network) if may_start_calls else {}
    of_network = network_pauses.read_requests(database, network) if requests else {}
    held = kept_pauses.held_processors(requests, of_network, changes)

    for change in first:
        carry_out(database, network, change, held)
    for old, new in moved.items():
        _move(database, network, old, new)
    for change in _after_moves(changes, moved):
        if change not in first:
            carry_out(database, network, change, held)

    if changes.of("plug", "remove") or changes.of("socket", "remove"):
        target = flow_queries.spec(database, network)
        _record_others(database, changes, moved, target)
        still_paused = {moved[name] for name in paused if name in moved}
        successors = kept_pauses.paused_successors(requests, held, paused, changes, target)
        for name in successors - still_paused:
            socket_pauses.write_pause(database, network, name, paused=True)
    name_changes.confirm_names(database, network)

    added = {change.name for change in changes.of("socket", "add")} - {*moved.values()}
    _identify(database, changes, added, as_of)

    sockets = (change.after for change in changes.of("socket"))
    if any(isinstance(spec, SocketSpec) and spec.webhook for spec in sockets):
        webhook_addresses.assign(database, network)


def check(database: Database, changes: Changes) -> None:
    """Raise `Refused` for changes that would separate waiting values."""
    _protect_streams(database, changes)
    if moves(changes):
        _protect_joins(database, changes)


def _prepare(database: Database, changes: Changes, as_of: datetime | None) -> None:
    """Do what needs the names before the changes."""
    check(database, changes)
    if not changes.of("network", "add"):
        return

    network = changes.network
    if as_of:
        name_changes.return_keys(database, network, as_of)
        return

    name_changes.forget_former_values(database, queue_prefix(network))
    if count(database, SocketIdentityRow, SocketIdentityRow.network == network):
        # A deleted network had this name.
        is_left = name_changes.is_covered(ScheduleRow.socket, queue_prefix(network))
        delete_schedules(database, is_left)
    deleted_networks.close_records(database, network)
    if deleted_networks.is_name_of_deleted(database, network):
        name_changes.renew_keys(database, network)


def _identify(
    database: Database, changes: Changes, added: set[str], as_of: datetime | None
) -> None:
    """Record the IDs of new sockets, or restore the former ones and that of the network.

    Tickets and the addresses of webhooks need them.
    Only a socket that returns continues the due times of its schedule.
    """
    network = changes.network
    if as_of and changes.of("network", "add"):
        deleted_networks.return_id(database, network)
    if not added:
        return

    row = SocketIdentityRow
    new = []
    fields = [SocketRow.name, SocketRow.id, SocketRow.key_scope, SocketRow.created_at]

    for name, id_, scope, created_at in select(database, fields, SocketRow.network == network):
        if name not in added:
            continue
        earlier = row.network == network, row.key_scope == scope, row.at <= as_of
        former = (
            select(database, [row.id], *earlier, order=[row.at.desc()], limit=1) if as_of else []
        )
        if former:
            update(database, SocketRow, [SocketRow.id == id_], id=former[0][0])
        else:
            delete(database, FireRow, FireRow.socket == named_queue(network, name))
            new.append({"id": id_, "network": network, "key_scope": scope, "at": created_at})

    insert_many(database, row, new)


def _record_others(
    database: Database, changes: Changes, moved: dict[str, str], target: NetworkSpec
) -> None:
    """Record the new names of plugs, and of sockets that merge into another."""
    network = changes.network
    for old, new in renames(changes, target).items():
        if old not in moved:
            name_changes.rename(
                database, named_queue(network, old), named_queue(network, new), merges=True
            )


def _move(database: Database, network: str, old: str, new: str) -> None:
    """Give the row of a socket another name; its ID, its webhook and its key scope stay."""
    where = exactly(SocketRow, network=network, name=old)
    values = {
        "name": new,
        "processor": processor_of(SocketName(new)),
        "queue": named_queue(network, new),
    }
    update(database, SocketRow, where, **values)
    name_changes.rename(database, named_queue(network, old), named_queue(network, new))
    if Accounts(database).current() is None:  # else the server does it
        Tokens(database).follow_sockets(address_of(network, old), address_of(network, new))


def _after_moves(changes: Changes, moved: dict[str, str]) -> list[Change]:
    """Return the changes with one update in place of each moved socket's removal and addition."""
    removed = changes.of("socket", "remove")
    before = {moved[change.name]: change.before for change in removed if change.name in moved}
    rewritten = []
    for change in changes.changes:
        if change.kind == "socket" and change.name in before:
            update_ = {"action": "update", "before": before[change.name], "fields": ("processor",)}
            rewritten.append(structs.replace(change, **update_))
        elif change.kind != "socket" or change.name not in moved:
            rewritten.append(change)
    return rewritten


def _protect_joins(database: Database, changes: Changes) -> None:
    """Refuse a move after which waiting values, matched by their plug, never meet the others."""
    network = changes.network
    for plug in meeting_plugs(changes, flow_queries.spec(database, network)):
        if waiting := count(
            database, SlotRow, SlotRow.socket == queue_of(network, SocketName(plug.target))
        ):
            name = plug_name(plug)
            raise Refused(
                f"the move would rename the plug {name}, "
                f"while {plug.target} holds {plural(waiting, 'value')}",
                remedy=f'give the plug the `name` "{name}", '
                "or wait until `flowctl ls joins` lists none",
            )


def _protect_streams(database: Database, changes: Changes) -> None:
    """Refuse to rename a gather while a stream may continue, and would fill a second list."""
    for plug in renamed_gathers(changes):
        is_own = name_changes.calls_under_all_names(database, changes.network, "", plug.gather)
        if is_own is None:
            is_own = (CallRow.network == changes.network) & (CallRow.socket == plug.gather)
        unfinished = select(
            database,
            [CallRow.id],
            is_own,
            CallRow.status.in_([*ACTIVE, CallStatus.FAILED]),
            CallRow.id.in_(StreamValueRow.select(StreamValueRow.call_id)),
            limit=1,
        )

        if unfinished:
            name = plug_name(plug)
            call_id = unfinished[0][0]
            raise Refused(
                f"the plug {name} would get another name, "
                f"while call {call_id} has yielded only a part of its values",
                remedy=f'give the plug the `name` "{name}", let that call finish, or end its run: '
                f"flowctl cancel --run {call_id}",
            )
