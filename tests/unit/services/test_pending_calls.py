"""A reply wakes the threads that wait for its call."""

from concurrent.futures import ThreadPoolExecutor
from typing import cast

import pytest

from flowctl.base.system.backoff import Backoff
from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.calls import replies
from flowctl.services.control import Control
from tests.support.cluster import until

ANSWER = Answer(
    id=CallId("c1"), socket=SocketName("p.f"), status=CallStatus.FINISHED, result=Value(b"1")
)
NO_CONTROL = cast("Control", None)
"""A complete reply needs no database."""


def test_replies_wake_every_waiting_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replies, "SLOW_POLL", Backoff(20.0, 20.0))
    pending = replies.PendingCall([ANSWER.id], expects_reply=True)
    with ThreadPoolExecutor(3) as pool:
        waits = [pool.submit(pending.wait, NO_CONTROL) for _ in range(3)]
        until(lambda: len(pending._wakes) == 3, "all threads wait")
        pending.receive(ANSWER)
        pending.receive(ANSWER)
        assert [wait.result(10) for wait in waits] == [ANSWER] * 3
    assert pending._wakes == []


def test_pause_tells_whether_the_reply_has_arrived() -> None:
    pending = replies.PendingCall([ANSWER.id], expects_reply=True)
    assert not pending.pause()
    pending.receive(ANSWER)
    assert pending.pause()
