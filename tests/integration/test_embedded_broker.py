"""What only the embedded broker can suffer: its file, its disk, hung processes."""

import os
import signal
import sqlite3
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path

import pytest

from flowctl.broker.base import QueueSpec, Window
from flowctl.broker.embedded import delivery_thread, sessions
from flowctl.broker.embedded.broker import EmbeddedBroker
from flowctl.errors import BrokerUnavailable, PublishFailed
from tests.support.earlier_delays import delay_in_broker
from tests.support.freezing import freeze
from tests.support.inbox import (
    TIMEOUT,
    consume_into_inbox,
    depth,
    outgoing,
    publish,
    until,
    until_ready,
)
from tests.support.needs import need, need_root
from tests.support.programs import Program

Connect = Callable[..., EmbeddedBroker]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "broker.db"


@pytest.fixture
def connect(path: Path) -> Iterator[Connect]:
    brokers: list[EmbeddedBroker] = []

    def make(at: Path = path) -> EmbeddedBroker:
        brokers.append(EmbeddedBroker(at, name=f"test-{len(brokers)}"))
        return brokers[-1]

    yield make
    for broker in brokers:
        broker.close()


@pytest.fixture
def broker(connect: Connect) -> EmbeddedBroker:
    broker = connect()
    broker.declare([QueueSpec(name="q")])
    return broker


@pytest.fixture
def short_lease(monkeypatch: pytest.MonkeyPatch) -> str:
    """Seconds of a lease in this process and, by the variable LEASE, in programs."""
    monkeypatch.setattr(sessions, "LEASE", 6.0)
    monkeypatch.setattr(sessions, "RENEW", 0.5)
    return "6.0"


@pytest.mark.slow
def test_waiting_messages_count_as_redelivered_after_a_power_cut(
    broker: EmbeddedBroker, path: Path
) -> None:
    """The reservation of any of them may have been undone."""
    broker.declare([QueueSpec(name="other")])
    publish(broker, "q", 3)
    publish(broker, "other", 1)
    program = Program("hold", f"embedded:///{path}", "q", "1")
    try:
        program.wait_lines("got", 1)
    finally:
        program.kill()
    (lock,) = sessions.sessions_folder(path).glob("*.lock")
    lock.write_text("an earlier boot")

    for queue, flags in (("q", [True] * 3), ("other", [False])):
        with consume_into_inbox(broker, queue) as inbox:
            inbox.wait(len(flags))
        assert [delivery.redelivered for delivery in inbox.all] == flags


@pytest.mark.slow
@pytest.mark.parametrize("is_recorded", [False, True])
def test_acknowledgements_are_synced_soon_unless_the_receiver_records_its_calls(
    broker: EmbeddedBroker, monkeypatch: pytest.MonkeyPatch, is_recorded: bool
) -> None:
    monkeypatch.setattr("flowctl.broker.embedded.consumers.RECORDED_SYNC_DELAY", 3600.0)
    monkeypatch.setattr(sessions, "RENEW", 3600.0)
    with consume_into_inbox(broker, "q") as inbox:
        inbox.subscription.window(Window(5, is_recorded=is_recorded))
        publish(broker, "q", 1)
        inbox.wait(1)
        inbox.subscription.flush()

        synced = threading.Event()
        monkeypatch.setattr(os, "fdatasync", lambda _number: synced.set())
        inbox.subscription.ack([inbox.all[0].tag])
        assert synced.wait(0.2 if is_recorded else TIMEOUT) is not is_recorded


def test_only_the_owner_can_read_the_file(broker: EmbeddedBroker, path: Path) -> None:
    with consume_into_inbox(broker, "q"):
        publish(broker, "q", 1)
        found = [path, *path.parent.glob("broker.db*"), *path.parent.glob("*.sessions/*")]
        assert len(found) >= 4
        assert [file for file in found if stat.S_IMODE(file.stat().st_mode) & 0o077] == []


def test_only_the_file_and_two_locks_are_created(broker: EmbeddedBroker, path: Path) -> None:
    with consume_into_inbox(broker, "q"):
        publish(broker, "q", 1)
    broker.close()
    files = sorted(file.name for file in path.parent.rglob("*"))
    assert files == ["broker.db", "broker.db.sessions", "turn", "write"]


def test_publish_is_confirmed_only_after_the_disk_write(
    broker: EmbeddedBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    notifications: list[bool] = []
    futures: list[Future[None]] = []
    reached, go_on = threading.Event(), threading.Event()
    sync = os.fdatasync

    def slow(number: int) -> None:
        reached.set()
        assert go_on.wait(TIMEOUT)
        notifications.append(futures[0].done())
        sync(number)

    monkeypatch.setattr(os, "fdatasync", slow)
    futures.append(broker.publish_soon([outgoing("q")]))
    assert reached.wait(TIMEOUT)
    # Others can work meanwhile, and see it.
    assert depth(broker, "q").ready == 1
    go_on.set()
    futures[0].result(TIMEOUT)
    assert notifications == [False]


def test_reopening_keeps_the_locks_of_existing_users(
    broker: EmbeddedBroker, connect: Connect, path: Path
) -> None:
    publish(broker, "q", 1)
    assert connect().queues() == ["q"]
    # Another process that comes and goes is not the last one, so it may not remove the log.
    script = "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.execute('SELECT 1 FROM queue'); c.close()"
    subprocess.run([sys.executable, "-c", script, str(path)], check=True)
    assert path.with_name("broker.db-wal").exists()
    publish(broker, "q", 1, start=1)
    assert [one.body for one in connect().peek("q")] == [b"0", b"1"]


def test_file_can_be_created_concurrently(path: Path, connect: Connect) -> None:
    brokers = [connect() for _ in range(8)]
    threads = [
        threading.Thread(target=broker.declare, args=([QueueSpec(name="q")],)) for broker in brokers
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert brokers[0].queues() == ["q"]


def test_hung_consumer_loses_its_messages_and_its_tags_become_invalid(
    broker: EmbeddedBroker, path: Path, short_lease: str
) -> None:
    bodies = publish(broker, "q", 5)
    program = Program("hold", f"embedded:///{path}", "q", "10", LEASE=short_lease)
    try:
        program.wait_lines("got", 5)
        freeze(program.pid)
        with consume_into_inbox(broker, "q") as inbox:
            inbox.wait(5)
            assert sorted(inbox.bodies()) == bodies
            assert {one.redelivered for one in inbox.all} == {True}
            program.signal(signal.SIGCONT)
            assert program.wait_lines("state", 2) == ["False", "True"]
            inbox.ack_all()
            until(lambda: depth(broker, "q").unacked == 0)
        # It is back: what is published now may go to it.
        publish(broker, "q", 1, start=9)
        assert program.wait_lines("got", 6)[5] == "9"
    finally:
        program.kill()


def test_pause_shorter_than_the_lease_loses_nothing(broker: EmbeddedBroker, path: Path) -> None:
    publish(broker, "q", 1)
    program = Program("hold", f"embedded:///{path}", "q", "10", LEASE="600")
    try:
        program.wait_lines("got", 1)
        freeze(program.pid)
        with consume_into_inbox(broker, "q") as inbox:
            publish(broker, "q", 1, start=1)
            inbox.wait_body("1")
            program.signal(signal.SIGCONT)
            inbox.ack_all()
            until(lambda: depth(broker, "q").ready == 0)
        assert inbox.bodies() == ["1"]
        assert program.lines_after("state") == []
        assert depth(broker, "q").unacked == 1
    finally:
        program.kill()


def test_deleted_file_is_recreated_and_consumers_continue(
    broker: EmbeddedBroker, connect: Connect, path: Path
) -> None:
    publish(broker, "q", 1)
    with consume_into_inbox(broker, "q") as inbox:
        (old,) = inbox.wait(1)
        for file in path.parent.glob("broker.db*"):
            if file.is_file():
                file.unlink()
        inbox.wait_state(True)
        publish(broker, "q", 1, start=1)
        inbox.wait_body("1")
        # The old tag means nothing in the new file.
        inbox.subscription_when_ready().ack([old.tag])
        publish(connect(), "q", 1, start=2)
        inbox.wait_body("2")
    until_ready(broker, "q", 2)


def test_unreadable_message_is_delivered_as_malformed(broker: EmbeddedBroker, path: Path) -> None:
    publish(broker, "q", 3)
    spoil(path, "UPDATE content SET properties = x'00ff' WHERE id = 1")
    spoil(
        path,
        """UPDATE content SET properties = '{"headers": {"x-fc-hops": "many"}}' WHERE id = 2""",
    )
    assert [one.body for one in broker.peek("q")] == [b"0", b"1", b"2"]
    with consume_into_inbox(broker, "q", ack=True) as inbox:
        inbox.wait(1)
        broken = inbox.wait_broken(2)
    assert [(one.queue, one.body) for one in broken] == [("q", b"0"), ("q", b"1")]
    assert all(one.reason for one in broken)
    assert depth(broker, "q").ready == 0


def spoil(path: Path, statement: str) -> None:
    connection = sqlite3.connect(path, isolation_level=None)
    connection.execute(statement)
    connection.close()


def test_non_database_file_is_reported(connect: Connect, tmp_path: Path) -> None:
    other = tmp_path / "other.db"
    other.write_text("This is a letter, not a database. " * 50)
    with pytest.raises(BrokerUnavailable, match="not a database") as failure:
        connect(other).check()
    assert "move that file away" in failure.value.remedy
    assert other.read_text().startswith("This is a letter")


def test_file_of_another_version_is_reported(
    broker: EmbeddedBroker, connect: Connect, path: Path
) -> None:
    broker.close()
    spoil(path, "PRAGMA user_version = 99")
    with pytest.raises(BrokerUnavailable, match="another version"):
        connect().check()


def test_uncreatable_folder_is_reported(connect: Connect, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(BrokerUnavailable, match="embedded broker"):
        connect(tmp_path / "file" / "broker.db").check()


def test_locked_file_is_unavailable_until_unlocked(broker: EmbeddedBroker, path: Path) -> None:
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    with pytest.raises(BrokerUnavailable):
        broker.publish([outgoing("q", "lost")], timeout=0.2)
    late = broker.publish_soon([outgoing("q", "late")])
    other.execute("COMMIT")
    other.close()
    late.result(TIMEOUT)
    # What was told to be unavailable did not come through the back door.
    assert [one.body for one in broker.peek("q")] == [b"late"]


def test_acknowledgements_wait_until_the_file_is_free(broker: EmbeddedBroker, path: Path) -> None:
    publish(broker, "q", 3)
    with consume_into_inbox(broker, "q") as inbox:
        inbox.wait(3)
        other = sqlite3.connect(path, isolation_level=None)
        other.execute("BEGIN IMMEDIATE")
        inbox.ack_all()
        with pytest.raises(BrokerUnavailable):
            broker.publish([outgoing("q")], timeout=1.5)
        other.execute("COMMIT")
        other.close()
        until(lambda: depth(broker, "q").unacked == 0)
    assert depth(broker, "q").ready == 0


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "small"
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(folder)]
    need_root()
    done = subprocess.run(mount, check=False, capture_output=True)
    need(done.returncode == 0, "the right to mount a file system", "")
    yield folder
    subprocess.run(["umount", "-l", str(folder)], check=True)


def test_a_full_disk_refuses_and_recovers(connect: Connect, small_disk: Path) -> None:
    broker = connect(small_disk / "broker.db")
    broker.declare([QueueSpec(name="q")])
    with consume_into_inbox(broker, "q", prefetch=3) as inbox:
        confirmed = publish(broker, "q", 3)
        inbox.wait(3)
        with pytest.raises(BrokerUnavailable, match="full") as failure:
            publish(broker, "q", 20, start=3) + [publish_big(broker) for _ in range(20)]
        assert "space" in failure.value.remedy
        # What was confirmed can be read, and done with, though the disk is full.
        assert len(broker.peek("q")) >= 20
        inbox.ack_all()
        until(lambda: depth(broker, "q").unacked == 3 and len(inbox.all) == 6)
    assert set(confirmed) <= set(inbox.bodies())


def publish_big(broker: EmbeddedBroker) -> None:
    broker.publish([outgoing("q", b"x" * 100_000)])


def test_idle_waiting_is_cheap(broker: EmbeddedBroker) -> None:
    with consume_into_inbox(broker, "q") as inbox:
        publish(broker, "q", 1)
        inbox.wait(1)
        before = busy("test-0-")
        threading.Event().wait(3.0)
        used = busy("test-0-") - before
    assert 0 < used < 0.005 * 3.0


def busy(name: str) -> float:
    """Return how many seconds the threads whose names begin so have worked; others do not count."""
    clocks = [
        time.pthread_getcpuclockid(item.ident)
        for item in threading.enumerate()
        if item.name.startswith(name) and item.ident
    ]
    return sum(map(time.clock_gettime, clocks))


def test_failed_operation_does_not_affect_others(broker: EmbeddedBroker) -> None:
    odd = outgoing("\ud800")
    futures = [broker.publish_soon([one]) for one in (outgoing("q"), odd, outgoing("q"))]
    assert isinstance(futures[1].exception(TIMEOUT), UnicodeEncodeError | PublishFailed)
    assert (futures[0].result(TIMEOUT), futures[2].result(TIMEOUT)) == (None, None)
    assert depth(broker, "q").ready == 2


def test_a_long_body_is_not_copied_by_each_delivery(broker: EmbeddedBroker, path: Path) -> None:
    broker.publish([outgoing("q", b"x" * 8_000_000)])
    for _ in range(3):
        with consume_into_inbox(broker, "q") as inbox:
            inbox.wait(1)
    # The log of writes holds the body once, not once a delivery.
    assert path.with_name("broker.db-wal").stat().st_size < 17_000_000


def test_drained_backlog_frees_disk_space(
    broker: EmbeddedBroker, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(delivery_thread, "MAX_FREE_PAGES", 100)
    for _ in range(10):
        broker.publish([outgoing("q", b"x" * 10_000) for _ in range(100)])
    assert broker.purge("q") == 1000
    with consume_into_inbox(broker, "q"):
        until(lambda: pages(path) < 200)


def pages(path: Path) -> int:
    connection = sqlite3.connect(path)
    count = int(connection.execute("PRAGMA page_count").fetchone()[0])
    connection.close()
    return count


def test_counters_match_the_rows_after_all_operations(
    broker: EmbeddedBroker, connect: Connect, path: Path
) -> None:
    broker.declare([QueueSpec(name="t", ttl=0.1, dead_letter="d"), QueueSpec(name="d")])
    other = connect()
    with (
        consume_into_inbox(other, "q", "d", prefetch=7, ack=True),
        consume_into_inbox(broker, "q", prefetch=3) as held,
    ):
        for number in range(20):
            publish(broker, "q", 5, start=number * 5)
            broker.publish([outgoing("t")])
            late = outgoing("q", delay=0.05), outgoing("q", delay=60.0)
            delay_in_broker(f"embedded:///{path}", *late)
            other.move("q", "t", limit=2)
            held.subscription_when_ready().nack([one.tag for one in held.all[-2:]])
            broker.purge("t")
        until(lambda: depth(broker, "q").ready == 0)
    counted = "SELECT name, ready, unacked, delayed FROM queue ORDER BY name"
    found = """
        SELECT name, coalesce(sum(owner = 0), 0), coalesce(sum(owner > 0), 0),
            coalesce(sum(owner = -1), 0)
        FROM queue LEFT JOIN message ON queue.id = message.queue GROUP BY name ORDER BY name
    """
    broker.close()
    other.close()
    connection = sqlite3.connect(path)
    assert connection.execute(counted).fetchall() == connection.execute(found).fetchall()
    orphans = "SELECT count(*) FROM content WHERE id NOT IN (SELECT id FROM message)"
    assert connection.execute(orphans).fetchone() == (0,)
    connection.close()


def test_a_message_is_kept_as_it_is_where_it_cannot_be_marked(
    broker: EmbeddedBroker, path: Path
) -> None:
    broker.declare([QueueSpec(name="t", ttl=2.0, dead_letter="d"), QueueSpec(name="d")])
    broker.publish([outgoing("t", "odd")])
    spoil(path, "UPDATE content SET properties = '{\"headers\": 5}'")
    until_ready(broker, "d", 1)
    assert broker.peek("d")[0].body == b"odd"
