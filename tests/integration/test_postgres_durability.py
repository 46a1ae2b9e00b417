"""`doctor` names the settings of Postgres with which results can be lost."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import psycopg2
from psycopg2.extras import PhysicalReplicationConnection

from flowctl.base.config.settings import load
from flowctl.features.monitoring.services import doctor
from flowctl.services.control import open_control


def losses(home: Path, url: str) -> list[str]:
    settings = load({"FLOWCTL_HOME": str(home), "FLOWCTL_STATE": url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        return [item.text for item in doctor.examine(control) if item.check == "durability"]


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
