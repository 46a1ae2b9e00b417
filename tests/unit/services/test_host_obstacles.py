"""`status` and the cockpit name agents that report, but cannot work."""

import shutil

import pytest

from flowctl.features.monitoring.services import doctor, overview, status
from flowctl.model.cluster.fleet import Resources
from flowctl.model.states import AgentStatus, WorkerStatus
from flowctl.planning import findings
from flowctl.services.control import Control
from tests.support import fleets, stores


def test_workers_without_a_server_are_named_while_their_agent_runs() -> None:
    workers = [fleets.worker(name, status=WorkerStatus.UNREACHABLE, reason="why") for name in "ab"]
    workers.append(fleets.worker("c"))
    agent = fleets.agent()
    (found,) = findings.of_agent(agent, workers)
    assert (found.name, found.text) == ("h1", "2 workers on agent h1 cannot work: why")
    lost = fleets.agent(status=AgentStatus.LOST)
    (found,) = findings.of_agent(lost, workers)
    assert found.text.startswith("agent h1 is lost")


def test_a_full_disk_is_a_problem_and_a_wrong_clock_a_note(control: Control) -> None:
    control.store.scheduling.acquire("test", 1e6)
    resources = Resources(disk_total=10**9, disk_free=0, clock_offset=-3600)
    stores.beat(control.store, "h1", resources=resources)
    found = status.read(control)
    assert found.problems == ("the disk of agent h1 is full",)
    (note,) = found.notes
    assert note.startswith("the clock of agent h1 is 1h behind the database's; run a time service")
    assert [finding.sentence for finding in overview.read(control).findings] == [
        *found.problems,
        note,
    ]
    assert note in [finding.sentence for finding in doctor.examine(control)]


def test_a_full_disk_of_sqlite_is_a_problem(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = shutil.disk_usage("/")._replace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    assert (
        status.read(control).problems[0].partition("; ")[0].endswith("state.db: the disk is full")
    )
