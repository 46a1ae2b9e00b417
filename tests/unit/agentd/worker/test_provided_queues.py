"""Workers declare their queues, or wait for the scheduler if their account may not."""

import pytest

from agentd.worker.assignment_watcher import provide_queues
from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable
from flowctl.model.cluster.access import Account, Role
from flowctl.services.control import Control
from tests.support.stores import NOON

SPECS = [QueueSpec(name=name) for name in ("shop.a.b", "shop.a.b.dead")]


def test_without_an_account_the_worker_declares_its_queues(control: Control) -> None:
    assert provide_queues(control, SPECS) == ""
    assert control.broker.queues() == [spec.name for spec in SPECS]
    assert "shop.a.b" in provide_queues(control, [QueueSpec(name="shop.a.b", max_length=5)])


def test_an_agents_account_waits_for_the_scheduler(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    account = Account(name="h1", role=Role.AGENT, created_by="", created_at=NOON)
    monkeypatch.setattr(control.store.accounts, "current", lambda: account)
    control.broker.declare(SPECS[:1])
    with pytest.raises(BrokerUnavailable, match=r"declares queue shop\.a\.b\.dead"):
        provide_queues(control, SPECS)
    assert control.broker.queues() == ["shop.a.b"]
    control.broker.declare(SPECS)
    assert provide_queues(control, SPECS) == ""
