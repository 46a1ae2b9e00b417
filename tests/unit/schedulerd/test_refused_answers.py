"""The log of a scheduler says why an account gets no answer."""

import pytest

from flowctl.errors import SchemaMismatch
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control
from schedulerd.queues.queue_requests import QueueRequests
from tests.support import stores


def test_an_answer_that_cannot_be_stored_is_logged(
    control: Control, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(_id: str, _bodies: list[str]) -> None:
        raise SchemaMismatch(21, 20)

    monkeypatch.setattr(control.store.requests, "respond", refuse)
    request = '{"act": "peek", "network": "shop", "queues": ["shop.a.b"]}'
    made = stores.add_request(control.store, RequestKind.QUEUE, request)
    leader = QueueRequests(control)
    assert leader.run() == 1
    leader.finish(60)
    assert not leader.is_late, "another attempt would fail, too"
    assert f"cannot answer request {made}" in caplog.text
