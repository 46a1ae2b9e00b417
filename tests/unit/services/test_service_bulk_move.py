from typing import Any

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.model.calls.messages import Outgoing
from flowctl.services.control import Control
from flowctl.services.queues import bulk_move
from tests.support.stores import message


def test_bulk_move_runs_in_batches_and_reports_progress(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk_move, "SLICE", 4)
    broker = control.broker
    broker.declare([QueueSpec(name="a"), QueueSpec(name="b")])
    sent = [message(str(number), body=str(number).encode()) for number in range(10)]
    broker.publish([Outgoing(queue="a", message=item) for item in sent])
    received: list[Any] = []
    assert bulk_move.move_all(control, "a", "b", lambda *words: received.append(words)) == 10
    assert bulk_move.move_all(control, "a", "b") == 0
    assert [item.body for item in broker.peek("b")] == [item.body for item in sent]
    assert received == [(4, 10), (8, 10)]
