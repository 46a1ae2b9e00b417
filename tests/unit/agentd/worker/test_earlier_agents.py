"""A worker without calls ends only if its agent starts another one for the next message.

Where flowctl was upgraded, the present agent starts workers of the new version until it is restarted. To an
earlier agent, workers that end are in a crash loop.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from agentd.execution.identity import Identity
from agentd.worker.assignment_watcher import AssignmentWatcher
from flowctl.services.control import Control


@pytest.mark.parametrize("watches", [True, False])
def test_a_worker_stays_with_an_earlier_agent(
    control: Control, tmp_path: Path, watches: bool
) -> None:
    identity = Identity(
        worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop", agent="h1",
        python="", status=str(tmp_path / "agentd-h1" / "w.status"), watches_queues=watches,
    )  # fmt: skip
    watcher = AssignmentWatcher(control, identity, print, print, print, is_notified=True)
    assert not watcher.may_end, "no agent runs"
    (tmp_path / "agentd-h1.alive").touch()
    assert watcher.may_end is watches
