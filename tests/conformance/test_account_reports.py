"""Incident reports that accounts write contain the state of the cluster, as far as they may read it."""

import zipfile
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.features.reports.services import incident_reports
from flowctl.features.reports.services.incident_reports import ReportRequest
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.access import Role
from flowctl.model.states import CallStatus
from flowctl.services.control import open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

INPUT = "card-7f3a9c"
ACCOUNTS = {
    "viewer": {"role": Role.VIEWER},
    "without_payloads": {"role": Role.OPERATOR, "hides_payloads": True},
    "limited": {"role": Role.VIEWER, "networks": ("shop",)},
    "scheduler": {"role": Role.SCHEDULER},
}


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for name, fields in ACCOUNTS.items():
        made.add(f"report_{name}", **fields)
    failure = Failure(type="ValueError", message=f"bad {INPUT}", traceback="line 7")
    call = stores.finished_commit(
        "c1", result=None, socket="mail.do", status=CallStatus.FAILED, failure=failure
    )
    call.given = StoredInput(f'"{INPUT}"', "application/json")
    made.owner.traffic.recorder.commit([call])
    yield made
    made.close()


@pytest.mark.parametrize("name", ACCOUNTS)
def test_report_contains_only_data_the_account_may_read(
    team: Team, tmp_path: Path, name: str
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(f"report_{name}")})
    settings.paths.make()
    file = tmp_path / "report.zip"
    with open_control(settings) as control:
        since = control.clock.now() - timedelta(hours=1)
        missing = incident_reports.write(control, file, ReportRequest(since=since, payloads=True))
    assert missing == []
    with zipfile.ZipFile(file) as archive:
        state = archive.read("state.dump").decode()
    assert "ValueError" in state
    assert (f'\\"{INPUT}\\"' in state) is (name != "without_payloads")
