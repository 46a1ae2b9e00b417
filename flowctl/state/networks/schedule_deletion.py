"""Deletes schedules together with their due times."""

from typing import Any

from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database
from flowctl.state.db.rows import among, delete, select
from flowctl.state.db.traffic_tables import FireRow, ScheduleRow


def delete_schedules(database: Database, *where: Any) -> int:
    """Delete schedules with the due times of the run-time ones, and return their number."""
    # Locked first, so that the scheduler adds no due time meanwhile.
    ids = [
        id_
        for (id_,) in select(
            database, [ScheduleRow.id], *where, order=[ScheduleRow.id], locked=True
        )
    ]
    for chunk in chunks(ids):
        delete(database, FireRow, among(database, FireRow.schedule_id, chunk))
        delete(database, ScheduleRow, among(database, ScheduleRow.id, chunk))
    return len(ids)
