"""Retention times of records, shared by all processes, and counts of expired records.

`expired_calls` and `event_may_expire` also decide what `Calls.expire` and `Events.expire` delete. A
record stays while its message can return, or while open work needs it. For example, an undo can
return a purged message from the trash. The repeats of an idempotency key are known by the record of
its call. An empty `who` marks a retention time of the scheduler.
"""

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Any, NamedTuple

from msgspec import structs
from peewee import SQL, Expression, Value, fn

from flowctl.model.calls.call_events import AS_NEW_CALL, GATHER
from flowctl.model.calls.dropped_sends import DROPPED_SENDS
from flowctl.model.calls.messages import PURGED, REMOVED
from flowctl.model.cluster.retention import Age
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.portable.tasks.derived_ids import ERA
from flowctl.state.db import upgrade_retention
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow
from flowctl.state.db.caught_calls import has_caught_failure
from flowctl.state.db.database import Repository, reading, snapshot, writing
from flowctl.state.db.rows import count, delete, expire, insert, load, update, within
from flowctl.state.db.tables import SocketRow
from flowctl.state.db.traffic_tables import (
    IS_OPEN_CALL,
    IS_UNFINISHED,
    CallRow,
    EventRow,
    FiringRow,
    HeldCallRow,
    JournalRow,
    ParkedMessageRow,
    QueuedCallRow,
    RetentionRow,
    SampleRow,
    SettlementRow,
    SlotRow,
    StreamValueRow,
    TaskEntryRow,
    TimerRow,
    TrashRow,
)
from flowctl.state.db.unsettled_calls import has_error_plug, is_unsettled
from flowctl.state.networks.journal import expired_changes
lazy from flowctl.state.db import catalogue, table_life
lazy from flowctl.state.networks import name_changes

_RECORDS: dict[str, Any] = {
    "calls": CallRow,
    "events": EventRow,
    "samples": SampleRow,
    "trash": TrashRow,
    "journal": JournalRow,
}
"""The table whose rows are counted, by the kind of records."""


class Period(NamedTuple):
    """The calls whose column `at` is `start` or later, and before `end`."""

    start: datetime
    end: datetime


class Retention(Repository):
    """Retention times."""

    @reading
    def ages(self) -> list[Age]:
        """Return the configured retention times, including those of the scheduler."""
        is_real = RetentionRow.who != upgrade_retention.AUTHOR
        rows = load(self.database, Age, RetentionRow, is_real, order=(RetentionRow.kind,))
        suffix = upgrade_retention.SUFFIX
        return [structs.replace(age, kind=age.kind.removesuffix(suffix)) for age in rows]

    @writing
    def set_age(self, age: Age) -> None:
        """Set a retention time for a user; it applies until `take_back`."""
        self._write(age)

    @writing
    def take_back(self, kind: str) -> None:
        """Remove the retention time that a user set."""
        name = upgrade_retention.row_of(self.database, kind)
        delete(self.database, RetentionRow, RetentionRow.kind == name)

    @writing
    def propose(self, ages: Mapping[str, float]) -> None:
        """Set the scheduler's retention times, where no user has set one."""
        set_by_users = {age.kind for age in self.ages() if age.who}
        for kind in ages.keys() - set_by_users:
            self._write(Age(kind=kind, seconds=ages[kind]))

    @writing
    def end_unparked_letters(self) -> None:
        """Let failures without a parked message expire: the broker has no dead letter of 0.9.0."""
        upgrade_retention.end_unparked_letters(self.database)

    def _write(self, age: Age) -> None:
        age = structs.replace(age, kind=upgrade_retention.row_of(self.database, age.kind))
        values = {"seconds": age.seconds, "who": age.who}
        if not update(self.database, RetentionRow, [RetentionRow.kind == age.kind], **values):
            insert(self.database, RetentionRow, [structs.asdict(age)])

    @snapshot  # only transactions turn the `jit` of Postgres off
    def older(
        self,
        kind: str,
        before: datetime,
        network: str = "",
        repeating: Collection[str] = (),
    ) -> int:
        """Return how many records would be deleted; see `expired_calls`."""
        table = _RECORDS[kind]
        if table is JournalRow:
            return count(self.database, table, *expired_changes(self.database, before, network))
        where = [table.at < before, *(within(table, network=network) if network else [])]
        if table is CallRow:
            where = expired_calls(before, network, repeating)
        elif table is EventRow:
            where.append(event_may_expire())
        return count(self.database, table, *where)

    @snapshot
    def with_repeated_keys(self, before: datetime, network: str = "") -> list[tuple[str, str]]:
        """Return the networks and sockets of the older calls whose keys were sent again."""
        entry = TaskEntryRow
        repeated = entry.select(fn.SUBSTR(entry.id, 5)).where(
            entry.at < before, entry.number > 0, entry.id.startswith("key-")
        )
        where = CallRow.id.in_(repeated), *within(CallRow, network=network)
        query = CallRow.select(CallRow.network, CallRow.socket).where(*where).distinct()
        return [(name, socket) for name, socket in self.database.rows(query)]

    def expire(self, kind: str, before: datetime, network: str = "") -> int:
        """Delete older rows of the tables that declare `Expires(kind)`; count such records."""
        records = 0
        for declared in catalogue.with_fate(table_life.Expires(kind)):
            where = [name_changes.rows_of_network(declared, network)] if network else []
            is_done = False
            while not is_done:
                deleted, is_done = self._expire_some(declared.table, before, where)
                if declared.table is _RECORDS.get(kind):
                    records += deleted
        return records

    @writing
    def _expire_some(self, table: Any, before: datetime, where: list[Any]) -> tuple[int, bool]:
        return expire(self.database, table, before, *where)


def expired_calls(
    before: datetime, network: str, repeating: Collection[str], period: Period | None = None
) -> list[Any]:
    """Return the conditions for the calls that ended earlier, and to which no open work refers.

    A run with a dead letter is kept whole, and so is one whose replay or restart is on record: a
    repair needs their keys. With a `period`, which ends by `before`, only its calls and their runs
    are read. In the queues of the `repeating` sockets, the repeat of an older key may wait.
    """
    where = _is_in(period, CallRow) if period else [CallRow.at < before]
    where.append(CallRow.status.in_(sorted(TERMINAL)))
    # A retried call keeps its `at`, and the events of its run must outlast its outputs.
    where += [CallRow.finished_at.is_null() | (CallRow.finished_at < before)]
    where += [~_has_needed_value(), ~_has_stored_message(), ~_is_needed_by_run(before)]
    where += [~_may_repeat_purged_key(), ~awaits_dropped_steps(), ~_has_successor_run(before)]
    where.append(CallRow.run_id.not_in(_runs_with_returning_steps(network, period)))
    where.append(CallRow.run_id.not_in(_runs_with_unsettled_failures(network, period)))
    where.append(CallRow.run_id.not_in(_runs_with_dead_letters(network, period)))
    if repeating:
        where.append(~_may_have_queued_repeat(repeating))
    return [*where, *within(CallRow, network=network)]


def _is_in(period: Period, call: Any) -> list[Any]:
    return [call.at >= period.start, call.at < period.end]


def _is_in_runs_of(call: Any, network: str, period: Period | None) -> list[Any]:
    """Return the condition that a call's run has a call in a period; none without a period."""
    return [call.run_id.in_(_runs_of(network, period))] if period else []


def _runs_of(network: str, period: Period) -> Any:
    old = CallRow.alias("old_call")
    return old.select(old.run_id).where(*_is_in(period, old), *within(old, network=network))


def _finds(query: Any) -> Any:
    """Return the condition that a query has a row; for EXISTS, Postgres may read a whole table."""
    return Expression(query.limit(1), "IS NOT", SQL("NULL"))


def _runs_with_dead_letters(network: str, period: Period | None) -> Any:
    """Return the runs whose failure has a dead letter, also in the trash, or needs stored state.

    A retry from the record continues from that state, if a user has purged the dead letter.
    """
    failed = CallRow.alias("failed")

    gathered = EventRow.select(EventRow.run_id).where(SQL("kind <> 'call'"), _is_of_gather())
    needs_state = failed.run_id.in_(gathered)
    for table in (FiringRow, StreamValueRow, CanvasFailureRow):
        needs_state |= fn.EXISTS(table.select(SQL("1")).where(table.call_id == failed.id))

    queue = failed.network.concat(".").concat(failed.socket)
    has_socket = fn.EXISTS(SocketRow.select(SQL("1")).where(SocketRow.queue == queue))
    can_continue = needs_state & has_socket & ~has_error_plug(failed)

    return failed.select(failed.run_id).where(
        SQL(IS_UNFINISHED),
        failed.status == CallStatus.FAILED,
        ~has_caught_failure(failed),
        _is_parked(failed) | upgrade_retention.has_unparked_letters() | can_continue,
        *_is_in_runs_of(failed, network, period),
    )


def _runs_with_unsettled_failures(network: str, period: Period | None) -> Any:
    """Return the runs with a failure that has no dead letter, and that nobody has dealt with."""
    failed = CallRow.alias("failed")
    in_runs = _is_in_runs_of(failed, network, period)
    return failed.select(failed.run_id).where(*is_unsettled(failed), *in_runs)


def awaits_dropped_steps() -> Any:
    """Return the condition that a call is a cancelled canvas whose steps have not all come back.

    The last of them continues what waits for the canvas. It counts like `active_branches`.
    """
    node = CanvasNodeRow
    further = node.select(fn.COALESCE(fn.SUM(node.total - node.arrived - 1), 0))
    further = further.where(node.canvas == CanvasRow.id, node.arrived < node.total)
    failed = CanvasFailureRow.select(fn.COUNT(SQL("*")))
    failed = failed.where(CanvasFailureRow.canvas == CanvasRow.id)
    is_open = CanvasRow.id == CallRow.id, SQL("closed <> '{}'"), Expression(further, ">=", failed)
    has_open_canvas = fn.EXISTS(CanvasRow.select(SQL("1")).where(*is_open))
    return (CallRow.status == CallStatus.CANCELLED) & has_open_canvas


def _has_needed_value() -> Any:
    """Return the condition that a call has ended, but its value is still in use.

    At a socket, that is the last value of a `latest` join, or an absence; only the values of a
    removed plug are cancelled there. Without a socket, the cancelled values are the ones that wait
    for its return.
    """
    has_socket = fn.EXISTS(SocketRow.select(SQL("1")).where(SocketRow.queue == SlotRow.socket))
    is_cancelled = CallRow.status == CallStatus.CANCELLED
    is_needed = (has_socket & ~is_cancelled) | (~has_socket & is_cancelled)
    return fn.EXISTS(SlotRow.select(SQL("1")).where(SlotRow.call_id == CallRow.id, is_needed))


def _has_stored_message() -> Any:
    """Return the condition that a removal or purge ended a call whose message may still return."""
    is_delayed = TimerRow.message_id == CallRow.id, SQL("in_trash + 0 = 0")
    is_held = HeldCallRow.call_id == CallRow.id, SQL("reason <> 'ended'")
    has_timer = fn.EXISTS(TimerRow.select(SQL("1")).where(*is_delayed))
    has_held_call = fn.EXISTS(HeldCallRow.select(SQL("1")).where(*is_held))
    is_stored = has_timer | has_held_call | _is_parked(CallRow) | _is_in_trash(CallRow)
    return (CallRow.status == CallStatus.CANCELLED) & is_stored


def _is_parked(call: Any) -> Any:
    return _finds(ParkedMessageRow.select(SQL("1")).where(ParkedMessageRow.message_id == call.id))


def _is_in_trash(call: Any) -> Any:
    """Return the condition that a call was purged, and a trash of that time still exists."""
    has_trash = fn.EXISTS(TrashRow.select(SQL("1")).where(TrashRow.at <= call.finished_at))
    return call.error.startswith(f"{PURGED}:") & has_trash


def _may_repeat_purged_key() -> Any:
    """Return the condition that a call may have the key of a message in the trash of its socket.

    Without its record, that message would run as well after an `undo`.
    """
    queue = CallRow.network.concat(".").concat(CallRow.socket)
    purges = TrashRow.select(SQL("1")).where(TrashRow.origin == queue, TrashRow.at <= CallRow.at)
    return _has_derived_id() & (CallRow.plug == "") & fn.EXISTS(purges)


def _has_derived_id() -> Any:
    # The ID of a call with a key is a UUID of version 5; one in 64 random IDs looks the same.
    return (fn.SUBSTR(CallRow.id, 13, 1) == "5") & fn.SUBSTR(CallRow.id, 17, 1).in_([*"89ab"])


def _runs_with_returning_steps(network: str, period: Period | None) -> Any:
    """Return the runs in which a canvas failed for lack of a step whose message may return."""
    step = CallRow.alias("step")
    may_return = step.error.startswith(f"{REMOVED}:") | _is_in_trash(step)
    is_cause = fn.EXISTS(
        CanvasFailureRow.select(SQL("1")).where(CanvasFailureRow.call_id == step.id)
    )
    steps = step.select(step.run_id).where(SQL(IS_UNFINISHED), may_return, is_cause)
    if period is None:
        return steps

    # Run by run: in a join, Postgres may read all unfinished calls for each period.
    runs = _runs_of(network, period).distinct().alias("old_run")
    return runs.select_from(runs.c.run_id).where(_finds(steps.where(step.run_id == runs.c.run_id)))


def _is_needed_by_run(before: datetime) -> Any:
    """Return the condition that a call has a key or the tags of a run that may yet be repaired.

    Such a run is open, or has failed since a time. Its other calls expire, or a run without an end
    would fill the database.
    """
    other = CallRow.alias("other")
    in_run = other.select(SQL("1")).where(other.run_id == CallRow.run_id)
    goes_on = fn.EXISTS(in_run.where(SQL(IS_OPEN_CALL))) | has_unrecorded_call(CallRow.run_id)
    has_failed = SQL(IS_UNFINISHED), other.status == CallStatus.FAILED, other.finished_at >= before

    # A failure or a purge resets `outputs`.
    may_have_sent = (CallRow.outputs > 0) | (CallRow.status != CallStatus.FINISHED)
    is_first = (CallRow.parent == "") & may_have_sent
    # The IDs of all other outputs begin like that of their parent; see `is_keyed_id`.
    is_apart = fn.SUBSTR(CallRow.id, 1, ERA) != fn.SUBSTR(CallRow.parent, 1, ERA)
    has_key = (CallRow.parent != "") & (CallRow.plug == "") & is_apart & _has_derived_id()
    return (is_first | has_key) & (goes_on | fn.EXISTS(in_run.where(*has_failed)))


def _has_successor_run(before: datetime) -> Any:
    """Return the condition that a replay or restart of a call's run is recent, or on record.

    It inherits the events and the keys that have succeeded, and so does its own repair.
    """
    successor = CallRow.alias("successor")
    begins_run = successor.id == SettlementRow.successor, successor.parent == ""
    is_recorded = successor.select(SQL("1")).where(*begins_run)
    as_new_run = SettlementRow.kind.in_(["replayed", "restarted"])
    may_need_run = (SettlementRow.at >= before) | fn.EXISTS(is_recorded)
    where = SettlementRow.run_id == CallRow.run_id, as_new_run, may_need_run
    return fn.EXISTS(SettlementRow.select(SQL("1")).where(*where))


def _may_have_queued_repeat(sockets: Collection[str]) -> Any:
    """Return the condition that a call's key was sent again, and its queue is not empty."""
    queue = CallRow.network.concat(".").concat(CallRow.socket)
    return queue.in_(sorted(sockets)) & fn.EXISTS(_repeated_key())


def _repeated_key() -> Any:
    """Return the entry of a call whose key was sent again (`state/calls/reused_keys.py`)."""
    entry = TaskEntryRow
    of_call = entry.network == CallRow.network, entry.id == Value("key-").concat(CallRow.id)
    return entry.select(SQL("1")).where(*of_call, entry.number > 0)


def has_unrecorded_call(run_id: Any) -> Any:
    """Return the condition that a call of the run in a column was sent, and has no record yet."""
    record = CallRow.alias("record")
    is_recorded = fn.EXISTS(record.select(SQL("1")).where(record.id == QueuedCallRow.call_id))
    in_run = QueuedCallRow.run_id == run_id
    return fn.EXISTS(QueuedCallRow.select(SQL("1")).where(in_run, ~is_recorded))


def event_may_expire() -> Any:
    """Return the condition that neither a retry nor the record of a call needs an event."""
    calls = CallRow.select(SQL("1")).where(CallRow.run_id == EventRow.run_id)
    own_call = CallRow.select(SQL("1")).where(CallRow.id == EventRow.object)
    is_part_of_record = is_retry_event() | (EventRow.action == DROPPED_SENDS)
    return ~(_is_of_gather() & fn.EXISTS(calls)) & ~(is_part_of_record & fn.EXISTS(own_call))


def is_retry_event() -> Any:
    """Return the condition that an event names the new call with which a failure was retried."""
    return (EventRow.action == "sent again") & EventRow.note.startswith(AS_NEW_CALL)


def _is_of_gather() -> Any:
    return EventRow.kind == GATHER
