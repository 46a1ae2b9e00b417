"""Each account lists the runs that it may read, with what it may read of them."""

from pathlib import Path

from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Failure
from flowctl.model.cluster.access import Role
from flowctl.model.states import CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.services.control import open_control
from tests.servers.postgres import PostgresServer
from tests.support import approvals, stores
from tests.support.accounts import Team


def test_limited_accounts_list_their_runs(shared_postgres: PostgresServer, tmp_path: Path) -> None:
    def listed(account: str, *statuses: str) -> dict[str, object]:
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(account)})
        settings.paths.make()
        with open_control(settings) as control:
            runs = kinds.page(control, "run", Selection(run_statuses=statuses)).items
        return {run["id"]: run["tags"] for run in runs}

    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, stores.shop())
        failure = Failure(type="KeyError", message="mug")
        failed = stores.finished_commit(
            "bad", run_id="bad", status=CallStatus.FAILED, failure=failure, sender="runs_caller"
        )
        team.owner.traffic.recorder.commit([failed])
        team.owner.traffic.approvals.arrive([approvals.request("asked")])
        team.owner.tags.add([("bad", "order", "", "7", "shop", "parse.rows", "bad")], stores.NOON)
        team.add("runs_viewer", networks=("shop",))
        team.add("runs_blind", Role.OPERATOR, hides_payloads=True)
        team.add("runs_other", networks=("other",))
        team.add("runs_caller", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
        assert listed("runs_viewer") == {"bad": {"order": "7"}, "asked": {}}
        assert (
            listed("runs_blind")
            == listed("runs_blind", "open", "failed")
            == {"bad": {}, "asked": {}}
        )
        assert listed("runs_other") == listed("runs_other", "open", "failed") == {}
        assert [*listed("runs_caller")] == [*listed("runs_caller", "open", "failed")] == ["bad"]
    finally:
        team.close()
