"""The tags of runs, and the search for runs by tags and idempotency keys.

Keys are not stored: the ID of a call follows from its key and its socket, so the search derives the ID for each
socket. No query for few runs names a table twice, since the scope of a token would then read all of it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import reduce
from operator import and_, attrgetter
from typing import Any

from peewee import SQL, Case, fn

from flowctl.errors import Conflict
from flowctl.model.addresses import QueueName, queue_prefix, split_queue
from flowctl.model.calls.tags import KeyedCall, Match, Selector, Tag, TagRow, split_term
from flowctl.model.ids import keyed_call_id
from flowctl.model.networks.name_history import NameHistory, covers
from flowctl.state.db.bulk_sql import Row, chunks, insert_new, insert_rows, look_up
from flowctl.state.db.database import (
    Database,
    Repository,
    idempotent_writing,
    reading,
    telemetry_writing,
    writing,
)
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import delete, expire, select, update, within
from flowctl.state.db.tables import NetworkRow, SocketRow, TaskRow
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow, RunTagRow, TimerRow
from flowctl.state.networks import deleted_networks, name_changes

FEW = 500
"""Runs that a query of calls names one by one."""
_COLUMNS = ("run_id", "name", "value", "input_value", "network", "socket", "call_id", "at")
_MATCH = (RunTagRow.run_id, RunTagRow.network, RunTagRow.socket, RunTagRow.at)
_READS_INPUTS = "SELECT has_column_privilege('run_tag', 'input_value', 'SELECT')"
_REUSED = "SELECT first_id, call_id FROM reused_key WHERE first_id = {0}"
_HAS_NO_CALL = ~fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.run_id == RunTagRow.run_id))
_RENAMED_WITHIN = timedelta(days=1)
"""The age up to which tags of unrecorded runs follow a renamed network; to check all would take long."""


class Tags(Repository):
    """Tags of runs."""

    @idempotent_writing
    def add(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Record tags; those that a run has already are unchanged."""
        _insert(self.database, rows, at)

    def add_new(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Do the same as `add` for runs that hardly exist yet: to expect conflicts costs Postgres half as much again."""
        try:
            self._add_new(rows, at)
        except Conflict:
            self.add(rows, at)

    @idempotent_writing
    def _add_new(self, rows: Sequence[TagRow], at: datetime) -> None:
        insert_rows(self.database, "run_tag", _COLUMNS, _stored(rows, at))

    @telemetry_writing
    def add_ahead(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Do the same as `add` without waiting for the disk, for tags that a later commit makes durable."""
        _insert(self.database, rows, at)

    @writing
    def withdraw(self, runs: Sequence[str], at: datetime) -> None:
        """Delete the tags that were added at this time for runs that have not begun."""
        for some in chunks(runs):
            forget_tags(self.database, some, RunTagRow.at == at)

    @writing
    def copy(
        self, inherited: Mapping[str, Mapping[str, Mapping[Tag, str]]], network: str, socket: str
    ) -> None:
        """Give new runs at a socket some tags of their sources; tags of other networks stay in them.

        `inherited` has each tag with the call that received it, by source and new run.
        """
        database = self.database
        row = RunTagRow
        others = {name for (name,) in select(database, [NetworkRow.name])} - {network}
        fields = [row.network, row.name, row.value, *[row.input_value] * _reads_inputs(database)]
        rows: list[TagRow] = []
        for source, targets in inherited.items():
            stored = defaultdict[Tag, set[tuple[str, str, str, str]]](set)
            for home, name, value, *rest in select(database, fields, row.run_id == source):
                from_input = "".join(rest)
                place = home if home in others else network
                stored[Tag(name, value + from_input)].add((name, value, from_input, place))
            rows += [
                (target, *columns, socket, receiver)
                for target, tags in targets.items()
                for tag, receiver in tags.items()
                for columns in stored[tag]
            ]
        _insert(database, rows, database.clock.now())

    @reading
    def of_run(self, run_id: str, limit: int) -> list[Tag]:
        """Return the tags of a run that this account may read, by name."""
        row = RunTagRow
        fields = [row.name, row.value, *[row.input_value] * _reads_inputs(self.database)]
        query = row.select(*fields).where(row.run_id == run_id).distinct()
        rows = self.database.rows(query.order_by(*fields).limit(limit))
        # A tag that is both given and in the input counts as given: its row is the later one.
        found = {(name, "".join(values)): not values[0] for name, *values in rows if any(values)}
        return sorted(Tag(name, value, from_input) for (name, value), from_input in found.items())

    @reading
    def receivers(self, run_id: str) -> list[tuple[Tag, str]]:
        """Return each tag of a run that this account may read with a call that received it; empty if unknown."""
        row = RunTagRow
        values = [row.value, row.input_value] if _reads_inputs(self.database) else [row.value]
        rows = select(self.database, [row.call_id, row.name, *values], row.run_id == run_id)
        return [(Tag(name, "".join(own)), call_id) for call_id, name, *own in rows if any(own)]

    @reading
    def known_runs(self, runs: Sequence[str]) -> set[str]:
        """Return those of these runs that have a tag or a recorded call."""
        return {
            run_id
            for some in chunks(runs)
            for column in (RunTagRow.run_id, CallRow.run_id)
            for (run_id,) in select(self.database, [column], column.in_(some))
        }

    @reading
    def matches(self, selector: Selector, network: str, limit: int) -> list[Match]:
        """Return the newest runs that match a selector in a network, or in any."""
        return _Search(self.database, selector).newest(network, limit)

    @reading
    def keyed_calls(self, key: str) -> list[KeyedCall]:
        """Return the calls that sends with a key would have started."""
        return _keyed_calls(self.database, key, with_webhooks=_reads_inputs(self.database))

    def expire(
        self, before: datetime, network: str, sockets: Collection[str] | None = None
    ) -> None:
        """Delete the older tags of runs without a call; with `sockets`, only of these `network.processor.socket`."""
        where = [_HAS_NO_CALL, *within(RunTagRow, network=network)]
        if sockets is not None:
            where.append(RunTagRow.network.concat(".").concat(RunTagRow.socket).in_(list(sockets)))
        while not self._expire(before, where):
            pass

    @writing
    def _expire(self, before: datetime, where: Sequence[Any]) -> bool:
        return expire(self.database, RunTagRow, before, *where)[1]

    @reading
    def has_older(self, before: datetime) -> bool:
        """Return whether any tag is older."""
        at = RunTagRow.at
        return bool(select(self.database, [at], at < before, order=[at], limit=1))


def forget_tags(database: Database, runs: Collection[str], *where: Any) -> None:
    """Delete the tags of those runs that have no recorded call."""
    delete(database, RunTagRow, RunTagRow.run_id.in_(sorted(runs)), _HAS_NO_CALL, *where)


def rename_network(database: Database, old: str, new: str) -> None:
    """Move the tags of runs that will be recorded under the new name; others stay with their calls."""
    now = database.clock.now()
    where = [RunTagRow.at > now - _RENAMED_WITHIN, RunTagRow.network == old, _HAS_NO_CALL]
    # Before a network took its name, that name meant another one.
    if old_taken_at := deleted_networks.name_taken_at(database, old):
        where.append(RunTagRow.at > old_taken_at)
    if new_taken_at := deleted_networks.name_taken_at(database, new):
        update(database, RunTagRow, [*where, RunTagRow.at <= new_taken_at], at=now)
    update(database, RunTagRow, where, network=new)


def calls_tagged(database: Database, selector: Selector, others: Sequence[Any]) -> list[Any]:
    """Return the conditions that a call belongs to a run that matches a selector, and meets the `others`."""
    search = _Search(database, selector)
    # Hidden from the planner, which would read all calls of a network by its index.
    where = [Case(None, [(reduce(and_, others), 1)], 0) == 1] if others else []
    if (few := search.few()) is not None:
        return [*where, CallRow.run_id.in_(sorted({match.run_id for match in few}))]
    return where + [search.includes(term, CallRow.run_id) for term in selector]


def _insert(database: Database, rows: Sequence[TagRow], at: datetime) -> None:
    insert_new(database, "run_tag", _COLUMNS, _stored(rows, at))


def _stored(rows: Sequence[TagRow], at: datetime) -> list[Row]:
    """Return the rows with their time, sorted so that transactions lock them in the same order."""
    return [(*row, micros(at)) for row in sorted(rows)]


def _reads_inputs(database: Database) -> bool:
    return not database.driver.has_accounts or database.execute(_READS_INPUTS).fetchone()[0]


class _Search:
    """The queries for one selector."""

    def __init__(self, database: Database, selector: Selector) -> None:
        self._database = database
        self._selector = selector
        reads_inputs = _reads_inputs(database)
        self._columns = ("value", "input_value") if reads_inputs else ("value",)
        self._keyed = {
            term: list(_key_matches(database, term, with_webhooks=reads_inputs))
            for term in selector
        }

    def newest(self, network: str, limit: int) -> list[Match]:
        """Return the newest matches, one for each run."""
        first, *others = self._selector
        history = name_changes.history(self._database)
        names = [
            network,
            *(span.name.removesuffix(".") for span in history.spans(queue_prefix(network))),
        ]
        found = self.few() if others or network else None
        if found is None:
            where = [self.includes(term, RunTagRow.run_id) for term in others]
            where += [RunTagRow.network.in_(names)] if network else []
            found = self._of_runs(first, limit, *where)
            found += [] if others else self._keyed[first]
        if network:
            found = [m for m in found if _is_in(history, m, network)]
        by_run = {match.run_id: match for match in found}  # the match of a key comes later
        return sorted(by_run.values(), key=attrgetter("at", "run_id"), reverse=True)[:limit]

    def few(self) -> list[Match] | None:
        """Return all matches; None if each part of the selector has more than `FEW`."""
        parts = {term: self._tagged(term, FEW + 1) for term in self._selector}
        rarest = min(parts, key=lambda term: len(parts[term]))
        if len(parts[rarest]) > FEW:
            return None
        found = parts[rarest] + self._keyed[rarest]
        for term in parts.keys() - {rarest}:
            kept = self._among(term, sorted({match.run_id for match in found}))
            found = [match for match in found if match.run_id in kept]
        return found

    def includes(self, term: str, run_id: Any) -> Any:
        """Return the condition that the run in a column matches a part of the selector."""
        row = RunTagRow.alias()
        first, *other = (_has(row, column, term) for column in self._columns)
        is_tagged = run_id.in_(row.select(row.run_id).where(first | other[0] if other else first))
        keyed = [match.run_id for match in self._keyed[term]]
        return is_tagged | run_id.in_(keyed) if keyed else is_tagged

    def _of_runs(self, term: str, runs: int, *where: Any) -> list[Match]:
        """Return the newest matches of so many runs; each may have the value in several tags or networks."""
        rows = runs + FEW
        while True:
            found = self._tagged(term, rows, *where)
            if len(found) < rows or len({match.run_id for match in found}) >= runs:
                return found
            rows *= 4

    def _tagged(self, term: str, limit: int, *where: Any) -> list[Match]:
        found = []
        for column in self._columns:
            query = RunTagRow.select(*_MATCH).where(_has(RunTagRow, column, term), *where)
            found += self._database.rows(query.order_by(RunTagRow.at.desc()).limit(limit))
        return [Match(*row) for row in found]

    def _among(self, term: str, runs: Sequence[str]) -> set[str]:
        """Return those of few runs that match a part; by their own rows, since it may match millions."""
        name, value = split_term(term)
        fields = [RunTagRow.run_id, *(getattr(RunTagRow, column) for column in self._columns)]
        where = RunTagRow.run_id.in_(runs), *within(RunTagRow, name=name)
        rows = select(self._database, fields, *where)
        tagged = {run_id for run_id, *values in rows if value in values}
        return tagged | {match.run_id for match in self._keyed[term]}


def _is_in(history: NameHistory, match: Match, network: str) -> bool:
    """Return whether a match is in a network, perhaps under a former name of it."""
    return network == match.network or history.present(
        queue_prefix(match.network), match.at
    ) == queue_prefix(network)


def _has(row: Any, column: str, term: str) -> Any:
    name, value = split_term(term)
    # SQLite uses a partial index only for queries that repeat its condition.
    has_value = (getattr(row, column) == value) & SQL(f"{column} <> ''")
    return has_value & (row.name == name) if name else has_value


def _key_matches(database: Database, key: str, *, with_webhooks: bool) -> Iterator[Match]:
    """Yield the runs of the calls with a key that are recorded, delayed or held."""
    timer = TimerRow
    held = HeldCallRow
    ids = {call.id for call in _keyed_calls(database, key, with_webhooks=with_webhooks)}
    for some in chunks(sorted(ids)):
        delayed = [timer.run_id, timer.queue, timer.due_at]
        rows = select(database, delayed, timer.message_id.in_(some), SQL("in_trash + 0 = 0"))
        is_held = held.call_id.in_(some), SQL("reason <> 'ended'")
        rows += select(database, [held.run_id, held.socket, held.since], *is_held)
        for run_id, queue, at in rows:
            network, socket = split_queue(queue)
            yield Match(run_id, network, socket, at, key)
        recorded = [CallRow.run_id, CallRow.network, CallRow.socket, CallRow.at]
        for run_id, network, socket, at in select(database, recorded, CallRow.id.in_(some)):
            yield Match(run_id, network, socket, at, key)


def _keyed_calls(database: Database, key: str, *, with_webhooks: bool) -> list[KeyedCall]:
    """Derive the calls of a key from all scopes of `call_ids`. The keys of webhooks may be fields of inputs."""
    row = SocketRow
    scopes = list[tuple[str, str]]()
    tasks = select(database, [TaskRow.network, TaskRow.processor, TaskRow.name, TaskRow.module])
    modules = {task[:3]: task[3] for task in tasks}
    history = name_changes.history(database)
    fields = [row.network, row.processor, row.task, row.queue, row.key_scope]
    sockets = select(database, fields)
    homes = {network: history.network_scope(network) for network in {own[0] for own in sockets}}
    for network, processor, task, queue, scope in sockets:
        scopes += [(scope or queue, queue), (f"{homes[network]}.canvas", "")]
        if module := modules.get((network, processor, task)):
            places = "", homes[network]
            scopes += [(f"function/{place}/{module}.{task}", queue) for place in places]
    if with_webhooks:
        scopes += select(database, [row.id, row.queue], SQL("spec").contains('"webhook":{'))
    for change in reversed(history.renamings):
        if not change.keeps_keys:
            scopes += {
                (change.old + name[len(change.new) :], queue)
                for name, queue in scopes
                if covers(change.new, name)
            }
    calls = {keyed_call_id(scope, key): queue for scope, queue in scopes}
    reused = look_up(database, _REUSED, [(id_,) for id_ in calls])
    calls |= {latest: calls[first] for first, latest in reused}
    return [KeyedCall(id_, QueueName(queue)) for id_, queue in calls.items()]
