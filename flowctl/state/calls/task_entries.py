"""The entries of Celery's result backend; a chord is counted in the commit of each of its parts.

A row has the state of a task, a saved group, or a member of a chord, whose ID is `CHORD/...`
(`portable/celery/entries.py`). The row `CHORD` has the sum of the numbers of its members, each
counted once. The size of a chord of three adds `SIZED + 3`, and each finished part adds -1. So the
sum is `SIZED` only when the size and all parts have arrived, in any order.

`0` follows `/` in the order of characters, so the members are the IDs from `CHORD/` to `CHORD0`.
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime

from peewee import SQL, fn

from flowctl.base.text.approval_links import hide_links
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.ids import CallId, new_id
from flowctl.model.states import TERMINAL
from flowctl.portable.celery.entries import (
    BEAT,
    CHORD_ID_LENGTH,
    DELETED,
    SIZED,
    Entry,
    TaskRecord,
    sends_id,
    to_text,
)
from flowctl.state.calls.call_rows import FIRST, write_calls
from flowctl.state.calls.list_values import is_value_in_use
from flowctl.state.calls.outbox import put
from flowctl.state.calls.reused_keys import is_input_in_use
from flowctl.state.calls.sent_calls import note_sends
from flowctl.state.db.bulk_sql import insert_rows, look_up, upsert
from flowctl.state.db.database import (
    Database,
    Repository,
    idempotent_writing,
    reading,
)
from flowctl.state.db.fields import clean, micros
from flowctl.state.db.rows import delete, expire, select, within
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import TaskEntryRow

_COLUMNS = ("network", *Entry._fields, "at")
_UPDATE = "ON CONFLICT (network, id) DO UPDATE SET at = excluded.at, "
_REPLACE = (
    _UPDATE + "state = excluded.state, content_type = excluded.content_type, body = excluded.body"
)
_ADD = _UPDATE + "number = task_entry.number + excluded.number"
_ENDED = ", ".join(f"'{status}'" for status in sorted(TERMINAL))
_RECORD = f"""SELECT {{0}} AS id, call.status, call.error, call.finished_at, \
result.content_type AS result_type,
    result.body AS result, entry.state, entry.content_type, entry."body"
FROM (SELECT 1) AS one
LEFT JOIN call ON call.id = {{0}} AND call.status IN ({_ENDED})
    AND (call.network = {{1}} OR {{2}} = '' AND call.network NOT IN (SELECT name FROM network))
LEFT JOIN result ON result.call_id = call.id
LEFT JOIN task_entry AS entry ON entry.network = {{1}} AND entry.id = {{0}}
WHERE call.id IS NOT NULL OR entry.id IS NOT NULL"""
"""The quotes let `explain_denial` see that it reads payloads."""
_USED = """SELECT {0} AS id WHERE EXISTS (SELECT 1 FROM call WHERE id = {0})
    OR EXISTS (SELECT 1 FROM timer WHERE message_id = {0})
    OR EXISTS (SELECT 1 FROM task_entry WHERE network IN (SELECT name FROM network) AND id = {1})"""


class TaskEntries(Repository):
    """States of Celery tasks that are not outcomes of calls, saved groups, and chords."""

    @reading
    def records(self, network: str, ids: Sequence[str], *, is_confined: bool) -> list[TaskRecord]:
        """Return the outcomes and entries with these IDs; unordered.

        Unless it `is_confined`, this includes the calls from before the network was renamed.
        """
        scope = network if is_confined else ""
        rows = look_up(self.database, _RECORD, [(id_, network, scope) for id_ in ids])
        return [
            TaskRecord(
                id_,
                status or "",
                error or "",
                at or 0,
                kind or "",
                to_text(bytes(result), kind) if kind else "",
                *(text or "" for text in entry),
            )
            for id_, status, error, at, kind, result, *entry in rows
        ]

    @reading
    def has(self, network: str, entry_id: str) -> bool:
        """Return whether an entry exists; this needs no right to read payloads."""
        row = TaskEntryRow
        return bool(select(self.database, [row.id], row.network == network, row.id == entry_id))

    @reading
    def members(self, network: str, chord: str) -> list[Entry]:
        """Return the members of a chord, or the sends of a task, sorted by ID."""
        row = TaskEntryRow
        where = row.network == network, row.id > f"{chord}/", row.id < f"{chord}0"
        rows = select(self.database, columns(row, Entry._fields), *where, order=[row.id])
        return [Entry(*row) for row in rows]

    @idempotent_writing
    def write(self, network: str, entries: Sequence[Entry]) -> None:
        """Store or delete entries; members of chords are stored and counted only once."""
        _write(self.database, network, entries)

    @idempotent_writing
    def replace(self, network: str, entry: Entry) -> None:
        """Store a task's or group's entry; unlike `write`, this needs no right to read payloads."""
        row = TaskEntryRow
        now = micros(self.database.clock.now())
        delete(self.database, row, row.network == network, row.id == entry.id)
        values = network, *_recorded(entry)._replace(state=clean(entry.state)), now
        insert_rows(self.database, "task_entry", _COLUMNS, [values], "ON CONFLICT DO NOTHING")

    @idempotent_writing
    def claim(self, network: str, sends: Sequence[tuple[str, bool]]) -> list[CallId]:
        """Note sends of tasks, and return the IDs of their calls.

        Each send is the `own_call_id` of its task, and whether its call may get that ID. It gets it
        only if no call has had it; all other calls get new IDs.
        """
        keys = {
            task_id: f"{sends_id(task_id)}/{task_id}" for task_id, may_have in sends if may_have
        }
        unused = keys.keys() - {id_ for (id_,) in look_up(self.database, _USED, [*keys.items()])}
        noted = note_sends(self.database, network, [(task_id, task_id) for task_id in unused])
        free = {task_id for task_id in unused if keys[task_id] in noted}
        calls = []
        for task_id, _ in sends:
            calls.append((task_id, task_id if task_id in free else new_id()))
            free.discard(task_id)
        note_sends(
            self.database, network, [(task_id, id_) for task_id, id_ in calls if task_id != id_]
        )
        return [CallId(id_) for _, id_ in calls]

    def expire(self, before: datetime, network: str = "") -> None:
        """Delete the entries from before a time.

        The records of beat stay, and so do the members of chords that have advanced since, and
        the input of a key whose call is on record or may still wait, with its entry in a list.
        """
        while not self._expire_some(before, network):
            pass

    @idempotent_writing
    def _expire_some(self, before: datetime, network: str) -> bool:
        row = TaskEntryRow
        count = TaskEntryRow.alias()
        advanced = count.select(SQL("1")).where(
            count.network == row.network,
            count.id == fn.SUBSTR(row.id, 1, CHORD_ID_LENGTH),
            count.at >= before,
        )
        now = self.database.clock.now()
        is_unused = (
            ~fn.EXISTS(advanced),
            ~is_input_in_use(now),
            ~is_value_in_use(),
            row.state != BEAT,
        )
        return expire(self.database, row, before, *is_unused, *within(row, network=network))[1]


def commit_entries(database: Database, outcomes: Sequence[Finished], committed: Committed) -> None:
    """Write the entries of newly recorded outcomes; send the call of each chord they complete."""
    for network in sorted({outcome.call.network for outcome in outcomes}):
        in_network = [outcome for outcome in outcomes if outcome.call.network == network]
        entries = [entry for outcome in in_network for entry in outcome.entries]
        for chord in _write(database, network, entries):
            parts = [
                outcome
                for outcome in in_network
                if any(entry.chord == chord for entry in outcome.entries)
            ]
            last = parts[-1]
            if last.chord_call is None:
                continue

            sender = last.call.id
            (call, outgoing) = last.chord_call(chord)
            write_calls(database, [call], FIRST)
            put(database, [(sender, outgoing)], recorded=[call.id])
            committed.next_steps[sender] = (*committed.next_steps.get(sender, ()), outgoing)


def chord_of_part(entries: Sequence[Entry]) -> str:
    """Return the chord to which the entries of a call add a part; empty if there is none."""
    return next((entry.chord for entry in entries if entry.number < 0), "")


def chord_joined(entries: Sequence[Entry]) -> str:
    """Return the chord that the entries of a call delete, as it has sent its body; or nothing."""
    deleted = (entry.id for entry in entries if entry.state == DELETED)
    return next((id_ for id_ in deleted if id_.startswith("chord-")), "")


def _recorded(entry: Entry) -> Entry:
    return entry._replace(body=hide_links(entry.body))


def _write(database: Database, network: str, entries: Sequence[Entry]) -> list[str]:
    """Return the chords that the entries complete."""
    now = micros(database.clock.now())
    row = TaskEntryRow
    # Sorted, so that transactions lock the rows in the same order.
    latest = sorted(
        {entry.id: entry._replace(state=clean(entry.state)) for entry in entries}.values()
    )

    for id_ in [entry.id for entry in latest if entry.state == DELETED]:
        delete(database, row, row.network == network, row.id >= id_, row.id < f"{id_}0")
    # Members of chords stay whole: they are the input of a further call.
    plain = [_recorded(entry) for entry in latest if entry.state != DELETED and not entry.chord]
    insert_rows(database, "task_entry", _COLUMNS, [(network, *e, now) for e in plain], _REPLACE)

    members = [entry for entry in latest if entry.chord]
    rows = [(network, *member, now) for member in members]
    new = upsert(database, "task_entry", _COLUMNS, rows, "ON CONFLICT DO NOTHING")

    changes: Counter[str] = Counter()
    for member in members:
        changes[member.chord] += member.number if member.id in new else 0
    rows = [(network, *Entry(chord, number=number), now) for chord, number in changes.items()]
    insert_rows(database, "task_entry", _COLUMNS, rows, _ADD)

    reduced = sorted({member.chord for member in members if member.number < 0 and member.id in new})
    is_complete = (
        f"SELECT id FROM task_entry WHERE network = {{0}} AND id = {{1}} AND number = {SIZED}"
    )
    return [chord for (chord,) in look_up(database, is_complete, [(network, c) for c in reduced])]
