"""The thread that delivers, where the file cannot be written."""

from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from flowctl.base.clock import SystemClock
from flowctl.broker.embedded.delivery_thread import DeliveryThread
from flowctl.broker.embedded.reader import Reader
from flowctl.errors import BrokerUnavailable


def test_rejected_due_work_waits_for_the_next_tick(tmp_path: Path) -> None:
    requests: list[Future[None]] = []

    def submit(*_work: object) -> Future[None]:
        requests.append(Future())
        return requests[-1]

    writer: Any = SimpleNamespace(submit=submit)
    path = tmp_path / "broker.db"
    keeper = DeliveryThread(path, writer, Reader(path), SystemClock(), "test")
    keeper.consumers.due = 1.0
    keeper._process_due()
    requests[0].set_exception(BrokerUnavailable("the disk is full"))
    keeper._check_due = lambda: setattr(keeper.consumers, "due", 1.0)  # type: ignore[method-assign]
    keeper._process_due()
    assert len(requests) == 1
    keeper._check_due()
    keeper._process_due()
    assert len(requests) == 2
    keeper.close()
