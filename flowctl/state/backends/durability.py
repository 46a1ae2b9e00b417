"""The settings of Postgres with which a crash or a failover loses commits."""

from __future__ import annotations

from typing import NamedTuple

from flowctl.state.db.database import Repository, reading

# Every role sees that a standby is connected, but not its state.
_SETTINGS = """
SELECT current_setting('synchronous_commit'), current_setting('synchronous_standby_names'),
    (SELECT count(*) FROM pg_stat_replication)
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
