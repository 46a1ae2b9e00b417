"""What the worker says of itself."""

import contextlib
import os
from pathlib import Path

import msgspec
import pytest

from agentd.worker.call.status_file import read_status
from agentd.worker.status_report import REPEAT, StatusReporter, WorkerSnapshot
from flowctl.model.states import WorkerStatus

VIEW = {
    "serving": 1, "busy": 0, "pids": (7,), "is_draining": False, "is_paused": False,
    "generation": 1, "restarts": 0, "at": 100.0,
}  # fmt: skip


@pytest.mark.parametrize(
    ("change", "reason", "trouble", "status"),
    [
        ({}, "", "", WorkerStatus.RUNNING),
        ({"serving": 0}, "", "", WorkerStatus.STARTING),
        ({"is_assigned": False}, "", "", WorkerStatus.STARTING),
        ({"is_paused": True}, "", "", WorkerStatus.PAUSED),
        ({}, "", "no broker", WorkerStatus.UNREACHABLE),
        ({"serving": 0}, "ImportError: x", "", WorkerStatus.FAILED),
        ({"is_draining": True}, "ImportError: x", "no broker", WorkerStatus.DRAINING),
    ],
)
def test_status_is_the_most_severe_condition(
    tmp_path: Path, change: dict[str, object], reason: str, trouble: str, status: WorkerStatus
) -> None:
    reporter = StatusReporter(str(tmp_path / "status"))
    reporter.reason, reporter.outage = reason, trouble
    reporter.write(WorkerSnapshot(**{**VIEW, **change}))  # type: ignore[arg-type]
    written = read_status(str(tmp_path / "status"))
    assert written is not None
    assert (written.status, written.reason) == (status, reason or trouble)


def test_unchanged_status_is_rewritten_only_as_a_heartbeat(tmp_path: Path) -> None:
    file = tmp_path / "status"
    reporter = StatusReporter(str(file))
    for at, expected in [(100.0, 100.0), (100.5, 100.0), (100.0 + REPEAT, 100.0 + REPEAT)]:
        reporter.write(WorkerSnapshot(**{**VIEW, "at": at}))  # type: ignore[arg-type]
        assert msgspec.json.decode(file.read_bytes())["at"] == expected


def test_status_changes_are_written_immediately(tmp_path: Path) -> None:
    reporter = StatusReporter(str(tmp_path / "status"))
    reporter.write(WorkerSnapshot(**VIEW))  # type: ignore[arg-type]
    reporter.count(1, failed=1)
    reporter.write(WorkerSnapshot(**{**VIEW, "at": 100.1}))  # type: ignore[arg-type]
    status = read_status(str(tmp_path / "status"))
    assert status is not None
    assert (status.calls, status.failed) == (1, 1)


def test_agent_is_notified_of_changes_but_not_of_every_call(tmp_path: Path) -> None:
    (tmp_path / "agentd-a1").mkdir()
    os.mkfifo(tmp_path / "agentd-a1.bell")
    bell = os.open(tmp_path / "agentd-a1.bell", os.O_RDWR | os.O_NONBLOCK)
    reporter = StatusReporter(str(tmp_path / "agentd-a1" / "w.status"))
    notifications = []
    for change in ({}, {"busy": 1}, {"busy": 2}, {}, {"serving": 2}, {"serving": 2, "at": 999.0}):
        reporter.write(WorkerSnapshot(**{**VIEW, **change}))  # type: ignore[arg-type]
        with contextlib.suppress(BlockingIOError):
            notifications.append((change, os.read(bell, 10)))
    os.close(bell)
    assert notifications == [({}, b"."), ({"busy": 1}, b"."), ({"serving": 2}, b".")]


def test_missing_folder_does_not_stop_the_worker(tmp_path: Path) -> None:
    StatusReporter(str(tmp_path / "gone" / "status")).write(WorkerSnapshot(**VIEW))  # type: ignore[arg-type]
    assert not (tmp_path / "gone").exists()


def test_invalid_status_file_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "status").write_text("{")
    assert read_status(str(tmp_path / "status")) is None
    assert read_status(str(tmp_path / "other")) is None
