"""The tags of runs, and the search for runs by tags and idempotency keys.

A tag is a row of `run_tag`. A value that the sender gave is in `value`; one that was taken from the
input is in `input_value`, which accounts with hidden payloads cannot read.

Keys are not stored: the ID of a call follows from its key and its socket, so the search derives the
ID for each socket.

A selector is a list of terms, all of which a run must match. If one term matches at most `FEW`
runs, only those runs are checked against the other terms. These queries never name a table twice,
since the scope of a token would then read all of it. Otherwise each term becomes a subquery.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import reduce
from itertools import groupby, islice
from operator import and_, attrgetter, itemgetter, or_
from typing import Any

from peewee import SQL, Case, fn

from flowctl.errors import Conflict
from flowctl.model.addresses import QueueName, name_in_prefix, queue_prefix, split_queue
from flowctl.model.calls.tag_spellings import spellings
from flowctl.model.calls.tags import KeyedCall, Match, Selector, Tag, TagRow, split_term
from flowctl.model.ids import RunId, keyed_call_id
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
from flowctl.state.db.rows import among, delete, expire, select, update, within
from flowctl.state.db.tables import NetworkRow, SocketRow, TaskRow
from flowctl.state.db.traffic_tables import CallRow, HeldCallRow, QueuedCallRow, RunTagRow, TimerRow
lazy from flowctl.state.networks import deleted_networks, name_changes

FEW = 500
"""Runs that a query of calls names one by one."""
_COLUMNS = ("run_id", "name", "value", "input_value", "network", "socket", "call_id", "at")
_MATCH = (RunTagRow.run_id, RunTagRow.network, RunTagRow.socket, RunTagRow.at)
_READS_INPUTS = "SELECT has_column_privilege('run_tag', 'input_value', 'SELECT')"
_REUSED = "SELECT first_id, call_id FROM reused_key WHERE first_id = {0}"
_HAS_NO_CALL = ~fn.EXISTS(CallRow.select(SQL("1")).where(CallRow.run_id == RunTagRow.run_id))
_RENAMED_WITHIN = timedelta(days=1)
"""The age up to which tags of unrecorded runs follow a renamed network; checking all is slow."""


class Tags(Repository):
    """Tags of runs."""

    @idempotent_writing
    def add(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Record tags; those that a run has already are unchanged."""
        _insert(self.database, rows, at)

    def add_new(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Do the same as `add`, for runs that are unlikely to have tags yet.

        It first tries a plain INSERT: a conflict rule costs Postgres 50% more time.
        """
        try:
            self._add_new(rows, at)
        except Conflict:
            self.add(rows, at)

    @idempotent_writing
    def _add_new(self, rows: Sequence[TagRow], at: datetime) -> None:
        insert_rows(self.database, "run_tag", _COLUMNS, _rows_with_time(rows, at))

    @telemetry_writing
    def add_ahead(self, rows: Sequence[TagRow], at: datetime) -> None:
        """Do the same as `add` without waiting for the disk; a later commit makes them durable."""
        _insert(self.database, rows, at)

    @writing
    def withdraw(self, runs: Sequence[str], at: datetime) -> None:
        """Delete the tags that were added at this time for runs that have not begun."""
        for chunk in chunks(runs):
            forget_tags(self.database, chunk, RunTagRow.at == at)

    @writing
    def forget(self, run_ids: Collection[str]) -> None:
        """Delete the tags of those runs that have no recorded call."""
        forget_tags(self.database, run_ids)

    @writing
    def forget_received(self, run_id: str, ids: Sequence[str], kept_names: Sequence[str]) -> None:
        """Delete the tags that these calls of a run have received, except those with some names."""
        row = RunTagRow
        for chunk in chunks(ids):
            where = row.run_id == run_id, row.call_id.in_(chunk), row.name.not_in(kept_names)
            delete(self.database, row, *where)

    @reading
    def runs_with_queued_calls(self, queues: Sequence[str], limit: int) -> list[RunId]:
        """Return the runs with the most calls in these queues that have no record yet."""
        row = QueuedCallRow
        query = row.select(row.run_id).where(row.queue.in_(list(queues))).group_by(row.run_id)
        rows = self.database.rows(query.order_by(fn.COUNT(SQL("*")).desc()).limit(limit))
        return [run_id for (run_id,) in rows]

    @writing
    def copy(
        self, inherited: Mapping[str, Mapping[str, Mapping[Tag, str]]], network: str, socket: str
    ) -> None:
        """Give new runs at a socket some tags of the runs that they derive from.

        `inherited[source run][new run]` maps each tag to the call that received it. A tag that
        belongs to another existing network stays in that network.
        """
        database = self.database
        other_networks = {name for (name,) in select(database, [NetworkRow.name])} - {network}
        fields = [RunTagRow.network, RunTagRow.name, *_readable_value_columns(database)]

        rows: list[TagRow] = []
        for source_run, new_runs in inherited.items():
            columns_by_tag = defaultdict[Tag, set[tuple[str, str, str, str]]](set)
            source_rows = select(database, fields, RunTagRow.run_id == source_run)
            for source_network, name, value, *input_values in source_rows:
                input_value = "".join(input_values)  # empty if the account cannot read it
                tag_network = source_network if source_network in other_networks else network
                columns = (name, value, input_value, tag_network)
                columns_by_tag[Tag(name, value + input_value)].add(columns)

            for new_run, receivers in new_runs.items():
                for tag, receiver in receivers.items():
                    rows += [(new_run, *stored, socket, receiver) for stored in columns_by_tag[tag]]

        _insert(database, rows, database.clock.now())

    @reading
    def of_run(self, run_id: str, limit: int) -> list[Tag]:
        """Return the tags of a run that this account may read, by name."""
        row = RunTagRow
        fields = [row.name, *_readable_value_columns(self.database)]
        query = row.select(*fields).where(row.run_id == run_id).distinct()
        return _tags(self.database.rows(query.order_by(*fields).limit(limit)))

    @reading
    def of_runs(self, run_ids: Collection[str], limit: int) -> dict[str, list[Tag]]:
        """Return the same for each of these runs that has tags."""
        row = RunTagRow
        fields = [row.run_id, row.name, *_readable_value_columns(self.database)]
        tags: dict[str, list[Tag]] = {}
        for chunk in chunks(sorted(run_ids)):
            most = limit * len(chunk)
            query = row.select(*fields).where(among(self.database, row.run_id, chunk)).distinct()
            statement = self.database.write(query.order_by(*fields).limit(most))
            rows = self.database.execute(*statement).fetchall()  # texts need no conversion
            if len(rows) == most:  # the many tags of one run may have displaced those of others
                tags |= {run_id: self.of_run(run_id, limit) for run_id in chunk}
                continue
            for run_id, of_run in groupby(rows, itemgetter(0)):
                tags[run_id] = _tags(tag[1:] for tag in islice(of_run, limit))
        return {run_id: of_run for run_id, of_run in tags.items() if of_run}

    @reading
    def receivers(self, run_id: str) -> list[tuple[Tag, str]]:
        """Return each tag of a run that this account may read, with a call that received it.

        The call is empty if it is unknown.
        """
        return self.receivers_in([run_id])[run_id]

    @reading
    def receivers_in(self, run_ids: Collection[str]) -> dict[str, list[tuple[Tag, str]]]:
        """Return the `receivers` of each of these runs."""
        row = RunTagRow
        fields = [row.run_id, row.call_id, row.name, *_readable_value_columns(self.database)]
        rows = select(self.database, fields, among(self.database, row.run_id, run_ids))
        by_run: dict[str, list[tuple[Tag, str]]] = {run_id: [] for run_id in run_ids}
        for run_id, call_id, name, *values in rows:
            if any(values):
                by_run[run_id].append((Tag(name, "".join(values)), call_id))
        return by_run

    @reading
    def received_by(self, run_id: str, ids: Collection[str]) -> list[tuple[Tag, str]]:
        """Return the same as `receivers` for some calls; a map may have a tag for each item."""
        return self.received_in([run_id], ids)

    @reading
    def received_in(self, run_ids: Collection[str], ids: Collection[str]) -> list[tuple[Tag, str]]:
        """Return the same for calls of several runs."""
        row = RunTagRow
        fields = [row.call_id, row.name, *_readable_value_columns(self.database)]
        in_runs = among(self.database, row.run_id, sorted(run_ids))
        is_received = among(self.database, row.call_id, sorted(ids))
        rows = select(self.database, fields, in_runs, is_received)
        return [(Tag(name, "".join(values)), id_) for id_, name, *values in rows if any(values)]

    @reading
    def with_one_value(self, run_id: str) -> list[Tag]:
        """Return the tags of a run whose name has a single readable value there, by name."""
        return sorted(self.with_one_value_in([run_id])[run_id])

    @reading
    def with_one_value_in(self, run_ids: Collection[str]) -> dict[str, list[Tag]]:
        """Return the same for each of these runs, in any order."""
        row = RunTagRow
        value = SQL(" || ".join(column.name for column in _readable_value_columns(self.database)))
        query = row.select(row.run_id, row.name, fn.MIN(value))
        query = query.where(among(self.database, row.run_id, sorted(run_ids)), value != "")
        query = query.group_by(row.run_id, row.name).having(fn.MIN(value) == fn.MAX(value))

        by_run: dict[str, list[Tag]] = {run_id: [] for run_id in run_ids}
        for run_id, name, only in self.database.rows(query):
            by_run[run_id].append(Tag(name, only))
        return by_run

    @reading
    def known_runs(self, runs: Sequence[str]) -> set[str]:
        """Return those of these runs that have a tag or a recorded call."""
        known: set[str] = set()
        for chunk in chunks(runs):
            for column in (RunTagRow.run_id, CallRow.run_id):
                rows = select(self.database, [column], column.in_(chunk))
                known.update(run_id for (run_id,) in rows)
        return known

    @reading
    def matches(
        self, selector: Selector, network: str, limit: int, before: datetime | None = None
    ) -> list[Match]:
        """Return the newest runs that match a selector in a network, or in any.

        Of more than `FEW` matches, those of runs that began after `before` are left out.
        """
        return _Search(self.database, selector).newest(network, limit, before)

    @reading
    def keyed_calls(self, key: str) -> list[KeyedCall]:
        """Return the calls that sends with a key would have started."""
        return _keyed_calls(self.database, key, with_webhooks=_reads_inputs(self.database))

    def expire(
        self, before: datetime, network: str, sockets: Collection[str] | None = None
    ) -> None:
        """Delete the older tags of runs without a call.

        `sockets` restricts that to these sockets, given as `network.processor.socket`.
        """
        where = [_HAS_NO_CALL, *within(RunTagRow, network=network)]
        if sockets is not None:
            where.append(RunTagRow.network.concat(".").concat(RunTagRow.socket).in_(list(sockets)))
        while not self._expire(before, where):
            pass

    @writing
    def _expire(self, before: datetime, where: Sequence[Any]) -> bool:
        """Delete some of the older tags; return whether none is left."""
        return expire(self.database, RunTagRow, before, *where)[1]

    @reading
    def has_older(self, before: datetime) -> bool:
        """Return whether any tag is older."""
        at = RunTagRow.at
        return bool(select(self.database, [at], at < before, order=[at], limit=1))


def forget_tags(database: Database, runs: Collection[str], *where: Any) -> None:
    """Delete the tags of those runs that have no recorded call."""
    of_runs = among(database, RunTagRow.run_id, sorted(runs))
    delete(database, RunTagRow, of_runs, _HAS_NO_CALL, *where)


def rename_network(database: Database, old: str, new: str) -> None:
    """Move the tags of runs that will be recorded under the new name.

    The tags of other runs stay with their calls, under the former name.
    """
    now = database.clock.now()
    where = [RunTagRow.at > now - _RENAMED_WITHIN, RunTagRow.network == old, _HAS_NO_CALL]
    # Before a network took its name, that name meant another one.
    if old_taken_at := deleted_networks.name_taken_at(database, old):
        where.append(RunTagRow.at > old_taken_at)
    if new_taken_at := deleted_networks.name_taken_at(database, new):
        update(database, RunTagRow, [*where, RunTagRow.at <= new_taken_at], at=now)
    update(database, RunTagRow, where, network=new)


def calls_tagged(database: Database, selector: Selector, others: Sequence[Any]) -> list[Any]:
    """Return the conditions that a call's run matches a selector, and the call meets `others`."""
    # Hidden from the planner, which would read all calls of a network by its index.
    where = [Case(None, [(reduce(and_, others), 1)], 0) == 1] if others else []
    return where + runs_tagged(database, selector, CallRow.run_id)


def runs_tagged(database: Database, selector: Selector, run_id: Any) -> list[Any]:
    """Return the conditions that the run in the column `run_id` matches a selector."""
    if not selector:
        return []
    search = _Search(database, selector)
    matches = search.all_matches_if_few()
    if matches is not None:
        return [run_id.in_(sorted({match.run_id for match in matches}))]
    return [search.run_condition(term, run_id) for term in selector]


def _insert(database: Database, rows: Sequence[TagRow], at: datetime) -> None:
    insert_new(database, "run_tag", _COLUMNS, _rows_with_time(rows, at))


def _rows_with_time(rows: Sequence[TagRow], at: datetime) -> list[Row]:
    """Return the rows with their time, sorted so that transactions lock them in the same order."""
    return [(*row, micros(at)) for row in sorted(rows)]


def _reads_inputs(database: Database) -> bool:
    """Return whether the present account may read the column `input_value`."""
    return not database.driver.has_accounts or database.execute(_READS_INPUTS).fetchone()[0]


def _tags(rows: Iterable[Sequence[Any]]) -> list[Tag]:
    """Return the tags of sorted rows, each with a name and the readable values."""
    # A tag that is both given and in the input counts as given: its row is the later one.
    is_from_input: dict[tuple[str, str], bool] = {}
    for name, *values in rows:
        if any(values):
            is_from_input[name, "".join(values)] = not values[0]
    return sorted(Tag(name, value, flag) for (name, value), flag in is_from_input.items())


def _readable_value_columns(database: Database) -> list[Any]:
    """Return the column `value`, followed by `input_value` if the account may read it."""
    if _reads_inputs(database):
        return [RunTagRow.value, RunTagRow.input_value]
    return [RunTagRow.value]


class _Search:
    """The queries for one selector. A run matches a term by a tag, or by the key of a call."""

    def __init__(self, database: Database, selector: Selector) -> None:
        self._database = database
        self._selector = selector
        reads_inputs = _reads_inputs(database)
        self._value_columns = ("value", "input_value") if reads_inputs else ("value",)
        self._key_matches = {
            term: list(_key_matches(database, term, with_webhooks=reads_inputs))
            for term in selector
        }

    def newest(self, network: str, limit: int, before: datetime | None) -> list[Match]:
        """Return the newest matches, one for each run; an empty `network` means all."""
        first_term, *other_terms = self._selector
        history = name_changes.history(self._database)
        spans = history.spans(queue_prefix(network))
        network_names = [network, *(name_in_prefix(span.name) for span in spans)]

        matches = self.all_matches_if_few() if other_terms or network else None
        if matches is None:
            where = [self.run_condition(term, RunTagRow.run_id) for term in other_terms]
            if network:
                where.append(RunTagRow.network.in_(network_names))
            if before:
                where.append(_may_begin_before(before))
            matches = self._tag_matches_of_newest_runs(first_term, limit, *where)
            if not other_terms:
                matches += self._key_matches[first_term]

        if network:
            matches = [match for match in matches if _is_in_network(history, match, network)]

        # The match of a key comes later, and so replaces that of a tag.
        by_run = {match.run_id: match for match in matches}
        return sorted(by_run.values(), key=attrgetter("at", "run_id"), reverse=True)[:limit]

    def all_matches_if_few(self) -> list[Match] | None:
        """Return all matches; None if each term of the selector has more than `FEW`."""
        by_term = {term: self._tag_matches(term, FEW + 1) for term in self._selector}
        rarest = min(by_term, key=lambda term: len(by_term[term]))
        if len(by_term[rarest]) > FEW:
            return None
        matches = by_term[rarest] + self._key_matches[rarest]
        for term in by_term.keys() - {rarest}:
            candidates = sorted({match.run_id for match in matches})
            matching_runs = self._matching_runs(term, candidates)
            matches = [match for match in matches if match.run_id in matching_runs]
        return matches

    def run_condition(self, term: str, run_id: Any) -> Any:
        """Return the condition that the run in the column `run_id` matches a term."""
        row = RunTagRow.alias()
        has_tag = reduce(or_, [_tag_condition(row, column, term) for column in self._value_columns])
        is_tagged = run_id.in_(row.select(row.run_id).where(has_tag))
        keyed_runs = [match.run_id for match in self._key_matches[term]]
        if keyed_runs:
            return is_tagged | run_id.in_(keyed_runs)
        return is_tagged

    def _tag_matches_of_newest_runs(self, term: str, runs: int, *where: Any) -> list[Match]:
        """Return the newest matches, enough to cover so many runs.

        A run may have the value in several tags or networks, so the limit grows until it suffices.
        """
        limit = runs + FEW
        while True:
            matches = self._tag_matches(term, limit, *where)
            if len(matches) < limit or len({match.run_id for match in matches}) >= runs:
                return matches
            limit *= 4

    def _tag_matches(self, term: str, limit: int, *where: Any) -> list[Match]:
        """Return the newest tags that match a term, up to `limit` for each readable column."""
        rows = []
        for column in self._value_columns:
            query = RunTagRow.select(*_MATCH).where(_tag_condition(RunTagRow, column, term), *where)
            rows += self._database.rows(query.order_by(RunTagRow.at.desc()).limit(limit))
        return [Match(*row) for row in rows]

    def _matching_runs(self, term: str, candidates: Sequence[str]) -> set[str]:
        """Return the candidates with a tag that matches a term, and all runs with it as key.

        It reads the tags of the candidates, since the term may match millions of runs.
        """
        name, value = split_term(term)
        fields = [RunTagRow.run_id, *(getattr(RunTagRow, column) for column in self._value_columns)]
        where = RunTagRow.run_id.in_(candidates), *within(RunTagRow, name=name)
        rows = select(self._database, fields, *where)
        selected = set(spellings(value))
        tagged = {run_id for run_id, *values in rows if not selected.isdisjoint(values)}
        return tagged | {match.run_id for match in self._key_matches[term]}


def _may_begin_before(moment: datetime) -> Any:
    """Return the condition that a tag, or else the first call of its run, is older."""
    began = fn.COALESCE(CallRow.sent_at, CallRow.at)
    # With EXISTS, Postgres may read all calls.
    first = CallRow.select(began).where(CallRow.id == RunTagRow.run_id)
    return (RunTagRow.at < moment) | (fn.COALESCE(first, micros(moment)) < micros(moment))


def _is_in_network(history: NameHistory, match: Match, network: str) -> bool:
    """Return whether a match is in a network, perhaps under a former name of it."""
    if match.network == network:
        return True
    return history.present(queue_prefix(match.network), match.at) == queue_prefix(network)


def _tag_condition(row: Any, column: str, term: str) -> Any:
    """Return the condition that a tag has a term's value in a column, and its name if given."""
    name, value = split_term(term)
    # SQLite uses a partial index only for queries that repeat its condition.
    has_value = getattr(row, column).in_(spellings(value)) & SQL(f"{column} <> ''")
    return has_value & (row.name == name) if name else has_value


def _key_matches(database: Database, key: str, *, with_webhooks: bool) -> Iterator[Match]:
    """Yield the runs of the calls with a key that are recorded, delayed or held."""
    timer = TimerRow
    held = HeldCallRow
    ids = {call.id for call in _keyed_calls(database, key, with_webhooks=with_webhooks)}
    for chunk in chunks(sorted(ids)):
        delayed = [timer.run_id, timer.queue, timer.due_at]
        rows = select(database, delayed, timer.message_id.in_(chunk), SQL("in_trash + 0 = 0"))
        is_held = held.call_id.in_(chunk), SQL("reason <> 'ended'")
        rows += select(database, [held.run_id, held.socket, held.since], *is_held)
        for run_id, queue, at in rows:
            network, socket = split_queue(queue)
            yield Match(run_id, network, socket, at, key)
        recorded = [CallRow.run_id, CallRow.network, CallRow.socket, CallRow.at]
        for run_id, network, socket, at in select(database, recorded, CallRow.id.in_(chunk)):
            yield Match(run_id, network, socket, at, key)


def _keyed_calls(database: Database, key: str, *, with_webhooks: bool) -> list[KeyedCall]:
    """Return the calls that a key would have started, in each scope that `call_ids` uses.

    The keys of webhooks may be fields of inputs, so they count only `with_webhooks`.
    """
    row = SocketRow
    # Each scope comes with the queue to which its calls are sent.
    scopes = list[tuple[str, str]]()

    tasks = select(database, [TaskRow.network, TaskRow.processor, TaskRow.name, TaskRow.module])
    modules = {task[:3]: task[3] for task in tasks}
    history = name_changes.history(database)
    fields = [row.network, row.processor, row.task, row.queue, row.key_scope]
    sockets = select(database, fields)
    networks = {network for network, *_ in sockets}
    network_scopes = {network: history.network_scope(network) for network in networks}

    for network, processor, task, queue, scope in sockets:
        scopes += [(scope or queue, queue), (f"{network_scopes[network]}.canvas", "")]
        if module := modules.get((network, processor, task)):
            prefixes = "", network_scopes[network]
            scopes += [(f"function/{prefix}/{module}.{task}", queue) for prefix in prefixes]

    if with_webhooks:
        scopes += select(database, [row.id, row.queue], SQL("spec").contains('"webhook":{'))
    # Where a renaming changed the scope, earlier calls have IDs from the former name.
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
