"""The last line of `flowctl status` agrees with the notes above it."""

from pathlib import Path

from flowctl.config.settings import load
from flowctl.features.monitoring.commands.health import _verdict
from flowctl.features.monitoring.services import status
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from tests import stores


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
