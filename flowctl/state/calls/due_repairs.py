"""Lets the records of due times follow repairs and deletions of their runs, in one transaction."""

from collections.abc import Collection, Mapping
from typing import Any

from flowctl.state.db.bulk_sql import insert_new, look_up
from flowctl.state.db.database import Database
from flowctl.state.db.rows import update
from flowctl.state.db.traffic_tables import IS_UNFINISHED, FireRow

ERASED: dict[str, Any] = {"result": None, "result_type": "", "reason": "", "tag_digests": ""}
_RECORD = "SELECT call_id FROM fire WHERE call_id = {0}"
_OF_STEPS = f"""SELECT id FROM call WHERE run_id = {{0}} AND {IS_UNFINISHED}
AND EXISTS (SELECT 1 FROM fire WHERE call_id = call.id)"""
"""The calls of periods that a step or a plug has started inside another run."""
_FORMER = """SELECT call_id, socket, due_at, period FROM fire WHERE call_id = {0}
AND EXISTS (SELECT 1 FROM call WHERE id = {0})"""


def reopen(database: Database, run_ids: Collection[str], replays: Mapping[str, str]) -> None:
    """Let the scheduler derive the outcomes of these runs again.

    `replays` has the new runs that repeat calls. One that repeats a whole run takes its place.
    """
    found = look_up(database, _RECORD, [(id_,) for id_ in sorted({*run_ids, *replays})])
    found = sorted({*found, *look_up(database, _OF_STEPS, [(id_,) for id_ in sorted(run_ids)])})
    for (run_id,) in found:
        if run_id in replays:
            keep_former(database, run_id)
        latest = replays.get(run_id, run_id)
        update(database, FireRow, [FireRow.call_id == run_id], call_id=latest, outcome="")


def erase_payloads(database: Database, call_ids: Collection[str], run_ids: Collection[str]) -> None:
    """Delete what was copied from calls that a user deletes; a reason may quote any of its run."""
    for (id_,) in look_up(database, _RECORD, [(id_,) for id_ in sorted({*call_ids, *run_ids})]):
        erased = ERASED if id_ in call_ids else {"reason": ""}
        update(database, FireRow, [FireRow.call_id == id_], **erased)


def keep_former(database: Database, run_id: str) -> None:
    """Keep the due time of a run for its listings, before another run gets the record."""
    rows = look_up(database, _FORMER, [(run_id,)])
    insert_new(database, "former_run", ("call_id", "socket", "due_at", "period"), rows)
