"""Finds the runs that repeat earlier calls."""

from __future__ import annotations

from collections.abc import Sequence

from peewee import SQL

from flowctl.model.calls.call_events import AS_NEW_CALL
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, select
from flowctl.state.db.traffic_tables import CallRow, EventRow


def replay_runs(database: Database, ids: Sequence[str]) -> dict[str, list[str]]:
    """Return the new runs that replay each of these calls, oldest first.

    A queued replay has only an event, and an old one may have only its record.
    """
    starts_run = SQL("replays <> ''"), CallRow.id == CallRow.run_id
    is_replay = EventRow.action == "replayed"
    runs: dict[str, list[str]] = {}
    for chunk in chunks(ids):
        repeats = among(database, CallRow.replays, chunk)
        fields = [CallRow.replays, CallRow.id]
        records = select(database, fields, *starts_run, repeats, order=(CallRow.at, CallRow.seq))
        of_calls = among(database, EventRow.object, chunk)
        notes = select(database, [EventRow.object, EventRow.note], of_calls, is_replay)
        # Not in SQL: Postgres may apply ILIKE first, to the long notes of all batches.
        noted = [
            (old, note.removeprefix(AS_NEW_CALL))
            for old, note in notes
            if note.startswith(AS_NEW_CALL)
        ]
        for old, new in dict.fromkeys([*map(tuple, records), *noted]):
            runs.setdefault(old, []).append(new)
    return runs
