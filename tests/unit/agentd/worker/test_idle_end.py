"""A worker without calls ends only if its agent starts another one for the next message."""

from pathlib import Path

from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import AssignmentWatcher
from flowctl.services.control import Control


def test_a_worker_may_end_only_while_its_agent_runs(control: Control, tmp_path: Path) -> None:
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "agentd-h1" / "w.status"),
    )  # fmt: skip
    watcher = AssignmentWatcher(control, identity, print, print, print, is_notified=True)
    assert not watcher.may_end, "no agent runs"
    (tmp_path / "agentd-h1.alive").touch()
    assert watcher.may_end
