"""Finds the runs that may have a status, without reading finished calls.

The result has each run with the status, and may have others; `runs.py` decides. The cost grows with
the unfinished calls, held calls or timers, whichever the status needs.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from functools import reduce
from operator import and_
from typing import Any

from peewee import SQL, Case, fn

from flowctl.model.addresses import QueueName, SocketName, queue_of, queue_prefix, split_queue
from flowctl.model.calls.backlog_tags import RANDOM_PART, CallSample, WaitingCall
from flowctl.model.calls.call_events import AWAITED, BY_USER
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.runs import OpenCalls, RunStatus
from flowctl.model.calls.tags import Match, Selector
from flowctl.model.calls.wait_reasons import STATUS_OF_HELD
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.state.calls.call_conditions import HAS_OWN_FAILURE, conditions_of
from flowctl.state.calls.runs import refine
from flowctl.state.db.bulk_sql import chunks, look_up
from flowctl.state.db.database import Database, Repository, reading, snapshot
from flowctl.state.db.fields import micros, moment
from flowctl.state.db.rows import count, select
from flowctl.state.db.tables import AgentRow
from flowctl.state.db.traffic_tables import (
    IS_OPEN_CALL,
    IS_UNFINISHED,
    IS_UNRUN,
    CallRow,
    EventRow,
    HeldCallRow,
    QueuedCallRow,
    RunTagRow,
    TimerRow,
)
from flowctl.state.records.tags import runs_tagged
lazy from flowctl.state.networks import name_changes

_RECORDED_AS = {
    RunStatus.RUNNING: (CallStatus.RUNNING,),
    RunStatus.RETRYING: (CallStatus.RETRYING,),
    RunStatus.JOIN: (CallStatus.WAITING,),
    RunStatus.QUEUED: (CallStatus.QUEUED, CallStatus.RECEIVED, CallStatus.WAITING),
    RunStatus.FAILED: (CallStatus.FAILED,),
    RunStatus.PARTIAL: (CallStatus.CANCELLED,),
    RunStatus.CANCELLED: (CallStatus.CANCELLED,),
}
_SILENT = (AgentStatus.SUSPECT, AgentStatus.LOST)
_BEGINNING_WITH = [
    f"SELECT run_id FROM {table} WHERE {id_} >= {{0}} AND {id_} < {{1}} AND {call} = run_id LIMIT 2"
    for table, id_, call in (
        ("queued_call", "run_id", "call_id"),
        ("held_call", "call_id", "call_id"),
        ("timer", "message_id", "message_id"),
    )
]
_UNDECIDED = f"""SELECT run_id, id FROM call
WHERE run_id = {{0}} AND {IS_UNFINISHED} AND status = 'waiting'
AND EXISTS (SELECT 1 FROM held_call WHERE call_id = call.id AND reason <> 'ended'
    AND reason = 'approval')
AND NOT EXISTS (SELECT 1 FROM decision WHERE call_id = call.id) ORDER BY id LIMIT {{1}}"""
# The sum keeps the planner from using the index of all timers outside of the trash.
_FIRST_DELAYED = (
    "SELECT message_id, queue, '', 0 FROM timer WHERE message_id = {0} AND in_trash + 0 = 0"
)
_FIRST_CALLS = (
    "SELECT call_id, queue, '', 0 FROM queued_call WHERE run_id = {0} AND call_id = run_id",
    _FIRST_DELAYED,
    """SELECT call_id, socket, reason, since FROM held_call
    WHERE call_id = {0} AND reason <> 'ended' """,
)
"""A later one is more exact."""
_LATEST_OF_SOCKET = """SELECT run_id, at FROM call
WHERE network = {0} AND socket = {1} AND socket <> '' ORDER BY at DESC LIMIT {2}"""
_IS_KNOWN = """SELECT {0} AS run_id
WHERE (SELECT MIN(run_id) FROM call WHERE run_id >= {0} AND run_id <= {0}) IS NOT NULL
OR (SELECT MIN(call_id) FROM queued_call WHERE run_id = {0}) IS NOT NULL
OR EXISTS (SELECT 1 FROM held_call WHERE call_id = {0} AND reason <> 'ended')
OR EXISTS (SELECT 1 FROM timer WHERE message_id = {0})"""


class RunSearch(Repository):
    """Runs by their unfinished work."""

    @snapshot
    def candidates(
        self, statuses: Collection[RunStatus], within: CallFilter, limit: int
    ) -> list[RunId]:
        """Return the newest runs that may have calls with these statuses.

        `within` is `RunFilter.calls`, with the full name of its socket; its version is ignored.
        """
        queries = _Candidates(self.database, within).queries(statuses)
        latest: dict[RunId, int] = {}
        for query in queries:
            for run_id, at in self.database.rows(query.order_by(SQL("2 DESC, 1")).limit(limit)):
                latest[run_id] = max(at, latest.get(run_id, 0))
        return sorted(latest, key=lambda run_id: -latest[run_id])[:limit]

    @snapshot
    def unstarted(self, network: str, limit: int) -> list[RunId]:
        """Return runs whose first call has no record: the held, the scheduled, then the delayed."""
        held = HeldCallRow
        sources = (
            (held.call_id, held.socket, held.seq.desc(), SQL("reason <> 'ended'")),
            (QueuedCallRow.call_id, QueuedCallRow.queue, QueuedCallRow.run_id, SQL("1 = 1")),
            (TimerRow.message_id, TimerRow.queue, TimerRow.due_at, TimerRow.in_trash == 0),
        )

        run_ids: dict[RunId, None] = {}
        for call_id, queue, order, is_waiting in sources:
            table = call_id.model
            record = CallRow.select(SQL("1")).where(CallRow.id == call_id)
            where = [table.run_id == call_id, is_waiting, ~fn.EXISTS(record)]
            query = table.select(call_id).where(*where, *_in_network(queue, network))
            rows = self.database.rows(query.order_by(order).limit(limit))
            run_ids |= {run_id: None for (run_id,) in rows}

        return list(run_ids)[:limit]

    @snapshot
    def first_calls(self, run_ids: Sequence[str]) -> list[tuple[OpenCalls, datetime | None]]:
        """Return the first calls of these runs that are `unstarted`, with when each was held."""
        looks = [(run_id,) for run_id in run_ids]
        firsts: dict[CallId, tuple[OpenCalls, datetime | None]] = {}
        for query in _FIRST_CALLS:
            for call_id, queue, held_for, since in look_up(self.database, query, looks):
                status = refine(RunStatus.QUEUED, held_for, has_timer=query is _FIRST_DELAYED)
                calls = OpenCalls(
                    status=status, queue=queue, count=1, call=call_id, held_for=held_for
                )
                firsts[call_id] = calls, moment(since) if since else None
        return list(firsts.values())

    @reading
    def beginning_with(self, prefix: str) -> list[RunId]:
        """Return up to two runs with such an ID whose first call was sent or is held."""
        looks = [(prefix, prefix + "\U0010ffff")]
        rows = (row for query in _BEGINNING_WITH for row in look_up(self.database, query, looks))
        return sorted({run_id for (run_id,) in rows})[:2]

    @reading
    def known(self, run_ids: Collection[RunId]) -> set[RunId]:
        """Return those of these runs that have a record, or a sent, held or delayed call."""
        looks = [(run_id,) for run_id in sorted(run_ids)]
        return {run_id for (run_id,) in look_up(self.database, _IS_KNOWN, looks)}

    @reading
    def tagged_sends(
        self, queue: QueueName, selector: Selector, limit: int, searched: int
    ) -> list[Match]:
        """Return the newest due calls without a record that were sent to a socket with tags.

        Without a `selector`, only the newest `searched` tags of all sockets are read.
        """
        database = self.database
        tag = RunTagRow
        history = name_changes.history(database)
        names = {queue, *(span.name for span in history.spans(queue))}

        where = [tag.at <= database.clock.now(), *runs_tagged(database, selector, tag.run_id)]
        if not selector:
            last = tag.select(tag.at).where(*where).order_by(tag.at.desc()).offset(searched)
            where += [tag.at >= at for (at,) in database.rows(last.limit(1))]

        # With EXISTS, Postgres may read all calls.
        record = CallRow.select(SQL("1")).where(CallRow.id == tag.run_id)
        where.append(tag.network.concat(".").concat(tag.socket).in_(sorted(names)))
        where.append(fn.COALESCE(record, 0) == 0)

        query = tag.select(tag.run_id, tag.network, tag.socket, tag.at, tag.call_id).distinct()
        rows = database.rows(query.where(*where).order_by(tag.at.desc()).limit(limit))
        return [
            Match(run_id, network, socket, at)
            for run_id, network, socket, at, _ in rows
            if history.present(queue_of(network, socket), at) == queue
        ]

    @reading
    def tagged_send(self, run_id: str) -> Match | None:
        """Return where and when a run has got its first tag; None if it has none."""
        tag = RunTagRow
        fields = [tag.run_id, tag.network, tag.socket, tag.at]
        rows = select(self.database, fields, tag.run_id == run_id)
        return min((Match(*row) for row in rows), key=lambda match: match.at, default=None)

    @snapshot
    def count_queued(self, queues: Sequence[QueueName]) -> Counter[QueueName]:
        """Return for these queues of sockets how many ready messages belong to known runs."""
        counts = Counter({queue: self._count_cancelled(queue) for queue in queues})
        for call_id, queue, is_waiting in _queued_sources():
            for chunk in chunks(queues):
                query = call_id.model.select(queue.alias("name"), fn.COUNT(SQL("*")))
                query = query.where(queue.in_(chunk), is_waiting, *_is_at_broker(call_id))
                counts.update(dict(self.database.rows(query.group_by(SQL("1")))))
        return +counts

    @snapshot
    def sample_queued(self, queue: QueueName, limit: int) -> list[CallSample]:
        """Return samples of the ready messages of a queue that belong to known runs."""
        samples = []
        for call_id, of_call, is_waiting in _queued_sources():
            where = [of_call == queue, is_waiting, *_is_at_broker(call_id)]
            samples.append(self._sample(call_id, call_id.model.parent, where, limit))
        return samples

    @snapshot
    def sample_held(self, queue: QueueName, limit: int) -> CallSample:
        """Return a sample of the held calls that came from a queue."""
        where = [HeldCallRow.queue == queue, SQL("reason <> 'ended' AND reason <> 'running'")]
        return self._sample(HeldCallRow.call_id, SQL("''"), where, limit)

    def _sample(self, call_id: Any, parent: Any, where: Sequence[Any], limit: int) -> CallSample:
        table = call_id.model
        query = table.select(call_id, table.run_id, parent, SQL("COUNT(*) OVER ()")).where(*where)
        rows = self.database.rows(query.order_by(fn.SUBSTR(call_id, RANDOM_PART + 1)).limit(limit))
        return CallSample([WaitingCall(*row[:3]) for row in rows], rows[0][3] if rows else 0)

    def _count_cancelled(self, queue: QueueName) -> int:
        """Count the calls that were cancelled in a queue since a worker last received from it."""
        network, socket = split_queue(queue)
        where = [CallRow.network == network, CallRow.socket == socket, SQL("socket <> ''")]
        is_received = CallRow.worker != ""
        latest = [CallRow.at.desc()]
        last = select(self.database, [CallRow.at], *where, is_received, order=latest, limit=1)
        where += [CallRow.at > at for (at,) in last]
        is_cancelled = SQL(IS_UNRUN) & CallRow.error.startswith(f"{BY_USER.type}:")
        return count(self.database, CallRow, *where, CallRow.plug == "", is_cancelled)

    @reading
    def latest_of_sockets(self, sockets: Sequence[tuple[str, str]], calls: int) -> list[RunId]:
        """Return the runs of the last calls of each network and socket, the newest first."""
        rows = look_up(self.database, _LATEST_OF_SOCKET, [(*socket, calls) for socket in sockets])
        return list(dict.fromkeys(run_id for run_id, _ in sorted(rows, key=lambda row: -row[1])))

    @reading
    def undecided(self, run_ids: Sequence[str], limit: int) -> dict[RunId, list[CallId]]:
        """Return for each run up to `limit` calls that wait for a decision."""
        by_run = defaultdict[RunId, list[CallId]](list)
        looks = [(run_id, limit) for run_id in run_ids]
        for run_id, call_id in sorted(look_up(self.database, _UNDECIDED, looks)):
            by_run[run_id].append(call_id)
        return dict(by_run)

    @reading
    def latest_failures(self, run_ids: Sequence[str]) -> list[CallId]:
        """Return for each run the last call that has failed itself, and was not caught."""
        call_ids = []
        for chunk in chunks(run_ids):
            where = CallRow.run_id.in_(chunk), SQL(IS_UNFINISHED), HAS_OWN_FAILURE
            last = CallRow.select(fn.MAX(CallRow.seq)).where(*where).group_by(CallRow.run_id)
            if numbers := [seq for (seq,) in self.database.rows(last)]:
                query = CallRow.select(CallRow.id).where(CallRow.seq.in_(numbers))
                call_ids += [call_id for (call_id,) in self.database.rows(query)]
        return call_ids


class _Candidates:
    """Builds the queries whose rows are a run, and the time of its latest such call or 0."""

    def __init__(self, database: Database, within: CallFilter) -> None:
        self._database = database
        self._within = within

    def queries(self, statuses: Collection[RunStatus]) -> Iterator[Any]:
        if recorded := {name for status in statuses for name in _RECORDED_AS.get(status, ())}:
            yield self._recorded(CallRow.status.in_(sorted(recorded)))
        if RunStatus.JOIN in statuses:
            is_awaited = EventRow.object == CallRow.id, EventRow.action == AWAITED
            is_lost = CallRow.status.in_([CallStatus.FAILED, CallStatus.CANCELLED])
            yield self._recorded(is_lost, fn.EXISTS(EventRow.select(SQL("1")).where(*is_awaited)))
        if reasons := [reason for reason, status in STATUS_OF_HELD.items() if status in statuses]:
            row = HeldCallRow
            where = [row.reason.in_(reasons), *_in_network(row.socket, self._within.network)]
            yield self._by_run(row.run_id, fn.MAX(row.since), where)
        if RunStatus.DELAYED in statuses:
            yield self._sent(TimerRow, TimerRow.in_trash == 0)
        if RunStatus.QUEUED in statuses or RunStatus.CANCELLED in statuses:
            yield self._sent(QueuedCallRow)

    def _recorded(self, *where: Any) -> Any:
        names = CallFilter(network=self._within.network, all_records=True)
        # Hidden from the planner, which would read all calls of a network by its index.
        in_network = Case(None, [(reduce(and_, conditions_of(self._database, names)), 1)], 0) == 1
        conditions = [SQL(IS_UNFINISHED), *where, in_network]
        return self._by_run(CallRow.run_id, fn.MAX(CallRow.at), conditions)

    def _sent(self, table: Any, *where: Any) -> Any:
        began = CallRow.select(CallRow.at).where(CallRow.id == table.run_id)
        conditions = [*where, *_in_network(table.queue, self._within.network)]
        return self._by_run(table.run_id, fn.COALESCE(began, 0), conditions)

    def _by_run(self, run_id: Any, time: Any, where: Sequence[Any]) -> Any:
        tagged = runs_tagged(self._database, self._within.tags, run_id)
        query = run_id.model.select(run_id, time.coerce(False).alias("latest"))
        return query.where(run_id != "", *where, *tagged, *self._first_call(run_id)).group_by(
            run_id
        )

    def _first_call(self, run_id: Any) -> list[Any]:
        """Return the condition that the record of the first call does not contradict the filter."""
        within = self._within
        first = CallRow.alias("first")
        began = fn.COALESCE(first.sent_at, first.at)

        where = []
        if within.socket and not within.network:
            where.append(first.socket == within.socket)
        elif within.socket:
            queue = queue_of(within.network, SocketName(within.socket))
            names = {
                queue,
                *(span.name for span in name_changes.history(self._database).spans(queue)),
            }
            where.append(first.network.concat(".").concat(first.socket).in_(sorted(names)))

        if within.since:
            where.append(began >= micros(within.since))
        if within.until:
            where.append(began < micros(within.until))

        if not where:
            return []
        differs = first.select(SQL("1")).where(first.id == run_id, ~reduce(and_, where))
        return [~fn.EXISTS(differs)]


def _queued_sources() -> tuple[tuple[Any, Any, Any], ...]:
    """Return the ID, the queue and the condition of the calls that were sent in known runs."""
    sent = QueuedCallRow
    has_record = fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.id == sent.call_id))
    return (
        (sent.call_id, sent.queue, ~has_record),
        (CallRow.id, CallRow.network.concat(".").concat(CallRow.socket), _waits_for_worker()),
    )


def _waits_for_worker() -> Any:
    """Return the condition that a recorded call needs a worker to receive it from its socket."""
    # The broker returns the messages of a lost host before their records are reset.
    silent = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(_SILENT))
    has_lost_host = (CallRow.status == CallStatus.RUNNING) & CallRow.agent.in_(silent)
    is_sent = CallRow.status.in_([CallStatus.QUEUED, CallStatus.RECEIVED, CallStatus.RETRYING])
    return (is_sent | has_lost_host) & SQL(IS_OPEN_CALL) & (CallRow.plug == "")


def _is_at_broker(call_id: Any) -> list[Any]:
    """Return the conditions that the message of a call is neither held nor delayed."""
    tables = (
        (HeldCallRow.call_id, SQL("reason <> 'ended'")),
        (TimerRow.message_id, SQL("in_trash + 0 = 0")),
    )
    return [
        ~fn.EXISTS(stored.model.select(SQL("1")).where(stored == call_id, is_waiting))
        for stored, is_waiting in tables
    ]


def _in_network(queue: Any, network: str) -> list[Any]:
    prefix = queue_prefix(network)
    return [fn.SUBSTR(queue, 1, len(prefix)) == prefix] if network else []
