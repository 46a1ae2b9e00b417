"""Finding many failed runs reads no queue."""

from pathlib import Path
from unittest.mock import patch

import pytest

from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.runs import RunStatus
from flowctl.model.ids import new_id
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from flowctl.services.queues import backlog
from flowctl.services.runs import found_runs
from tests.support import stores


@pytest.mark.slow
def test_dead_letters_are_found_without_reading_a_queue(broker_url: str, tmp_path: Path) -> None:
    ids = [f"{number:032x}" for number in range(30)]
    failed = {"status": CallStatus.FAILED, "failure": Failure(type="KeyError", message="no")}
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": broker_url})
    network = f"shop{new_id()[:8]}"  # RabbitMQ is shared
    dead = f"{network}.parse.rows.dead"

    with open_control(settings) as control:
        control.store.migrate()
        stores.enqueue(control, [stores.outgoing(id_, dead) for id_ in ids[:10]])
        control.store.traffic.recorder.commit(
            [
                stores.finished_commit(
                    id_, run_id=id_, network=network, socket="parse.rows", **failed
                )
                for id_ in ids
            ]
        )
        rows = [(id_, "batch", "", "a", network, "parse.rows", id_) for id_ in ids]
        control.store.tags.add(rows, stores.NOON)

        with (
            patch.object(backlog, "due_depths", wraps=backlog.due_depths) as counted,
            patch.object(backlog, "peek", wraps=backlog.peek) as peeked,
        ):
            [page] = found_runs.pages(control, ("batch=a",))

    assert (counted.call_count, peeked.call_count) == (0, 0)
    assert {run.id: run.status for run in page.rows} == {
        id_: RunStatus.DEAD if id_ in ids[:10] else RunStatus.FAILED for id_ in ids
    }
