"""What a change of sockets and plugs does, in its transaction, to the calls that await them.

Values wait in the table `slot`, and `gathering` counts them (`calls/gathers.py`). The key of a
gather begins with its plug and a colon. The key of the join of a fork ends with `/`. An absence is
a row without an argument (`model/calls/tickets.py`).
"""

from collections import defaultdict
from typing import Any

from peewee import SQL, Case, fn

from flowctl.base.text.formatting import plural
from flowctl.errors import Refused
from flowctl.model.addresses import (
    SocketName,
    named_queue,
    processor_queue_prefix,
    queue_of,
    socket_of,
)
from flowctl.model.calls.held_calls import UNTIL_DECIDED
from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.naming import plug_queue
from flowctl.model.networks.nodes import HOLDING, ProcessorType
from flowctl.model.states import CallStatus
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import with_new_argument
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import count, delete, select, update
from flowctl.state.db.tables import PlugRow, SocketRow
from flowctl.state.db.traffic_tables import (
    IS_UNFINISHED,
    IS_UNRUN,
    CallRow,
    FiringRow,
    GatheringRow,
    HeldCallRow,
    SlotRow,
)
from flowctl.state.networks.call_ends import record_cancelled, record_reopened
from flowctl.state.networks.removal import detach_held_calls
lazy from flowctl.state.networks import flow_queries, name_changes

_NO_PLUG = Failure(type=REMOVED, message="the plug that gathers it was removed")


def update_waiting_calls(database: Database, changes: Changes) -> None:
    """Let values follow their plug, and end those that lost it.

    Calls whose socket or plug is back are reopened.
    """
    protect_approvals(database, changes)
    _follow_targets(database, changes)
    _follow_arguments(database, changes)
    _follow_zip(database, changes)
    _follow_default(database, changes)

    former = [change.before for change in changes.of("plug") if isinstance(change.before, PlugSpec)]
    detach_held_calls(database, [plug_queue(changes.network, spec) for spec in former])

    for change in changes.of("plug"):
        before, after = (
            isinstance(spec, PlugSpec) and spec.gather for spec in (change.before, change.after)
        )
        if bool(before) != bool(after):
            _set_gathered(database, changes.network, change.name, is_removed=bool(before))

    ended = [
        SQL(IS_UNFINISHED),
        CallRow.status == CallStatus.CANCELLED,
        CallRow.network == changes.network,
    ]
    ended += [SQL(IS_UNRUN), CallRow.error.startswith(f"{REMOVED}:")]
    for chunk in chunks([change.name for change in changes.of("socket", "add")]):
        where = [*ended, CallRow.plug == "", CallRow.socket.in_(chunk)]
        record_reopened(database, where, CallStatus.QUEUED)

    plugs = [change.name for change in changes.of("plug", "add")]
    for chunk in chunks(_with_former_names(database, changes.network, plugs)):
        record_reopened(database, [*ended, CallRow.plug.in_(chunk)], CallStatus.QUEUED)


def _with_former_names(database: Database, network: str, plugs: list[str]) -> list[str]:
    """Return all names of some plugs: a call keeps the one with which its message was sent."""
    queues = [named_queue(network, plug) for plug in plugs]
    former = name_changes.history(database).former(queues) if plugs else ()
    return sorted({*plugs, *map(socket_of, former)})


def protect_approvals(database: Database, changes: Changes) -> None:
    """Refuse another type for an approval or event at which calls wait.

    They would wait for ever, or run although they were rejected.
    """
    for change in changes.of("processor", "update"):
        before, after = (
            spec.type if isinstance(spec, ProcessorSpec) else None
            for spec in (change.before, change.after)
        )
        if before in HOLDING and after is not before:
            row = HeldCallRow
            prefix = processor_queue_prefix(changes.network, change.name)
            sockets = SocketRow.select(SocketRow.queue).where(SocketRow.queue.startswith(prefix))
            where = row.socket.in_(sockets), row.reason.in_(UNTIL_DECIDED)

            if held := count(database, row, *where):
                is_approval = before is ProcessorType.APPROVAL
                raise Refused(
                    f"{change.name} must stay an {before} while it holds {plural(held, 'call')}",
                    remedy="decide about them, or purge them; they are in: flowctl ls approvals"
                    if is_approval
                    else "let them end, or purge them; they are in: flowctl ls waits",
                )


def _set_gathered(database: Database, network: str, plug: str, *, is_removed: bool) -> None:
    """Cancel or reopen the calls whose values a plug has gathered; the values stay, for an undo."""
    holds_value = CallRow.id.in_(
        SlotRow.select(SlotRow.call_id).where(SlotRow.key.startswith(f"{plug}:"))
    )
    is_of_plug = CallRow.plug.in_(_with_former_names(database, network, [plug]))
    where = [SQL(IS_UNFINISHED), CallRow.network == network, is_of_plug, holds_value]
    if not is_removed:
        is_cancelled = CallRow.status == CallStatus.CANCELLED
        record_reopened(database, [*where, is_cancelled], CallStatus.WAITING)
        return
    record_cancelled(database, [*where, CallRow.status == CallStatus.WAITING], _NO_PLUG)


def _follow_targets(database: Database, changes: Changes) -> None:
    """Move the values that a plug has gathered to its new target, where the others will arrive."""
    for change in changes.of("plug", "update"):
        before = change.before
        after = change.after
        if not (isinstance(before, PlugSpec) and isinstance(after, PlugSpec)):
            continue
        if before.target == after.target:
            continue

        old, new = (queue_of(changes.network, SocketName(spec.target)) for spec in (before, after))
        values, counts = (
            [table.socket == old, _begins(table.key, f"{change.name}:")]
            for table in (SlotRow, GatheringRow)
        )
        holds_value = CallRow.id.in_(SlotRow.select(SlotRow.call_id).where(*values))
        update(database, CallRow, [holds_value], socket=after.target)
        update(database, SlotRow, values, socket=new)

        # After an earlier move, a worker that did not know of it yet may have counted there.
        is_moved = GatheringRow.key.in_(GatheringRow.select(GatheringRow.key).where(*counts))
        delete(database, GatheringRow, GatheringRow.socket == new, is_moved)
        update(database, GatheringRow, counts, socket=new)


def _begins(column: Any, prefix: str) -> Any:
    """Return the condition that a column begins with a text; `startswith` ignores the case."""
    return fn.SUBSTR(column, 1, len(prefix)) == prefix


def _follow_zip(database: Database, changes: Changes) -> None:
    """Let the values of forks wait in the order of arrival if their join now pairs by that."""
    for change in changes.of("socket", "update"):
        before = change.before
        after = change.after
        if not (isinstance(before, SocketSpec) and isinstance(after, SocketSpec)):
            continue
        if not (before.join.follows_forks and after.join.by_arrival):
            continue
        socket = named_queue(changes.network, change.name)
        counts = GatheringRow.socket == socket, GatheringRow.key.endswith("/")
        forks = [key[:-1] for (key,) in select(database, [GatheringRow.key], *counts)]
        absences = select(database, [SlotRow.key], SlotRow.socket == socket, SlotRow.argument == "")
        # `zip` does not collect absences, and the other values of such a fork have no partner.
        for key in sorted(set(forks) - {key for (key,) in absences}):
            update(database, SlotRow, [SlotRow.socket == socket, SlotRow.key == key], key="")
            delete(database, GatheringRow, counts[0], _begins(GatheringRow.key, f"{key}/"))


def _follow_default(database: Database, changes: Changes) -> None:
    """Let the values that waited for any run wait for their own, if their join now requires it."""
    for change in changes.of("socket", "update"):
        before = change.before
        after = change.after
        if not (isinstance(before, SocketSpec) and isinstance(after, SocketSpec)):
            continue
        if before.join.has_rule or not after.join.is_default:
            continue

        socket = named_queue(changes.network, change.name)
        run = CallRow.select(CallRow.run_id).where(CallRow.id == SlotRow.call_id)
        waiting = SlotRow.socket == socket, SlotRow.key == ""
        database.change(SlotRow.update(key=fn.COALESCE(run, "")).where(*waiting))


def _follow_arguments(database: Database, changes: Changes) -> None:
    """Rename the arguments of waiting values of plugs, and of the values of failed calls.

    An argument keeps its name if another plug still fills it.
    """
    if not (pairs := with_new_argument(changes)):
        return

    changed = {change.name for change in changes.of("plug")}
    plugs = flow_queries.plugs(database, PlugRow.network == changes.network)
    filled = {(plug.spec.target, plug.spec.argument) for plug in plugs if plug.name not in changed}
    names: dict[str, list[tuple[str, str]]] = defaultdict(list)
    for old, new in pairs:
        if (old.target, old.argument) not in filled:
            names[queue_of(changes.network, SocketName(old.target))].append(
                (old.argument, new.argument)
            )

    by_plug = fn.EXISTS(
        CallRow.select(SQL("1")).where(CallRow.id == SlotRow.call_id, CallRow.plug != "")
    )
    for socket, renamed in names.items():
        for table, where in ((SlotRow, [by_plug]), (FiringRow, [])):
            # In one statement: two arguments may swap their names.
            query = table.update(argument=Case(table.argument, renamed, table.argument))
            database.change(query.where(table.socket == socket, *where))
