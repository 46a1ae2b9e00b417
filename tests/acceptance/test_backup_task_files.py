"""Real agents copy `FLOWCTL_FILES` for a backup, and their successors get the files."""

import json
from pathlib import Path

import pytest

from flowctl.model.states import AgentStatus
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import prepare_cluster

CODE = """
import os, pathlib

def pay(order):
    mark = pathlib.Path(os.environ["FLOWCTL_FILES"], f"paid-{order}")
    was_paid = mark.exists()
    mark.touch()
    return "known" if was_paid else "paid"
"""
RECIPE = {
    "version": 1,
    "network": "shop",
    "processors": {"till": {"source": {"code": CODE}, "sockets": {"pay": "pay"}}},
}


class SeparateHosts(Cluster):
    """Its agents have a data folder each, which the command line does not know."""

    def env_of(self, module: str) -> dict[str, str]:
        if module != "agentd":
            return self.env
        servers = {"FLOWCTL_STATE": self.settings.state, "FLOWCTL_BROKER": self.settings.broker}
        return self.env | servers | {"FLOWCTL_DATA": str(self.home / f"data-{len(self.daemons)}")}


def pay(cluster: Cluster, order: int) -> object:
    return json.loads(cluster.flowctl("call", "till.pay", str(order)))


def test_an_agent_with_another_name_gets_the_files_once_it_can_write_them(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    backup = str(tmp_path / "shop.backup")
    lost = prepare_cluster(request, kind=SeparateHosts).start()
    lost.flowctl("apply", "-", "--wait", "-y", stdin=json.dumps(RECIPE))
    assert pay(lost, 7) == "paid"
    lost.flowctl("backup", backup)
    lost.stop()

    new = prepare_cluster(request, kind=SeparateHosts, agents=0)
    new.flowctl("recover", backup)
    with new.control() as control:
        control.store.fleet.mark_agents(["a1"], AgentStatus.LOST, term=None)
        network = control.store.flows.network("shop")

    new.start_daemon("s1", "schedulerd")
    obstacle = Path(new.env_of("agentd")["FLOWCTL_DATA"], "files", f".unpacking-{network.id}")
    obstacle.parent.mkdir(parents=True)
    obstacle.touch()
    new.start_agent("b1")
    until(lambda: "cannot unpack" in new.invoke("status").stdout, "the failure is shown")

    new.flowctl("backup", backup)
    obstacle.unlink()
    assert (pay(new, 7), pay(new, 8)) == ("known", "paid")
