"""The state of a Postgres server and of its standbys.

Only the lag in `replicas` needs a right, `pg_read_all_stats`.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from flowctl.model.cluster.servers import PostgresState, Replica
from flowctl.state.backends.postgres import PostgresDriver
from flowctl.state.db.database import Repository, reading

_STATE = """
SELECT pg_is_in_recovery(), EXISTS (SELECT FROM pg_stat_wal_receiver),
    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
        - '0/0'::pg_lsn,
    extract(epoch from pg_postmaster_start_time())::text,
    current_setting('synchronous_standby_names') <> ''
        AND current_setting('synchronous_commit') NOT IN ('off', 'local'),
    (SELECT count(*) FROM pg_stat_replication),
    current_setting('flowctl.installed', TRUE) = 'on'
"""
# Neither a running backup nor a reader of a logical slot is a standby.
_REPLICAS = """
SELECT coalesce(host(client_addr), application_name), TRUE, pg_current_wal_lsn() - replay_lsn
FROM pg_stat_replication
WHERE (state IS NULL OR replay_lsn IS NOT NULL) AND application_name <> 'pg_basebackup'
    AND NOT EXISTS (
        SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical'
    )
UNION ALL
SELECT 'slot ' || slot_name, FALSE, NULL FROM pg_replication_slots
WHERE slot_type = 'physical' AND NOT active AND restart_lsn IS NOT NULL
ORDER BY 1
"""


class Replication(Repository):
    """The servers of a database on Postgres."""

    @reading
    def state(self) -> PostgresState:
        """Return the state of the server to which the store is connected."""
        return _state_of(self.database.execute(_STATE).fetchone())

    @reading
    def replicas(self) -> list[Replica]:
        """Return the standbys of that server, and the slots that wait for one."""
        return [
            Replica(name, is_connected, None if lag is None else max(0, int(lag)))
            for name, is_connected, lag in self.database.execute(_REPLICAS).fetchall()
        ]

    def readers(self) -> dict[tuple[str, int], Callable[[], PostgresState]]:
        """Return for each host and port of the URL a function that reads the state of its server.

        Each uses a separate connection, so any thread may call it. It raises `FlowError`.
        """
        driver = self.database.driver
        if not isinstance(driver, PostgresDriver):
            return {}
        return {server: partial(_read_state, driver, server) for server in driver.servers}


def _read_state(driver: PostgresDriver, server: tuple[str, int]) -> PostgresState:
    return _state_of(driver.query_server(server, _STATE))


def _state_of(row: Any) -> PostgresState:
    is_standby, is_receiving, position, started, is_synchronous, senders, is_installed = row
    return PostgresState(
        is_standby=is_standby,
        is_receiving=is_receiving,
        position=int(position or 0),
        started=started,
        is_synchronous=is_synchronous,
        senders=senders,
        is_installed=bool(is_installed),
    )
