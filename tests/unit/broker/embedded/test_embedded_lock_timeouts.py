"""Another process locks the file of the embedded broker: who reads is served, who writes is told in time."""

import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.clock import LEAST, within
from flowctl.broker.base import QueueSpec
from flowctl.broker.embedded.broker import EmbeddedBroker
from flowctl.errors import BrokerUnavailable
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import TIMEOUT, outgoing


@pytest.fixture
def locked(tmp_path: Path) -> Iterator[Path]:
    """A file with a queue, a message that waits and one that is overdue, locked by another process."""
    path = tmp_path / "broker.db"
    broker = EmbeddedBroker(path)
    broker.declare([QueueSpec(name="q")])
    broker.publish([outgoing("q", "ready")])
    broker.close()
    delay_in_broker(f"embedded:///{path}", outgoing("q", "due", delay=0.001))
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    yield path
    other.execute("ROLLBACK")
    other.close()


@pytest.mark.slow
def test_locked_file_can_be_read_but_blocks_senders(locked: Path) -> None:
    broker = EmbeddedBroker(locked, connect_timeout=0.1)
    try:
        assert broker.depth(["q"])["q"].ready == 1
        assert [one.body for one in broker.peek("q")] == [b"ready"]
        with pytest.raises(BrokerUnavailable):
            broker.block_reason()
    finally:
        broker.close()


@pytest.mark.slow
def test_the_deadline_of_the_caller_ends_a_wait_for_the_file(locked: Path) -> None:
    broker = EmbeddedBroker(locked, connect_timeout=10 * TIMEOUT)
    began = broker._clock.monotonic()
    try:
        with within(0.1), pytest.raises(BrokerUnavailable):
            broker.publish([outgoing("q")], timeout=10 * TIMEOUT)
        assert LEAST <= broker._clock.monotonic() - began < TIMEOUT
    finally:
        broker.close()
