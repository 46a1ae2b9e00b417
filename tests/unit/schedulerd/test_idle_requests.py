"""A leader without requests of accounts hardly asks the database for them."""

import pytest

from flowctl.base.config.settings import Settings
from flowctl.errors import StateUnavailable
from flowctl.services.control import Control
from schedulerd.daemon import REQUESTS_INTERVAL, Daemon
from schedulerd.policy import Policy
from schedulerd.timer import RETRY_DELAY


def test_requests_are_announced(control: Control, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Settings, "shared", property(lambda _: True))
    daemon = Daemon(control, Policy(), "s1")
    daemon.leadership.step()
    assert daemon._answer_requests() == RETRY_DELAY, "nothing announces them"
    daemon._is_notified = True
    assert daemon._answer_requests() == REQUESTS_INTERVAL

    def away(*_: object) -> None:
        raise StateUnavailable("the database is away")

    monkeypatch.setattr(control.store.requests, "accept", away)
    assert daemon._answer_requests() == RETRY_DELAY
