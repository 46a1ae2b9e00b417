"""Requests for messages in queues, on both databases."""

from __future__ import annotations

import pytest
from msgspec import json

from flowctl.services.logs.remote_logs import Report
from flowctl.state.requests.queue_requests import QueueRequests
from flowctl.state.store import Store
from tests.stores import NOON


def test_reports_of_earlier_agents_are_no_answers(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Earlier agents take these requests for requests for logs."""
    # Postgres checks requests as soon as there are accounts.
    monkeypatch.setattr(QueueRequests, "are_checked", lambda _: True)
    requests = store.queue_requests
    made = requests.put("{}", NOON.replace(year=9999))
    report = json.encode(Report(agent="h1", place="/var/log/flowctl")).decode()
    store.log_requests.tell(made, [report, report])
    assert requests.answers(made) == (False, "")
    assert [ask.id for ask in requests.accept(NOON)] == [made]
    store.log_requests.tell(made, [report])
    assert requests.answers(made) == (True, "")
    requests.answer(made, '{"count":1}')
    assert requests.answers(made) == (True, '{"count":1}')
    assert not requests.accept(NOON)
