"""`doctor` names the settings of Postgres with which results can be lost, and damaged pages."""

from contextlib import closing
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from flowctl.base.config.settings import load
from flowctl.features.monitoring.services import doctor
from flowctl.model.cluster.findings import Finding
from flowctl.services.control import open_control
from tests.servers.postgres import PostgresServer
from tests.support.cluster import until


def examine(home: Path, url: str, check: str) -> list[Finding]:
    settings = load({"FLOWCTL_HOME": str(home), "FLOWCTL_STATE": url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        return [finding for finding in doctor.examine(control) if finding.check == check]


def losses(home: Path, url: str) -> list[str]:
    return [finding.text for finding in examine(home, url, "durability")]


def test_an_asynchronous_standby_is_named(tmp_path: Path, postgres_empty_url: str) -> None:
    assert losses(tmp_path, postgres_empty_url) == []
    with closing(
        psycopg2.connect(postgres_empty_url, connection_factory=PhysicalReplicationConnection)
    ):
        (text,) = losses(tmp_path, postgres_empty_url)
    assert text.startswith("Postgres replicates asynchronously")


def test_asynchronous_commits_are_named(tmp_path: Path, postgres_empty_url: str) -> None:
    with closing(psycopg2.connect(postgres_empty_url)) as server, server.cursor() as cursor:
        cursor.execute(f'ALTER DATABASE "{server.info.dbname}" SET synchronous_commit = off')
        server.commit()
    (text,) = losses(tmp_path, postgres_empty_url)
    assert text.startswith("synchronous_commit is off")


def test_a_damaged_page_that_postgres_has_read_is_named(tmp_path: Path) -> None:
    with closing(PostgresServer(has_checksums=True)) as server:
        server.start()
        url = server.migrated_database()
        database = url.rpartition("/")[2]
        assert [finding.grade for finding in examine(tmp_path, url, "database")] == ["ok"]

        server.query("CREATE TABLE other AS SELECT 1 AS number", database=database)
        file = server.query("SELECT pg_relation_filepath('other')", database=database)
        server.stop()
        with (server.folder / "data" / file).open("r+b") as table:
            table.seek(4096)
            table.write(b"damage")

        server.start()
        with pytest.raises(AssertionError, match="invalid page"):
            server.query("SELECT * FROM other", database=database)
        failures = "SELECT sum(checksum_failures) FROM pg_stat_database"
        until(lambda: server.query(failures) != "0", "Postgres counts the failure")

        (finding,) = examine(tmp_path, url, "database")
        assert (finding.grade, finding.text) == ("warn", "Postgres has read a damaged page 1 time")
