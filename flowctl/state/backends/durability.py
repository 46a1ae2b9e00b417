"""The settings of Postgres with which a crash or a failover loses commits, and damaged pages."""

from typing import NamedTuple

from flowctl.state.db.database import Repository, reading

# Every role sees that a standby is connected, but not its state.
_SETTINGS = """
SELECT current_setting('synchronous_commit'), current_setting('synchronous_standby_names'),
    (SELECT count(*) FROM pg_stat_replication)
"""
# The row without a name is that of the catalogs that all databases share.
_CHECKSUM_FAILURES = """
SELECT coalesce(sum(checksum_failures), 0) FROM pg_stat_database
WHERE datname = current_database() OR datname IS NULL
"""


class CommitSettings(NamedTuple):
    """What a commit waits for."""

    synchronous_commit: str
    synchronous_standby_names: str
    standbys: int
    """Connections for replication, which may also be those of a running backup."""


class Durability(Repository):
    """The durability of commits."""

    @reading
    def settings(self) -> CommitSettings | None:
        """Return the settings for this account; None for SQLite."""
        if not self.database.driver.shared:
            return None
        return CommitSettings(*self.database.execute(_SETTINGS).fetchone())

    @reading
    def checksum_failures(self) -> int:
        """Return how often Postgres has read a damaged page; 0 without checksums, or for SQLite."""
        if not self.database.driver.shared:
            return 0
        return int(self.database.execute(_CHECKSUM_FAILURES).fetchone()[0])
