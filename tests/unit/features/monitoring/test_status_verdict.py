"""The last line of `flowctl status` agrees with the notes above it."""

from pathlib import Path

from flowctl.base.config.settings import load
from flowctl.features.monitoring.commands.health import _agents, _verdict
from flowctl.features.monitoring.services import status
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.placement import Create
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.services.control import open_control
from tests.support import stores


def test_a_recent_failure_without_a_dead_letter_is_not_called_no_problem(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        stores.migrate(control.store)
        stores.apply(control.store, stores.shop())
        assert _verdict(status.read(control)) == "no problems\n"
        failed = stores.finished_commit(
            "a", status=CallStatus.FAILED, failure=Failure(type="KeyError", message=""),
            received_at=control.clock.now(), finished_at=control.clock.now(),
        )  # fmt: skip
        control.store.traffic.recorder.commit([failed])
        assert _verdict(status.read(control)) == "! the cluster works, but see the notes above\n"


def test_the_slots_of_a_killed_agent_are_not_in_use(control) -> None:
    stores.apply(control.store, stores.shop())
    stores.beat(control.store, "h1", slots=4)
    step = Create(network="shop", processor="parse", agent="h1", deployment="d1", concurrency=1)
    control.store.fleet.place([step], term=None)
    assert _agents(control, status.read(control)) == "1 of 1 running, 1 of 4 slots in use"
    control.store.fleet.mark_agents(["h1"], AgentStatus.SUSPECT, term=None)
    assert _agents(control, status.read(control)) == "0 of 1 running, 0 of 0 slots in use"
