"""An automatic backup is checked, recorded and expired, and `status` and `doctor` know its age."""

import shutil
import socket
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any, BinaryIO

import pytest

from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import InvalidInput, Refused, Unavailable
from flowctl.features.backup.rules import file_names
from flowctl.features.backup.services import automatic, backups, credentials, logins
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.monitoring.rules import backup_findings
from flowctl.features.monitoring.services import doctor, status
from flowctl.model.cluster.backups import AUTOMATIC, MANUAL, BackupRecord
from flowctl.model.cluster.hosts import Host
from flowctl.services.control import Control

NOW = datetime(2030, 1, 31, 12, tzinfo=UTC)
HOSTS = [Host(address="h1"), Host(address="me@h3")]


def record(hours: float | None, **fields: Any) -> BackupRecord:
    good_at = None if hours is None else NOW - timedelta(hours=hours)
    values = {"kind": AUTOMATIC, "host": "h3", "servers": "h1", "good_at": good_at} | fields
    return BackupRecord(since=NOW - timedelta(days=3), **values)


@pytest.fixture
def folder(control: Control, tmp_path: Path) -> Path:
    control.store.hosts.put(HOSTS)
    control.store.backups.put(record(None))
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def test_a_backup_is_recorded_and_replaces_only_expired_ones(
    control: Control, folder: Path
) -> None:
    recent, expired = (
        file_names.name_at(control.clock.now() - timedelta(days)) for days in (13, 15)
    )
    for name in (recent, expired, "notes.txt", "interrupted.partial"):
        (folder / name).touch()
    file = automatic.make(control, BackupJob(), folder)
    assert {path.name for path in folder.iterdir()} == {file.name, recent, "notes.txt"}
    assert file.stat().st_mode & 0o777 == 0o600
    last = status.read(control).backup
    assert last is not None
    assert last.file == str(file)
    (finding,) = (finding for finding in doctor.examine(control) if finding.check == "backups")
    assert (finding.grade, finding.text[-5:]) == ("ok", "on h3")


def test_a_backup_that_cannot_be_read_is_a_failure_and_the_last_good_one_stays(
    control: Control, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = backups.write_packed

    def lose_end(control: Control, stream: BinaryIO, *arguments: Any, **options: Any) -> None:
        write(control, stream, *arguments, **options)
        stream.truncate(stream.tell() - 4)

    monkeypatch.setattr(backups, "write_packed", lose_end)
    ancient = folder / file_names.name_at(control.clock.now() - timedelta(days=100))
    ancient.touch()
    with pytest.raises(InvalidInput, match="damaged or incomplete"):
        automatic.make(control, BackupJob(), folder)
    assert list(folder.glob("*.backup")) == [ancient]
    assert any("the automatic backup on h3 failed" in note for note in status.read(control).notes)


def test_a_backup_without_logins_is_kept_but_replaces_no_complete_one(
    control: Control, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key_file = folder.parent / "recovery.keys"
    job = BackupJob(public_key=credentials.create_key(key_file))
    complete = folder / file_names.name_at(control.clock.now() - timedelta(days=100))
    complete.touch()
    monkeypatch.setattr(type(control.store.dumps), "verifiers", lambda _dumps: {"ana": "SCRAM"})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{closed.getsockname()[1]}"
        users = RabbitAccounts("amqp://127.0.0.1", address)
        monkeypatch.setattr(logins, "_broker_users", lambda _control: users)
        for _ in range(2):  # the second finds that the complete one is not the newest
            with pytest.raises(Unavailable, match="not the passwords of accounts"):
                automatic.make(control, job, folder)
    assert complete.exists()
    summary = status.read(control)
    assert summary.backup is None
    assert any(f"does not answer at {address}" in note for note in summary.notes)
    newest = file_names.newest_first(file.name for file in folder.iterdir())[0]
    with (folder / newest).open("rb") as stream:
        encrypted = backups.contents(stream, "backup").header.credentials
    private_key = credentials.find_private_key(encrypted, key_file)
    assert credentials.decrypt(encrypted, private_key, credentials.Credentials).lacks_logins


def test_a_backup_does_not_fill_the_disk(
    control: Control, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _folder: SimpleNamespace(free=2**29))
    with pytest.raises(Unavailable, match="free, and a backup needs"):
        automatic.make(control, BackupJob(), folder)


def test_a_production_context_needs_a_backup(control: Control) -> None:
    def notes(control: Control) -> list[str]:
        return [note for note in status.read(control).notes if "backup" in note]

    production = replace(control, settings=replace(control.settings, production=True))
    assert notes(control) == []
    assert notes(production) == ["the cluster has no backup; run `flowctl backup FILE` every night"]
    backups.note_manual(control, control.clock.now(), "/backup")
    assert notes(production) == []


@pytest.mark.parametrize(
    ("records", "expected", "hours"),
    [
        ([record(25)], "", 25),
        ([record(27)], "the last good backup is 1d3h old, on h3", 27),
        ([record(27), record(1, kind=MANUAL)], "", 1),
        ([record(None)], "the cluster has no backup", 72),
        ([record(2, failure="no space")], "failed: no space", 2),
        ([record(2, host="h1", is_beside_servers=True)], "would be lost with the servers", 2),
        ([record(2, host="h2")], "since h2 was removed; flowctl host install HOST --servers h1", 2),
        ([record(None, host="")], "", None),
        ([], "the cluster has no backup; flowctl host install @all", None),
        ([record(27, kind=MANUAL)], "is 1d3h old", None),
    ],
)
def test_findings_and_the_age_for_the_alert(
    records: list[BackupRecord], expected: str, hours: int | None
) -> None:
    findings = list(backup_findings.of_backups(records, HOSTS, NOW, is_production=False))
    assert [expected in finding.sentence for finding in findings] == ([True] if expected else [])
    assert backup_findings.seconds_without_backup(records, NOW) == (hours and hours * 3600)


def test_only_the_recovery_key_decrypts_credentials(tmp_path: Path) -> None:
    own, other = tmp_path / "own", tmp_path / "other"
    credentials.create_key(own)
    encrypted = credentials.encrypt(["password"], credentials.create_key(own))
    credentials.create_key(other)
    with pytest.raises(Refused, match="does not contain it"):
        credentials.find_private_key(encrypted, other)
    # As a password manager on Windows may return it.
    own.write_bytes(own.read_text().replace("\n", "\r\n").encode("utf-8-sig"))
    private_key = credentials.find_private_key(encrypted, own)
    assert credentials.decrypt(encrypted, private_key, list[str]) == ["password"]


def test_recent_backups_stay_and_the_last_complete_one_of_each_day() -> None:
    def name(half_hours: int, *, lacks_logins: bool = False) -> str:
        moment = NOW - timedelta(minutes=30 * half_hours + 15)
        return file_names.name_at(moment, lacks_logins=lacks_logins)

    last_of_yesterday = 24
    names = {name(number, lacks_logins=number == last_of_yesterday) for number in range(1000)}

    kept = names - set(file_names.expired(names, NOW))

    earlier_days = range(last_of_yesterday + 48, 14 * 48, 48)
    assert kept == set(map(name, [0, 1, 2, 3, last_of_yesterday + 1, *earlier_days]))
