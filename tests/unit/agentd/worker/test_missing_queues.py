"""A worker whose new queues no scheduler declares still loads its code and ends cancelled calls."""

from pathlib import Path
from typing import Any

import pytest

from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import AssignmentWatcher
from flowctl.model.cluster.access import Account, Role
from flowctl.model.cluster.placement import Create
from flowctl.model.ids import RunId
from flowctl.services.control import Control
from tests.support import stores


def test_executors_and_cancellations_do_not_wait_for_queues(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    account = Account(name="h1", role=Role.AGENT, created_by="", created_at=stores.NOON)
    monkeypatch.setattr(control.store.accounts, "current", lambda: account)
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1")
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert control.store.fleet.place([step], term=None) == []
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "w" / "status.json"),
    )  # fmt: skip
    assigned: list[Any] = []
    prepared: list[Any] = []
    dropped: list[str] = []
    troubles: list[str] = []
    watcher = AssignmentWatcher(
        control, identity, assigned.append, lambda ended, *_: dropped.extend(ended), troubles.append,
        prepare=prepared.append,
    )  # fmt: skip
    control.store.traffic.cancels.cancel_run(RunId("r1"))
    watcher.tick()
    assert (assigned, dropped) == ([], ["r1"])
    assert "until a scheduler declares queue" in troubles[-1]
    watcher.tick()
    assert [assignment.deployment.name for assignment in prepared] == ["parse.deploy1"]
