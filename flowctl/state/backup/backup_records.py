"""The records of backups, one for each kind."""

from datetime import datetime

from msgspec import structs

from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.rows import delete, insert, load, update
from flowctl.state.db.tables import BackupRow

_IS_AUTOMATIC = BackupRow.kind == AUTOMATIC


class BackupRecords(Repository):
    """When the last good backups were made, and how the automatic ones are set up."""

    @reading
    def records(self) -> list[BackupRecord]:
        """Return the records of all kinds."""
        return load(self.database, BackupRecord, BackupRow, order=[BackupRow.kind])

    @writing
    def put(self, record: BackupRecord) -> None:
        """Add a record, or replace that of its kind."""
        delete(self.database, BackupRow, BackupRow.kind == record.kind)
        insert(self.database, BackupRow, [structs.asdict(record)])

    @writing
    def note_success(self, at: datetime, file: str) -> None:
        """Record a good automatic backup."""
        update(self.database, BackupRow, [_IS_AUTOMATIC], good_at=at, file=file, failure="")

    @writing
    def note_failure(self, failure: str) -> None:
        """Record why an automatic backup has failed."""
        update(self.database, BackupRow, [_IS_AUTOMATIC], failure=failure)
