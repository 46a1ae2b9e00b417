"""SQL conditions for the calls of a `CallFilter`.

Listings of failures omit the calls that only repeat the failure of a step of their composition
(`Call.fails_with_step`), and caught and expected failures, unless the filter has `all_records` or a
`call_id`.
"""

from collections import defaultdict
from typing import Any

from peewee import SQL, Case, fn

from flowctl.model.addresses import DEAD, address_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import REMOVED
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.db.caught_calls import has_caught_failure
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, within
from flowctl.state.db.traffic_tables import (
    FAILS_WITH_STEP,
    HAS_EXPECTED_FAILURE,
    IS_UNFINISHED,
    IS_UNRUN,
    CallRow,
    ParkedMessageRow,
)
from flowctl.state.db.unsettled_calls import is_repeated
from flowctl.state.networks.name_changes import calls_under_all_names
from flowctl.state.records.tags import calls_tagged
lazy from flowctl.state.calls import former_records

_ADDRESS = CallRow.network.concat("/").concat(CallRow.processor)
_COUNTS_ELSEWHERE = SQL(FAILS_WITH_STEP) | has_caught_failure()
"""The call has failed, but its step or its composition decides whether the run has."""
HAS_OWN_FAILURE = SQL("status = 'failed'") & ~_COUNTS_ELSEWHERE
NEEDS_NO_ATTENTION = _COUNTS_ELSEWHERE | SQL(HAS_EXPECTED_FAILURE)
"""The call has failed, but that is no fault of its task."""
OWN_STATUS = Case(None, [(NEEDS_NO_ATTENTION, SQL("'finished'"))], SQL("status"))
"""The status for rates, in which only own failures count as failures."""


def conditions_of(database: Database, call_filter: CallFilter) -> list[Any]:
    """Return the conditions for the rows of the calls that a filter selects."""
    network = "" if call_filter.ran_by else call_filter.network
    where = within(
        CallRow, id=call_filter.call_id, run_id=call_filter.run_id, plug=call_filter.plug
    )
    processor = call_filter.processor
    socket = call_filter.socket
    if (is_named := calls_under_all_names(database, network, processor, socket)) is not None:
        where += [is_named, *_statuses(call_filter.status)]
    else:
        where += _names_and_statuses(call_filter, network)

    where += _ran_by(call_filter) + _own_work(call_filter)
    if parent := call_filter.parent:
        relays = former_records.relays_of(database, parent, *TERMINAL)
        # The first is the condition of the partial index of parents.
        where += [SQL("parent <> ''"), CallRow.parent.in_([parent, *relays])]

    where += _period(call_filter)
    if call_filter.text:
        where.append(_mentions(call_filter.text))
    if call_filter.is_unretried:
        # While its dead letter waits, as a gather does for it, a repeated failure is still listed.
        where.append(~is_repeated() | _has_dead_letter())
    if call_filter.is_left_behind:
        # The composition of a step fails or stays open, which shows already.
        where += [SQL(IS_UNRUN), CallRow.error.startswith(f"{REMOVED}:"), CallRow.canvas == ""]
    if call_filter.ids is not None:
        where.append(among(database, CallRow.id, call_filter.ids))

    if call_filter.tags:
        return calls_tagged(database, call_filter.tags, where)
    return where or [SQL("1 = 1")]


def _names_and_statuses(call_filter: CallFilter, network: str) -> list[Any]:
    """Return the conditions for the present names and the statuses, in the form of their index."""
    statuses = call_filter.status
    is_narrow = any((call_filter.call_id, call_filter.run_id, call_filter.parent, call_filter.tags))
    is_narrow = is_narrow or call_filter.ids is not None
    if statuses == (CallStatus.FAILED,):
        return _failures(call_filter, network, is_narrow=is_narrow)
    socket = call_filter.socket
    if call_filter.is_left_behind:  # the index of statuses is the smallest
        where = _unindexed(CallRow.network, network) + _unindexed(CallRow.socket, socket)
        return where + _unindexed(CallRow.processor, call_filter.processor) + _statuses(statuses)

    where = within(CallRow, network=network, processor=call_filter.processor, socket=socket)
    if socket and not is_narrow and (not statuses or CallStatus.FINISHED in statuses):
        where.append(SQL("socket <> ''"))  # the condition of `call_socket`
    return where + _statuses(statuses)


def _failures(call_filter: CallFilter, network: str, *, is_narrow: bool) -> list[Any]:
    """Return the same for failures; by most indexes of names, SQLite would read all calls."""
    processor = call_filter.processor
    socket = call_filter.socket
    where = _unindexed(CallRow.network, network)
    if is_narrow or call_filter.since or call_filter.until or not (processor or socket):
        where += _unindexed(CallRow.processor, processor) + _unindexed(CallRow.socket, socket)
        return where + _statuses(call_filter.status)
    where.append(SQL("status = 'failed'"))  # for `call_processor_failed` and `call_socket_failed`
    if not socket:
        return [*where, CallRow.processor == processor]
    return [*where, CallRow.socket == socket, *_unindexed(CallRow.processor, processor)]


def _unindexed(column: Any, name: str) -> list[Any]:
    """Return the condition for a name, such that no index of its column is read instead."""
    return [column.concat("") == name] if name else []


def _period(call_filter: CallFilter) -> list[Any]:
    """Return the conditions for `since` and `until`.

    A failure counts from its end, which may come days later.
    """
    is_failed = call_filter.status == (CallStatus.FAILED,)
    time = CallRow.finished_at if is_failed else CallRow.at
    where = []
    if call_filter.since:
        where.append(time >= call_filter.since)
    if call_filter.until:
        where.append(time < call_filter.until)
    if where and is_failed:
        # SQLite uses a partial index only for queries that repeat its condition.
        where.append(SQL("status = 'failed'"))
    return where


def _own_work(call_filter: CallFilter) -> list[Any]:
    """Return the condition that omits relays, and among failures those that do not count."""
    if call_filter.all_records or call_filter.call_id:
        return []
    is_failed = call_filter.status == (CallStatus.FAILED,)
    return [~NEEDS_NO_ATTENTION if is_failed else former_records.NOT_RELAY]


def _has_dead_letter() -> Any:
    """Return the condition that a call has a dead letter; the trash may have a duplicate of it."""
    row = ParkedMessageRow
    is_dead = row.queue.ilike(f"%.%.%{DEAD}")
    return fn.EXISTS(row.select(SQL("1")).where(row.message_id == CallRow.id, is_dead))


def _ran_by(call_filter: CallFilter) -> list[Any]:
    """Return the conditions for the version and the processors that ran a call."""
    where = [_has_version(call_filter)] if call_filter.version else []
    if names := call_filter.ran_by:
        where.append(CallRow.processor.in_(sorted({processor for _, processor in names})))
        where.append(_ADDRESS.in_([address_of(*name) for name in names]))
    return where


def _has_version(call_filter: CallFilter) -> Any:
    by_versions = defaultdict[tuple[int, ...], list[str]](list)
    for name in sorted({row[:2] for row in call_filter.same_code}):
        by_versions[tuple(sorted(call_filter.versions_of(*name)))].append(address_of(*name))

    condition = CallRow.version == call_filter.version
    for versions, addresses in by_versions.items():
        condition |= CallRow.version.in_(list(versions)) & _ADDRESS.in_(addresses)
    return condition


def _statuses(statuses: tuple[CallStatus, ...]) -> list[Any]:
    """Return the condition on the status, in the form that the partial index supports."""
    if not statuses:
        return []
    rest = [] if CallStatus.FINISHED in statuses else [SQL(IS_UNFINISHED)]
    return [CallRow.status.in_(list(statuses)), *rest]


def _mentions(text: str) -> Any:
    """Return the condition that a call's id or error contains this text, ignoring case."""
    return CallRow.id.contains(text) | CallRow.error.contains(text)
