"""The table `tag_request`, and the queries that decide when a request is complete.

`model/calls/tag_requests.py` explains the requests and their rules.
"""

from collections.abc import Collection, Sequence
from datetime import datetime

from peewee import SQL, fn

from flowctl.model.addresses import QueueName, name_in_prefix, queue_prefix
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tag_requests import (
    WITHHELD_PREFIX,
    TagAction,
    TagRequest,
    TagRule,
    rules_in,
    spared_runs,
)
from flowctl.model.networks.flow import Socket
from flowctl.state.db.bulk_sql import insert_new, look_up
from flowctl.state.db.database import Database, Repository, idempotent_writing, reading, writing
from flowctl.state.db.fields import encode, micros, moment
from flowctl.state.db.rows import among, bump_revision, delete, load, select, update
from flowctl.state.db.traffic_tables import CallRow, RunTagRow, TagRequestRow, TimerRow
lazy from flowctl.state.calls import dropped
lazy from flowctl.state.networks import name_changes

_COLUMNS = ("id", "network", "action", "selector", "is_forced", "spared_run", "at", "passes")
_SENT_AT = "COALESCE(sent_at, received_at, started_at)"
_FIRST_CALL = f"SELECT id, {_SENT_AT} FROM call WHERE id = {{0}}"
_ANY_CALL = f"SELECT {{0}}, (SELECT MIN({_SENT_AT}) FROM call WHERE run_id = {{0}})"


class TagRequests(Repository):
    """Cancellations and deletions by tags that are not complete yet."""

    @idempotent_writing
    def add(self, requests: Sequence[TagRequest], spared: Collection[str] = ()) -> None:
        """Store requests, which leave the `spared` runs alone, and notify the daemons."""
        bump_revision(self.database)  # first, so that the keys are numbered in the order of commits
        rows = [
            (
                *(one.id, one.network, one.action.value, encode(one.selector), one.is_forced),
                *(one.spared_run, micros(one.at), one.passes),
            )
            for one in requests
        ]
        insert_new(self.database, "tag_request", _COLUMNS, rows)

        cancellations = [one for one in requests if one.action is TagAction.CANCEL]
        exceptions = [one.exception_for(run_id) for one in cancellations for run_id in spared]
        dropped.add_rules(self.database, [*exceptions, *(one.rule for one in cancellations)])

    @idempotent_writing
    def withhold(self, call_ids: Collection[str]) -> None:
        """Keep calls from starting, without a cancellation of the compositions around them."""
        bump_revision(self.database)
        dropped.drop(self.database, [WITHHELD_PREFIX + id_ for id_ in sorted(call_ids)])

    @reading
    def spared_runs(self) -> set[tuple[datetime, str]]:
        """Return the `spared_runs` of all rules."""
        return spared_runs(rules_in(dropped.rule_keys(self.database)))

    @reading
    def unfinished(self) -> list[TagRequest]:
        """Return all requests, oldest first."""
        order = TagRequestRow.at, TagRequestRow.action
        return load(self.database, TagRequest, TagRequestRow, order=order)

    @reading
    def await_first_pass(self, ids: Collection[str]) -> bool:
        """Return whether the scheduler has not yet gone through the runs of one of these."""
        row = TagRequestRow
        return bool(select(self.database, [row.id], row.id.in_(list(ids)), row.passes == 0))

    @writing
    def count_pass(self, request: TagRequest) -> None:
        """Note that the scheduler has gone through the runs of a request."""
        where = [TagRequestRow.id == request.id]
        update(self.database, TagRequestRow, where, passes=request.passes + 1)

    @writing
    def finish(self, request: TagRequest) -> None:
        """Delete a request; its rule stays."""
        delete(self.database, TagRequestRow, TagRequestRow.id == request.id)

    @reading
    def rules(self, network: str) -> list[TagRule]:
        """Return the rules of a network."""
        rules = rules_in(with_present_networks(self.database, dropped.rule_keys(self.database)))
        return [rule for rule in rules if rule.network == network]

    @reading
    def untagged_timers(self, queue: QueueName) -> list[Message]:
        """Return the delayed messages of a queue, except steps, whose inputs nobody has read."""
        tag = RunTagRow
        is_own = tag.run_id == TimerRow.run_id, tag.call_id == TimerRow.message_id
        is_read = fn.EXISTS(tag.select(SQL("1")).where(*is_own, tag.input_value != ""))
        query = TimerRow.select(TimerRow.message).where(
            TimerRow.queue == queue, TimerRow.in_trash == 0, TimerRow.canvas == "", ~is_read
        )
        return [message for (message,) in self.database.rows(query)]

    @reading
    def has_received(self, socket: Socket, plug: str, sent_after: datetime, by: datetime) -> bool:
        """Return whether a socket had, by a time, received a later message, over a plug or none."""
        row = CallRow
        at_socket = row.network == socket.network, row.socket == socket.name, row.plug == plug
        is_later = row.at > sent_after, row.sent_at > sent_after
        where = *at_socket, *is_later, row.received_at <= by, row.worker != ""
        return bool(select(self.database, [row.id], *where, limit=1))

    @reading
    def run_starts(self, run_ids: Collection[str]) -> dict[str, datetime]:
        """Return when these runs were sent, as far as that is stored.

        The time of a tag may be later: when a worker has read the tag, or the end of a delay.
        """
        database = self.database
        rows = look_up(database, _FIRST_CALL, [(id_,) for id_ in run_ids])
        starts = {id_: moment(at) for id_, at in rows if at}

        is_delayed = among(database, TimerRow.message_id, {*run_ids} - starts.keys())
        for (message,) in select(database, [TimerRow.message], is_delayed):
            if message.sent_at:
                starts[message.id] = message.sent_at

        rows = look_up(database, _ANY_CALL, [(id_,) for id_ in run_ids if id_ not in starts])
        return starts | {id_: moment(at) for id_, at in rows if at}


def with_present_networks(database: Database, keys: Sequence[str]) -> list[str]:
    """Return keys of the table `dropped`, each rule under the present name of its network."""
    rules = rules_in(keys)
    if not rules:
        return list(keys)

    history = name_changes.history(database)
    present = {}
    for rule in rules:
        name = name_in_prefix(history.present(queue_prefix(rule.network), rule.at))
        present[rule.key()] = rule._replace(network=name).key()
    return [present.get(key, key) for key in keys]
