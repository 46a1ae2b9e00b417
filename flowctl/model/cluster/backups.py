"""What a cluster knows about its backups."""

from collections.abc import Iterable
from datetime import datetime, timedelta

from msgspec import Struct

AUTOMATIC = "nightly"
MANUAL = "manual"
"""The kinds of backups: those of the timer of `flowctl host install`, and of `flowctl backup`."""
KEPT = timedelta(days=14)
"""The age at which the last automatic backup of a day is deleted, unless there is no later one."""
ALL_KEPT = timedelta(hours=2)
"""The age at which the other automatic backups are deleted."""
MISSED = timedelta(hours=2)
"""The age of the last backup that shows that several automatic ones were missed."""
OVERDUE = timedelta(hours=26)
"""The age of the last backup that shows that a whole day was missed."""


class BackupRecord(Struct, frozen=True, kw_only=True):
    """The last good backup of one kind; for automatic ones also how they are made."""

    kind: str
    host: str = ""
    """The host that makes them; empty if automatic ones are turned off."""
    bucket: str = ""
    """The URL of the bucket that gets them; empty if the host keeps them."""
    servers: str = ""
    """The host of the servers, if flowctl has installed these."""
    is_beside_servers: bool = False
    """Whether the loss of that host would be the loss of the backups, too."""
    key_id: str = ""
    """The recovery key that decrypts their credentials; empty if they have none."""
    since: datetime
    """When they were set up."""
    good_at: datetime | None = None
    """The time of the last good one."""
    file: str = ""
    """Its path or URL."""
    failure: str = ""
    """Why the last attempt failed; empty if it succeeded."""

    @property
    def place(self) -> str:
        """Where they are, such as `on h3`."""
        return f"in {self.bucket.partition('?')[0]}" if self.bucket else f"on {self.host}"


def automatic_of(records: Iterable[BackupRecord]) -> BackupRecord | None:
    """Return the record of the automatic backups; None if they were never set up."""
    return next((record for record in records if record.kind == AUTOMATIC), None)


def last_good(records: Iterable[BackupRecord]) -> BackupRecord | None:
    """Return the record with the newest good backup; None if there is no backup."""
    by_time = {record.good_at: record for record in records if record.good_at}
    return by_time[max(by_time)] if by_time else None
