"""Queries for calls, results and runs, and their deletion.

Listings, counts and the calls of runs omit the records that only brought an outcome back to a task
(`Call.is_relay`). Only the queries by whole IDs return records as they are stored. A queued call
may have no record, so only `runs.py` can tell whether a run has ended.
"""

import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial, reduce
from operator import or_
from typing import Any

from msgspec import structs
from peewee import JOIN, SQL, Case, fn

from flowctl.errors import InvalidInput, NotFound, StateDenied
from flowctl.model.addresses import has_socket
from flowctl.model.calls.call_queries import SORTED_AT_ONCE, CallFilter
from flowctl.model.calls.calls import Call, Result
from flowctl.model.calls.inputs import restore
from flowctl.model.calls.messages import OMITTED
from flowctl.model.calls.values import HIDDEN, MAX_LISTED_INPUT, Value
from flowctl.model.ids import CallId, RunId, is_id, suggest_id
from flowctl.model.states import ACTIVE, TERMINAL, CallStatus
from flowctl.model.summaries import RunRow
from flowctl.portable.formats.references import MARK
from flowctl.state.calls.call_conditions import HAS_OWN_FAILURE, conditions_of
from flowctl.state.calls.call_deletion import CallDeletion
from flowctl.state.calls.call_rows import LISTED_FIELDS, list_calls, listed_call
from flowctl.state.calls.former_records import NOT_RELAY
from flowctl.state.calls.long_runs import LongRun, find_long
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, reading, snapshot
from flowctl.state.db.fields import moment
from flowctl.state.db.rows import among, cached_sql, count, load, select
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import (
    HAS_FAILED,
    IS_UNFINISHED,
    CallRow,
    EventRow,
    ResultRow,
)
from flowctl.state.records.retention import awaits_dropped_steps, expired_calls
lazy from flowctl.state.calls import former_records

_NEVER = 2**62
"""Greater than every timestamp."""
_BEGAN = (CallRow.sent_at, CallRow.received_at, CallRow.started_at)
_ENDED = (CallRow.finished_at, CallRow.started_at)
_IS_OMITTED = (CallRow.status == CallStatus.CANCELLED) & CallRow.error.startswith(f"{OMITTED}:")
_UNFINISHED = [status for status in CallStatus if status is not CallStatus.FINISHED]
_INPUT_BYTES = 8 << 20
"""A batch of `input_batches` ends when its inputs have this size."""

PageCursor = tuple[Any, int]
"""Where a call is in a sorted listing: the value that it is sorted by, and its number."""


class Calls(Repository):
    """Recorded calls."""

    def get(self, id_or_prefix: str) -> Call:
        """Return one call with its printed output, if this account may read that.

        The ID of a relay stands for its task.

        Raises:
            NotFound: no id has this prefix.
            InvalidInput: several ids have it.
        """
        try:
            return self._find(id_or_prefix, Call.__struct_fields__)
        except StateDenied:
            return self._find(id_or_prefix, LISTED_FIELDS)

    @reading
    def _find(self, id_or_prefix: str, names: tuple[str, ...]) -> Call:
        def read(where: Any) -> list[tuple[Any, ...]]:
            return select(
                self.database, columns(CallRow, names), where, order=(CallRow.id,), limit=2
            )

        rows = read(CallRow.id == id_or_prefix)
        if not rows and id_or_prefix and not is_id(id_or_prefix):
            rows = read((CallRow.id >= id_or_prefix) & (CallRow.id < id_or_prefix + "\U0010ffff"))
        if not rows:
            raise NotFound("call", id_or_prefix, near=suggest_id(id_or_prefix))
        if len(rows) > 1:
            raise InvalidInput(
                f'several calls begin with "{id_or_prefix}"', remedy="use a longer prefix"
            )
        call = Call(**dict(zip(names, rows[0], strict=True)))
        if call.is_relay and (tasks := read(CallRow.id == call.parent)):
            call = Call(**dict(zip(names, tasks[0], strict=True)))
        return former_records.present_call(call, self.find)

    @snapshot
    def page(self, filter: CallFilter) -> tuple[list[Call], int]:  # noqa: A002
        """Return a page of calls, without printed output, and their total number.

        If `most` limits the count, a result of `most` + 1 means that there are more.
        """
        where = conditions_of(self.database, filter)
        query = CallRow.select(*columns(CallRow, LISTED_FIELDS)).where(*where)
        query = query.order_by(*_order(filter))
        page = self.database.rows(query.limit(filter.limit).offset(filter.offset))
        return [listed_call(row) for row in page], self._count_calls(where, filter.most)

    @snapshot
    def with_output(self, call_filter: CallFilter) -> tuple[list[Call], datetime | None]:
        """Return those of the newest `limit` calls that have printed something, with their output.

        The second value is the time of the newest call beyond the limit, if there is one.
        """
        where = conditions_of(self.database, call_filter)
        newest = CallRow.select(CallRow.at).where(*where).order_by(*_order(call_filter))
        beyond = self.database.rows(newest.limit(1).offset(call_filter.limit))
        unread_before = beyond[0][0] if beyond else None

        where = [*where, CallRow.output != "", *([CallRow.at >= unread_before] if beyond else [])]
        names = Call.__struct_fields__
        query = CallRow.select(*columns(CallRow, names)).where(*where)
        rows = self.database.rows(query.order_by(*_order(call_filter)).limit(call_filter.limit))
        return [Call(**dict(zip(names, row, strict=True))) for row in rows], unread_before

    @reading
    def page_after(
        self,
        filter: CallFilter,  # noqa: A002
        cursor: PageCursor | None = None,
    ) -> tuple[list[Call], PageCursor | None]:
        """Return the `limit` calls after a cursor in the order of `filter`, without their output.

        The second value is the cursor of the last of them, or None where no call follows. Calls
        that are recorded between two pages neither shift nor repeat the others. `offset` is
        ignored.
        """
        where = [*conditions_of(self.database, filter)]
        if cursor:
            where += _after_cursor(filter, cursor)
        query = CallRow.select(*columns(CallRow, LISTED_FIELDS), CallRow.at, CallRow.seq).where(
            *where
        )
        rows = self.database.rows(query.order_by(*_order(filter)).limit(filter.limit))
        calls = [listed_call(row[:-2]) for row in rows]
        if len(rows) < filter.limit:
            return calls, None
        column, _ = _sort_column(filter)
        value = rows[-1][-2] if column is CallRow.at else getattr(calls[-1], column.name)
        return calls, (value, rows[-1][-1])

    @reading
    def search_inputs(
        self, call_filter: CallFilter, texts: Sequence[str], cursor: PageCursor | None
    ) -> tuple[list[tuple[str, bool | None]], PageCursor | None]:
        """Return a page like `page_after`, with whether each input contains one of the texts.

        That is None if it is unknown, because the record has no input, or only a part as text.
        """
        where = [*conditions_of(self.database, call_filter), CallRow.socket.contains(".")]
        if cursor:
            where += _after_cursor(call_filter, cursor)

        position = fn.STRPOS if self.database.driver.has_procedures else fn.INSTR
        has_text = reduce(or_, [position(CallRow.input, text) > 0 for text in texts])
        is_unreadable = (CallRow.input_type == "") | CallRow.input_type.startswith("base64;")
        has_reference = position(CallRow.input, MARK.decode()) > 0
        found = Case(None, [(is_unreadable, None), (has_text, 1), (has_reference, None)], 0)

        query = CallRow.select(CallRow.id, found, SQL("at").alias("micros"), CallRow.seq)
        query = query.where(*where).order_by(*_order(call_filter)).limit(call_filter.limit)
        rows = self.database.rows(query)
        page = [(id_, None if flag is None else bool(flag)) for id_, flag, _, _ in rows]

        if len(rows) < call_filter.limit:
            return page, None
        *_, at, seq = rows[-1]
        return page, (moment(at), seq)

    @reading
    def runs_after(
        self, call_filter: CallFilter, cursor: PageCursor | None, old_before: datetime
    ) -> tuple[list[tuple[RunId, bool]], PageCursor | None]:
        """Return a page like `page_after`, for a filter without `sort`.

        Each call gives only its run, and whether it was received before `old_before`.
        """
        where = [*conditions_of(self.database, call_filter)]
        if cursor:
            where += _after_cursor(call_filter, cursor)
        is_old = CallRow.received_at < old_before
        micros = SQL("at").alias("micros")  # converting all to times would double the cost
        query = CallRow.select(CallRow.run_id, is_old, micros, CallRow.seq).where(*where)
        query = query.order_by(*_order(call_filter)).limit(call_filter.limit)
        page = self.database.execute(*self.database.write(query)).fetchall()
        runs = [(run_id, bool(is_old)) for run_id, is_old, _, _ in page]
        if len(page) < call_filter.limit:
            return runs, None
        *_, at, seq = page[-1]
        return runs, (moment(at), seq)

    def _count_calls(self, where: Sequence[Any], most: int | None) -> int:
        if most is None:
            return count(self.database, CallRow, *where)
        limited = CallRow.select(SQL("1")).where(*where).limit(most + 1)
        return int(self.database.rows(limited.select_from(fn.COUNT(SQL("*"))))[0][0])

    @reading
    def count(self, filter: CallFilter) -> int:  # noqa: A002
        """Return the total number that `page` returns."""
        return self._count_calls(conditions_of(self.database, filter), filter.most)

    @reading
    def result(self, call_id: str) -> Result:
        """Return the result of a call.

        Raises:
            NotFound: it has none, or it was not stored.
        """
        results = self._results(ResultRow.call_id == call_id)
        if not results:
            raise NotFound("result", call_id)
        return results[0]

    @reading
    def small_results(self, ids: Sequence[str], most: int) -> list[Result]:
        """Return the results of these calls that have at most `most` bytes; unordered."""
        return self._results(ResultRow.call_id.in_(list(ids)), fn.LENGTH(ResultRow.body) <= most)

    def _results(self, *where: Any) -> list[Result]:
        return load(self.database, Result, ResultRow, *where, order=(ResultRow.call_id,))

    @reading
    def input(self, call_id: str) -> Value | None:
        """Return the input of a call, or None if it was not recorded."""
        rows = select(self.database, [CallRow.input, CallRow.input_type], CallRow.id == call_id)
        return restore(*rows[0]) if rows else None

    @reading
    def stand_in(self, call_id: str) -> Value | None:
        """Return the text that stands for the input of a call; None unless that is hidden."""
        is_hidden = CallRow.id == call_id, CallRow.input_type == "", CallRow.input != ""
        rows = select(self.database, [CallRow.input], *is_hidden)
        return Value(rows[0][0].encode(), HIDDEN) if rows else None

    @reading
    def inputs(self, ids: Sequence[str], *, cut: bool = False) -> dict[str, Value | None]:
        """Return the inputs of calls by ID, as `input` does; `cut` shortens long ones."""
        text = fn.SUBSTR(CallRow.input, 1, MAX_LISTED_INPUT) if cut else CallRow.input
        query = CallRow.select(CallRow.id, text, CallRow.input_type)
        rows = self.database.rows(query.where(CallRow.id.in_(list(ids))))
        return {name: restore(body, content_type) for name, body, content_type in rows}

    @reading
    def input_batches(self, ids: Sequence[str]) -> list[slice]:
        """Split calls into consecutive parts whose inputs are small enough to be read at once."""
        query = CallRow.select(CallRow.id, fn.LENGTH(CallRow.input).coerce(False))
        rows = self.database.rows(query.where(CallRow.id.in_(list(ids))))
        sizes = {call_id: int(size) for call_id, size in rows}
        batches = []
        start = total = 0
        for index, call_id in enumerate(ids):
            total += sizes.get(call_id, 0)
            if total >= _INPUT_BYTES or index == len(ids) - 1:
                batches.append(slice(start, index + 1))
                start = index + 1
                total = 0
        return batches

    @reading
    def find(self, ids: Sequence[str]) -> list[Call]:
        """Return those of these calls that are recorded."""
        return [
            call
            for chunk in chunks(ids)
            for call in list_calls(self.database, among(self.database, CallRow.id, chunk))
        ]

    @reading
    def find_steps(self, calls: Sequence[Call]) -> list[Call]:
        """Return those of these calls that are steps, each with its position."""
        placed = former_records.with_positions(calls, self.find)
        return [call for call in placed if call.canvas and has_socket(call.socket)]

    @reading
    def first_rounds(self, calls: Sequence[Call]) -> dict[CallId, CallId]:
        """Return the first call of the loop for those rounds that a later one has replaced."""
        loops = {call.id: CallId(call.parent) for call in calls if call.may_be_replaced_round}
        for chunk in chunks(list(loops)):
            for (id_,) in select(self.database, [ResultRow.call_id], ResultRow.call_id.in_(chunk)):
                del loops[id_]
        return loops

    @reading
    def replays(self, ids: Sequence[str]) -> list[Call]:
        """Return the calls that repeat one of these, oldest first."""
        repeats: list[Call] = []
        for chunk in chunks(ids):
            is_repeat = among(self.database, CallRow.replays, chunk)
            repeats += list_calls(self.database, SQL("replays <> ''"), is_repeat)
        return repeats

    @reading
    def replayed_with_note(self, ids: Sequence[str], note: str) -> set[str]:
        """Return those of these calls that have an event `replayed` with this note."""
        is_noted = EventRow.action == "replayed", EventRow.note == note
        parts = (
            select(self.database, [EventRow.object], EventRow.object.in_(chunk), *is_noted)
            for chunk in chunks(ids)
        )
        return {id_ for rows in parts for (id_,) in rows}

    @reading
    def without_input(self, ids: Sequence[str]) -> set[str]:
        """Return those of these calls whose input is not recorded."""
        has_none = CallRow.input_type == ""
        parts = (
            select(self.database, [CallRow.id], among(self.database, CallRow.id, chunk), has_none)
            for chunk in chunks(ids)
        )
        return {id_ for rows in parts for (id_,) in rows}

    @reading
    def versions(self, call_filter: CallFilter) -> list[int]:
        """Return the versions that ran the calls of a filter, in order; 0 means no version."""
        query = CallRow.select(CallRow.version).where(*conditions_of(self.database, call_filter))
        return sorted(version for (version,) in self.database.rows(query.distinct()))

    @reading
    def representatives(self, call_filter: CallFilter, times: Sequence[datetime]) -> list[Call]:
        """Return one matching call for each socket and each period in which calls ended.

        The periods are those between `times`.
        """
        ends = [(CallRow.finished_at <= time, number) for number, time in enumerate(sorted(times))]
        period = [Case(None, ends, len(ends))] if ends else []
        first = CallRow.select(fn.MIN(CallRow.seq)).where(
            *conditions_of(self.database, call_filter)
        )
        return list_calls(
            self.database, CallRow.seq.in_(first.group_by(CallRow.network, CallRow.socket, *period))
        )

    @reading
    def run(self, run_id: str) -> list[Call]:
        """Return the calls of a run, oldest first."""
        return former_records.present_calls(list_calls(self.database, CallRow.run_id == run_id))

    @reading
    def with_status(self, run_id: str, statuses: Sequence[CallStatus]) -> list[Call]:
        """Return the calls of a run that have one of these statuses, oldest first."""
        call_filter = CallFilter(run_id=run_id, status=tuple(statuses), all_records=True)
        return list_calls(self.database, *conditions_of(self.database, call_filter))

    @reading
    def failed_in(self, run_ids: Sequence[str]) -> list[Call]:
        """Return the failed calls of some runs, oldest first."""
        in_runs = among(self.database, CallRow.run_id, run_ids)
        return list_calls(self.database, in_runs, SQL(HAS_FAILED))

    @reading
    def of_runs(self, run_ids: Sequence[str]) -> list[Call]:
        """Return the calls of some runs, oldest first."""
        return former_records.present_calls(
            list_calls(self.database, among(self.database, CallRow.run_id, run_ids))
        )

    @reading
    def runs_of(self, ids: Sequence[str]) -> set[str]:
        """Return the runs of these calls."""
        parts = (
            select(self.database, [CallRow.run_id], CallRow.id.in_(chunk)) for chunk in chunks(ids)
        )
        return {run_id for rows in parts for (run_id,) in rows}

    def last_call(self, run_id: RunId) -> Call | None:
        """Return the call of a run that has ended last; a composition rather than its last step."""
        with suppress(StateDenied):  # an account that may only call
            if run := self._find_long(run_id):
                return self._last_call(CallRow.id.in_(run.landmarks))
        return self._last_call(CallRow.run_id == run_id)

    @reading
    def _find_long(self, run_id: RunId) -> LongRun | None:
        return find_long(self.database, [run_id]).get(run_id)

    @reading
    def _last_call(self, condition: Any) -> Call | None:
        order = (CallRow.finished_at.is_null(), CallRow.finished_at.desc(), CallRow.at, CallRow.seq)
        fields = columns(CallRow, LISTED_FIELDS)
        rows = select(self.database, fields, condition, NOT_RELAY, order=order, limit=1)
        return listed_call(rows[0]) if rows else None

    def run_totals(self, ids: Sequence[str]) -> list[RunRow]:
        """Return the totals of these runs; unordered.

        Of the finished calls of a long run, only the landmarks are read (`long_runs.py`).
        """
        with suppress(StateDenied):  # an account that may only call
            return self._run_totals(ids)
        return self._sum_runs(among(self.database, CallRow.run_id, ids), NOT_RELAY)

    @snapshot
    def _run_totals(self, ids: Sequence[str]) -> list[RunRow]:
        long_runs = find_long(self.database, ids)
        short = [run_id for run_id in ids if run_id not in long_runs]
        is_short = among(self.database, CallRow.run_id, short)
        totals = self._sum_runs(is_short, NOT_RELAY) if short else []
        is_uncounted = SQL(IS_UNFINISHED) | (CallRow.id == CallRow.run_id)
        for run_id, run in long_runs.items():
            is_unfinished = (CallRow.run_id == run_id) & CallRow.status.in_(_UNFINISHED)
            chosen = (is_unfinished & SQL(IS_UNFINISHED)) | CallRow.id.in_(run.landmarks)
            totals += [
                structs.replace(row, calls=row.calls + run.counted)
                for row in self._sum_runs(chosen, is_uncounted & NOT_RELAY)
            ]
        return totals

    @reading
    def _sum_runs(self, in_runs: Any, counts_as_call: Any) -> list[RunRow]:
        """Return the totals of the records that meet a condition, by their runs."""
        database = self.database
        counted = [counts_as_call, HAS_OWN_FAILURE, CallRow.status.in_(ACTIVE), _IS_OMITTED]
        build_totals = partial(_totals_by_run, counted, in_runs)
        totals = cached_sql(database, ("run totals",), [*counted, in_runs], build_totals)
        rows = database.execute(*totals).fetchall()

        # Ranking is slow, and needless for a run with exactly one call without a parent.
        begins = {
            run_id: (network, socket) for run_id, *_, roots, network, socket in rows if roots == 1
        }
        if others := [row[0] for row in rows if row[0] not in begins]:
            in_others = in_runs & among(database, CallRow.run_id, others) if begins else in_runs
            build_first = partial(_first_calls, in_others)
            first = cached_sql(database, ("first calls",), [_NEVER, in_others], build_first)
            begins |= {row[0]: row[1:] for row in database.execute(*first).fetchall()}

        return [
            RunRow(
                id=run_id,
                network=begins[run_id][0],
                socket=begins[run_id][1],
                calls=int(calls),
                failed=int(failed),
                running=int(running),
                began_at=None if began_at is None else moment(began_at),
                seconds=None if None in (began_at, ended_at) else max(0, ended_at - began_at) / 1e6,
                partial=bool(omitted),
            )
            for run_id, calls, failed, running, omitted, began_at, ended_at, *_ in rows
            if run_id in begins
        ]

    @reading
    def results_of(self, run_id: str, sockets: Sequence[str]) -> list[tuple[Call, Result]]:
        """Return the calls of these sockets (`processor.socket`) in a run, with their results."""
        where = [CallRow.run_id == run_id, CallRow.socket.in_(list(sockets)), NOT_RELAY]
        return [(call, result) for call, result in self._with_results(*where) if result is not None]

    @reading
    def outcomes(self, ids: Sequence[str]) -> list[tuple[Call, Result | None]]:
        """Return those of these calls that have ended, with their results; unordered."""
        return self._with_results(CallRow.id.in_(list(ids)), CallRow.status.in_(sorted(TERMINAL)))

    @reading
    def ended_calls(self, ids: Sequence[str]) -> list[Call]:
        """Return those of these calls that have ended, without their results; unordered."""
        has_ended = CallRow.status.in_(sorted(TERMINAL))
        return [
            call
            for chunk in chunks(ids)
            for call in list_calls(self.database, CallRow.id.in_(chunk), has_ended)
        ]

    @reading
    def dequeued_ids(self, ids: Sequence[str]) -> set[CallId]:
        """Return those of these calls that are on record with another status than `QUEUED`."""
        is_dequeued = CallRow.status != CallStatus.QUEUED
        return {
            call_id
            for chunk in chunks(ids)
            for (call_id,) in select(
                self.database, [CallRow.id], CallRow.id.in_(chunk), is_dequeued
            )
        }

    def _with_results(self, *where: Any) -> list[tuple[Call, Result | None]]:
        """Return calls with their results, oldest first."""
        names = Result.__struct_fields__
        call_width = len(LISTED_FIELDS)
        query = (
            CallRow.select(*columns(CallRow, LISTED_FIELDS), *columns(ResultRow, names))
            .join(ResultRow, JOIN.LEFT_OUTER, on=(ResultRow.call_id == CallRow.id))
            .where(*where)
            .order_by(CallRow.at, CallRow.seq)
        )

        return [
            (
                listed_call(row[:call_width]),
                Result(**dict(zip(names, row[call_width:], strict=True))) if row[-1] else None,
            )
            for row in self.database.rows(query)
        ]

    def delete(self, filter: CallFilter) -> int:  # noqa: A002
        """Delete the calls that match a filter, and return their number.

        Open calls are kept, unless the filter selects their status. So is a cancelled canvas until
        its steps have ended. `limit` and `offset` are ignored.
        """
        where = [*self._resolve(structs.replace(filter, all_records=True)), ~awaits_dropped_steps()]
        if not filter.status:
            where.append(CallRow.status.in_(sorted(TERMINAL)))
        return CallDeletion(self.database).delete(where, sys.maxsize)

    def delete_runs(self, run_ids: Sequence[str]) -> int:
        """Do the same as `delete` for the calls of some runs."""
        in_runs = CallRow.run_id.in_(list(run_ids))
        where = [in_runs, ~awaits_dropped_steps(), CallRow.status.in_(sorted(TERMINAL))]
        return CallDeletion(self.database).delete(where, sys.maxsize)

    @reading
    def _resolve(self, call_filter: CallFilter) -> list[Any]:
        return conditions_of(self.database, call_filter)

    def expire(
        self,
        before: datetime,
        limit: int = sys.maxsize,
        network: str = "",
        *,
        with_cancellations: bool = False,
        repeating: Collection[str] = (),
        turns: Iterator[float] | None = None,
    ) -> int:
        """Delete at most `limit` of the `expired_calls` (of a network), and return their number."""
        deletion = CallDeletion(self.database, with_cancellations=with_cancellations, turns=turns)
        where = partial(expired_calls, before, network, repeating)
        return deletion.delete_older(before, network, where, limit)


def _sort_column(call_filter: CallFilter) -> tuple[Any, bool]:
    """Return the sort column of a listing, and whether it is descending."""
    key = call_filter.sort.removeprefix("-")
    is_descending = call_filter.sort[:1] == "-" if key else not call_filter.ascending
    return CallRow.at if key in ("", *SORTED_AT_ONCE) else getattr(CallRow, key), is_descending


def _order(call_filter: CallFilter) -> list[Any]:
    """Return the order of a listing, with missing values last."""
    column, is_descending = _sort_column(call_filter)
    order = [key.desc() if is_descending else key.asc() for key in (column, CallRow.seq)]
    return order if column is CallRow.at else [column.is_null(), *order]


def _after_cursor(call_filter: CallFilter, cursor: PageCursor) -> list[Any]:
    """Return the conditions for calls that follow a position in the order of a listing."""
    column, is_descending = _sort_column(call_filter)
    value, seq = cursor
    later = CallRow.seq < seq if is_descending else CallRow.seq > seq
    if value is None:
        return [column.is_null(), later]
    further = column < value if is_descending else column > value
    if column is CallRow.at:  # the first condition is the one that the index serves
        return [column <= value if is_descending else column >= value, further | later]
    return [further | ((column == value) & later) | column.is_null()]


def _first_calls(in_runs: Any) -> Any:
    """Return the query for the first call of each run: one without a parent, or the earliest."""
    order = [SQL("parent <> ''"), fn.COALESCE(*_BEGAN, *_ENDED, _NEVER), CallRow.at, CallRow.seq]
    rank = fn.ROW_NUMBER().over(partition_by=[CallRow.run_id], order_by=order)
    ranked = CallRow.select(CallRow.run_id, CallRow.network, CallRow.socket, rank.alias("rank"))
    first = ranked.where(in_runs).select_from(SQL("run_id"), SQL("network"), SQL("socket"))
    return first.where(SQL("rank = 1"))


def _totals_by_run(counted: Sequence[Any], in_runs: Any) -> Any:
    """Return the query for each run with a count for each condition, its start and its end.

    The last columns are the number, the network and the socket of its calls without a parent.
    """
    counts = [fn.SUM(Case(None, [(condition, SQL("1"))], SQL("0"))) for condition in counted]
    times = fn.MIN(fn.COALESCE(*_BEGAN)), fn.MAX(fn.COALESCE(*_ENDED))
    roots = [
        SQL(f"{total} FILTER (WHERE parent = '')")
        for total in ("COUNT(*)", "MIN(network)", "MIN(socket)")
    ]
    totals = CallRow.select(CallRow.run_id, *counts, *times, *roots)
    return totals.where(in_runs).group_by(CallRow.run_id)
