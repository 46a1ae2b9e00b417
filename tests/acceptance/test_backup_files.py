"""Files of backups: what they contain, who can read them, and which ones are refused."""

import gzip
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.command import Command

RECIPE = """
version: 1
network: shop
processors:
  price: {source: {code: "def total(n): return n"}, sockets: {total: total}}
"""
RELEASED = Path(__file__).parents[1] / "released" / "sqlite.sql"


@pytest.fixture
def other(tmp_path: Path) -> Iterator[Command]:
    """A second home, without a database."""
    command = Command(tmp_path / "other")
    yield command
    command.close()


@pytest.fixture
def backup(fresh: Command, tmp_path: Path) -> Path:
    """A backup of one network with two waiting messages."""
    fresh.ok("apply", "-", stdin=RECIPE)
    fresh.ok("send", "price.total", "7")
    fresh.ok("send", "price.total", "8", "--delay", "1h")
    file = tmp_path / "shop.backup"
    answer = fresh.ok("backup", str(file))
    assert "1 network, 0 calls, 2 messages" in answer.err
    return file


def test_backup_is_private_and_lists_its_contents(fresh: Command, backup: Path) -> None:
    assert backup.stat().st_mode & 0o777 == 0o600
    assert [path.name for path in backup.parent.glob("*.partial")] == []
    found = fresh.ok("recover", str(backup), "--dry-run", "-o", "json").json
    assert (found["networks"], found["messages"]) == (["shop"], 2)
    assert found["queues"] == {"shop.price.total": 2}
    assert "2 in 1 queue" in fresh.ok("recover", str(backup), "--dry-run").out


def test_a_backup_can_be_piped(fresh: Command, backup: Path, other: Command) -> None:
    # Text streams of tests cannot carry compressed data.
    plain = gzip.decompress(backup.read_bytes()).decode()
    other.ok("recover", "-", stdin=plain)
    assert (
        other.ok("ls", "processors", "-o", "name").out
        == fresh.ok("ls", "processors", "-o", "name").out
    )


def test_content_is_deleted_only_on_request(fresh: Command, backup: Path) -> None:
    fresh.ok("send", "price.total", "9")
    fresh.ok("add", "processor", "later", "--command", "cat")
    refused = fresh("recover", str(backup))
    assert refused.code
    assert "is not empty" in refused.err
    unconfirmed = fresh("recover", str(backup), "--replace")
    assert unconfirmed.code
    assert "Delete 1 network, 0 calls and" in unconfirmed.err
    assert len(fresh.ok("ls", "processors", "-o", "jsonl").out.splitlines()) == 2
    for _ in range(2):  # an interrupted restoration is repeated
        fresh.ok("recover", str(backup), "--replace", "-y")
    assert fresh.ok("ls", "processors", "-o", "jsonl").json["name"] == "price"
    # The scheduler sends the messages of the backup; those of the former queues are deleted.
    (delayed,) = fresh.ok("queue", "peek", "price.total", "-o", "json").json["items"]
    assert (delayed["body"], bool(delayed["delayed_until"])) == (8, True)


def test_messages_of_another_cluster_are_not_mixed_in(
    fresh: Command, backup: Path, other: Command
) -> None:
    other.ok("apply", "-", stdin=RECIPE)
    other.ok("send", "price.total", "1")
    other.ok("db", "drop", "-y")
    refused = other("recover", str(backup))
    assert refused.code
    assert "the broker is not empty: 1 message in shop.price.total" in refused.err


def test_daemons_must_be_stopped(fresh: Command, backup: Path) -> None:
    fresh.ok("up", "-d")
    for confirmed in ((), ("-y",)):
        refused = fresh("recover", str(backup), "--replace", *confirmed)
        assert refused.code
        assert "daemons are running: scheduler" in refused.err
    fresh.ok("down")
    fresh.ok("recover", str(backup), "--replace", "-y")


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda data: data[:-9], "is damaged or incomplete"),
        (lambda data: data[: len(data) // 2], "is damaged or incomplete"),
        (lambda data: data[:500] + b"\0\0\0\0" + data[504:], "nothing was"),
        (lambda data: b"", "it is empty"),
        (lambda data: b"name,socket\n", "not a line of `flowctl db dump`"),
        (lambda data: gzip.compress(b'{"dump":1,"schema":999}\n'), "schema version 999"),
        (lambda data: gzip.compress(b'{"dump":99,"schema":1}\n'), "upgrade flowctl"),
    ],
)
def test_a_damaged_or_foreign_file_changes_nothing(
    damage: object, message: str, backup: Path, other: Command
) -> None:
    backup.write_bytes(damage(backup.read_bytes()))
    for options in ((), ("--dry-run",)):
        refused = other("recover", str(backup), *options)
        assert refused.code
        assert message in refused.err
    assert other.ok("ls", "networks", "-o", "json").json["items"] == []


def test_a_store_of_the_release_is_restored_after_its_migration(
    fresh: Command, other: Command, tmp_path: Path
) -> None:
    state = fresh.home / "data" / "state.db"
    state.parent.mkdir(parents=True)
    with closing(sqlite3.connect(state)) as connection:
        connection.executescript(RELEASED.read_text())
    fresh.ok("db", "migrate")
    file = tmp_path / "released.backup"
    fresh.ok("backup", str(file))
    other.ok("recover", str(file))
    for kind in ("calls", "processors", "changes"):
        listing = ("ls", kind, "-o", "json")
        assert other.ok(*listing).json["items"] == fresh.ok(*listing).json["items"]


def test_a_dump_of_the_database_is_restored(fresh: Command, backup: Path, other: Command) -> None:
    dump = backup.with_suffix(".dump")
    fresh.ok("db", "dump", "--out", str(dump))
    other.ok("recover", str(dump))
    assert other.ok("ls", "processors", "-o", "jsonl").json["name"] == "price"
    assert "dump without messages" in other.ok("recover", str(dump), "--dry-run").out


def test_a_wrong_name_is_explained(fresh: Command) -> None:
    for command, remedy in (("restore", "shop@NUMBER"), ("recover", "a version such as shop@12")):
        answer = fresh(command, "shop")
        assert answer.code
        assert remedy in answer.err
