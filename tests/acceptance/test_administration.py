"""What an administrator sees after a restoration, and new passwords for the daemons of `up`."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from flowctl.features.monitoring.services import doctor
from flowctl.model.cluster.access import Role
from flowctl.services import change_log
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.cluster import Cluster

RECIPE = """
version: 1
network: shop
processors:
  echo: {source: {code: "def f(x): return x"}, sockets: {f: f}}
"""


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        yield made


def warnings_of(cluster: Cluster) -> dict[str, str]:
    with cluster.control() as control:
        return {item.check: item.text for item in doctor.examine(control) if item.grade != "ok"}


def test_restore_and_doctor_name_what_a_backup_lacks(team: Team, tmp_path: Path) -> None:
    first, second = (Cluster(tmp_path / name, state=team.url(OWNER)) for name in ("old", "new"))
    first.flowctl("apply", "-", "-y", stdin=RECIPE)
    first.flowctl("secret", "new-key")
    first.flowctl("secret", "set", "shop/key", stdin="value")
    for name in ("restored_ana", "restored_ben"):
        team.add(name, Role.VIEWER)
    stores.beat(team.owner, "host")
    assert not {"passwords", "secrets", "agents"} & warnings_of(first).keys()
    team.sql(OWNER, "UPDATE agent SET heartbeat_at = heartbeat_at - 60000000")
    assert warnings_of(first)["agents"].startswith("agent host is suspect")
    first.flowctl("backup", str(tmp_path / "backup"))

    output = second.invoke("recover", str(tmp_path / "backup"), "--replace", "-y").stderr
    found = warnings_of(second)
    assert found["passwords"] == "no password since the restoration: restored_ana, restored_ben"
    assert found["secrets"].startswith("the key of 1 secret is missing")
    assert found["passwords"] in output
    assert found["secrets"] in output
    assert "agents" in found
    assert "0 of 1 running" in second.invoke("status").stdout

    with second.control() as control:
        change_log.note(
            control.for_user("cli"), "passwd", "", ("user/restored_ana",), "new password"
        )
    second.settings.secret_keys.write_bytes(first.settings.secret_keys.read_bytes())
    found = warnings_of(second)
    assert found["passwords"].endswith(": restored_ben")
    assert "secrets" not in found


def test_the_daemons_of_up_get_new_passwords(
    rabbit_server: RabbitServer, postgres_empty_url: str, tmp_path: Path
) -> None:
    with rabbit_server.administrator("local") as url:
        env = {"FLOWCTL_MANAGEMENT": rabbit_server.manage()}
        cluster = Cluster(tmp_path, state=postgres_empty_url, broker=url, env=env)
        cluster.flowctl("db", "migrate")
        cluster.flowctl("up", "-d")
        try:
            cluster.flowctl("host", "passwd", "-y")
            rabbit_server.disconnect("local")
            cluster.flowctl("apply", "-", "-y", stdin=RECIPE)
            assert cluster.flowctl("call", "echo.f", "7") == "7\n"
        finally:
            cluster.flowctl("down")
