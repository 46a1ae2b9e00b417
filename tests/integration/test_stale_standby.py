"""The script of a member's timer, on a real primary and standby; only `patronictl` is replaced."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.features.hosts.rules.servers.configuration import POSTGRES_PORT
from flowctl.features.hosts.rules.servers.member_settings import COPY_STALE_STANDBY
from tests.servers.postgres import PostgresServer, programs
from tests.support.cluster import until

COPY = "patronictl -c FILE reinit --force flowctl h2"
RENEWAL = "the replication slot of this standby was lost"
# The rights that Patroni gives the role of the standbys.
ROLE = """
CREATE ROLE patroni LOGIN REPLICATION;
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean) TO patroni
"""


@pytest.fixture
def primary() -> Iterator[PostgresServer]:
    with closing(PostgresServer()) as server:
        server.options["max_slot_wal_keep_size"] = "16MB"
        server.start()
        server.query(ROLE)
        for slot in ("h2", "h3"):
            server.query(f"SELECT pg_create_physical_replication_slot('{slot}', true)")
        yield server


def standby_of(primary: PostgresServer) -> closing[PostgresServer]:
    """Return a new copy that has not started."""
    standby = PostgresServer(primary=primary)
    standby.options["primary_conninfo"] = f"host=127.0.0.1 port={primary.port} user=patroni"
    standby.options["primary_slot_name"] = "h2"
    standby.options["wal_retrieve_retry_interval"] = "1s"
    return closing(standby)


def remove_old_changes(primary: PostgresServer) -> None:
    for _ in range(4):
        primary.query("SELECT txid_current(), pg_switch_wal()")
    primary.query("CHECKPOINT")


def lost_slots(primary: PostgresServer) -> list[str]:
    lost = "SELECT slot_name FROM pg_replication_slots WHERE wal_status = 'lost' ORDER BY 1"
    return primary.query(lost).split()


def run_timer(member: PostgresServer, folder: Path) -> str:
    """Return the output of the script on the host of a server."""
    for name, command in {
        "runuser": 'shift 3; exec "$@"',
        "patronictl": 'echo patronictl "$@"',
    }.items():
        (folder / name).write_text(f"#!/bin/sh\n{command}\n")
        (folder / name).chmod(0o755)

    script = COPY_STALE_STANDBY.replace(f"port={POSTGRES_PORT}", f"port={member.port}")
    variables = {
        "PATH": f"{folder}:{programs()}:{os.defpath}",
        "PGHOST": str(member.folder),
        "PGUSER": "flow",
        "PGDATABASE": "postgres",
    }
    return subprocess.check_output(
        ["sh", "-c", script, "sh", "FILE", "h2"], env=variables, text=True
    )


def await_failed_attempt(standby: PostgresServer) -> None:
    waits = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'"
    until(lambda: standby.query(waits) == "RecoveryRetrieveRetryInterval", "a failed attempt")


def test_a_standby_whose_changes_are_removed_is_copied(
    primary: PostgresServer, tmp_path: Path
) -> None:
    with standby_of(primary) as stale:
        remove_old_changes(primary)
        assert lost_slots(primary) == ["h2", "h3"]
        assert run_timer(stale, tmp_path) == run_timer(primary, tmp_path) == ""

        stale.start()
        output = until(lambda: run_timer(stale, tmp_path), "the script acts")
        assert RENEWAL in output
        assert COPY in output
        assert "h3" in lost_slots(primary)

        # A slot that Patroni has created again is not lost, until the standby reports its position.
        stale.stop()
        primary.query("ALTER ROLE patroni NOREPLICATION")
        primary.query("SELECT pg_drop_replication_slot('h2')")
        primary.query("SELECT pg_create_physical_replication_slot('h2', true)")

        stale.start()
        output = until(lambda: run_timer(stale, tmp_path), "the script acts again")
        assert RENEWAL not in output
        assert COPY in output


def test_a_new_copy_with_a_lost_slot_follows_without_another_copy(
    primary: PostgresServer, tmp_path: Path
) -> None:
    remove_old_changes(primary)
    assert lost_slots(primary) == ["h2", "h3"]
    primary.query("ALTER ROLE patroni NOREPLICATION")

    with standby_of(primary) as standby:
        primary.query("SELECT txid_current(), pg_switch_wal()")
        standby.start()
        await_failed_attempt(standby)
        assert COPY not in run_timer(standby, tmp_path)

        def follows() -> bool:
            assert COPY not in run_timer(standby, tmp_path)
            return primary.query("SELECT state FROM pg_stat_replication") == "streaming"

        # Before Postgres 18, the standby can also use its lost slot.
        primary.query("ALTER ROLE patroni REPLICATION")
        until(follows, "the standby follows")
        assert lost_slots(primary) == ["h3"]

        primary.stop()
        await_failed_attempt(standby)
        assert run_timer(standby, tmp_path) == ""
