"""The log of a scheduler says why an account gets no answer."""

from __future__ import annotations

import pytest

from flowctl.errors import SchemaMismatch
from flowctl.services.control import Control
from schedulerd.queues.queue_requests import QueueRequests
from tests import stores


def test_an_answer_that_cannot_be_stored_is_logged(
    control: Control, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(_id: str, _body: str) -> None:
        raise SchemaMismatch(21, 20)

    monkeypatch.setattr(control.store.queue_requests, "answer", refuse)
    request = '{"act": "peek", "network": "shop", "queues": ["shop.a.b"]}'
    made = control.store.queue_requests.put(request, stores.NOON.replace(year=9999))
    leader = QueueRequests(control)
    assert leader.run() == 1
    leader.finish(60)
    assert not leader.is_late, "another attempt would fail, too"
    assert f"cannot answer request {made}" in caplog.text
