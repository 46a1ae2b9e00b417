"""`doctor` says when the disk of the database will be full, where it knows that disk."""

import shutil
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.base.system import processes
from flowctl.features.monitoring.rules.disk_forecast import forecast
from flowctl.features.monitoring.services import doctor
from flowctl.model.cluster.findings import Severity
from flowctl.model.cluster.reports import Sample
from flowctl.model.cluster.retention import DAY
from flowctl.services.control import Control, open_control
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from schedulerd.policy import Policy
from schedulerd.retention import retire
from tests.support.stores import finished_commit

GIB = 1024**3
GROWS = "the database has 2 GiB, and grows by 48 GiB a day; "


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": state_url})
    settings.paths.make()
    with open_control(settings) as opened:
        yield opened


@pytest.fixture
def free_96_gib(monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage("/")._replace(free=96 * GIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)


def sample(control: Control, now: datetime, gib_by_minutes_ago: dict[int, float]) -> None:
    control.store.scheduling.sample(
        [
            Sample(
                at=now - timedelta(minutes=minutes),
                kind="database",
                object="state",
                metric="bytes",
                value=gib * GIB,
            )
            for minutes, gib in gib_by_minutes_ago.items()
        ]
    )


def reported(control: Control) -> list[tuple[Severity, str]]:
    findings = doctor.examine(control)
    return [(finding.severity, finding.text) for finding in findings if finding.check == "growth"]


def may_read_the_folder(store: Store) -> bool:
    database = store._database
    query = "SELECT pg_has_role('pg_read_all_settings', 'USAGE')"
    return not database.driver.shared or database.run(
        lambda: database.execute(query).fetchone()[0], Mode.READ
    )


@pytest.mark.usefixtures("free_96_gib")
def test_the_growth_of_the_last_hour_gives_the_time_until_the_disk_is_full(
    control: Control,
) -> None:
    now = control.clock.now()
    sample(control, now, {120: 5, 5: 1.9, 0: 2})
    assert reported(control) == []
    sample(control, now, {30: 1})
    expected = (Severity.NOTICE, f"{GROWS}at this rate the disk is full in 2d")
    if not may_read_the_folder(control.store):
        expected = (Severity.OK, f"{GROWS}the free space of its server is unknown")
    ((severity, text),) = reported(control)
    assert (severity, text[: len(expected[1])]) == expected


@pytest.mark.usefixtures("free_96_gib")
@pytest.mark.parametrize("state_url", ["postgres"], indirect=True)
@pytest.mark.parametrize("title", ["", "postgres: flow other 127.0.0.1(1) idle"])
def test_the_disk_of_this_host_says_nothing_about_a_server_elsewhere(
    control: Control, monkeypatch: pytest.MonkeyPatch, title: str
) -> None:
    monkeypatch.setattr(processes, "arguments", lambda _pid: title.split())
    sample(control, control.clock.now(), {30: 1, 0: 2})
    assert reported(control) == [(Severity.OK, f"{GROWS}the free space of its server is unknown")]


def test_the_scheduler_samples_the_size(control: Control) -> None:
    began = control.clock.now()
    retire(control, Policy())
    ended = {"received_at": began, "finished_at": began}
    body = b"".join(str(number**9).encode() for number in range(3000))
    commits = [finished_commit(f"c{number}", result=body, **ended) for number in range(20)]
    control.store.traffic.recorder.commit(commits)
    retire(control, Policy())
    before, after = control.store.scheduling.samples("database", "state", "bytes", began)
    assert after.value - before.value > 10 * len(body)


@pytest.mark.parametrize(
    ("gib_a_day", "ending"),
    [
        (0, "the database has 1 GiB, and does not grow"),
        (-1, "the database has 1 GiB, and does not grow"),
        (0.1, "; the disk has room for more than a year"),
        (10, "; at this rate the disk is full in 10d, but calls expire after 7d"),
    ],
)
def test_growth_that_needs_no_action(gib_a_day: float, ending: str) -> None:
    finding = forecast(GIB, gib_a_day * GIB / DAY, 100 * GIB, kept=7 * DAY)
    assert (finding.severity, finding.remedy) == (Severity.OK, "")
    assert finding.text.endswith(ending)
