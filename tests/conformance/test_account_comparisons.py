"""`plan --against` needs only the right to read, but also that to read payloads."""

import json
from pathlib import Path

from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.model.calls.messages import Payload
from flowctl.model.local_run import SocketInputs
from flowctl.services.control import open_control
from flowctl.services.local import local
from flowctl.services.networks import recipe_reading
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team
from tests.support.command import Command


def test_only_accounts_that_read_payloads_compare(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    team, file = Team(shared_postgres), tmp_path / "shop.yaml"
    price = {"source": {"code": "def f(x): return x"}, "sockets": {"f": {"pure": True}}}
    file.write_text(json.dumps({"network": "shop", "processors": {"price": price}}))
    try:
        settings = load(
            {"FLOWCTL_HOME": str(tmp_path / "home"), **team_urls(team, OWNER, tmp_path)}
        )
        settings.paths.make()
        with open_control(settings) as control:
            given = [SocketInputs(socket="price.f", payloads=(Payload(b'"4711-x"'),))]
            local.execute(control, recipe_reading.read(str(file))[0], given)
        team.add("ana", networks=("shop",))
        team.add("support", hides_payloads=True)
        file.write_text(file.read_text().replace("return x", "return 2 * x"))
        flowctl, words = Command(tmp_path / "home"), ("plan", str(file), "--against", "1h")
        allowed = flowctl(*words, **team_urls(team, "ana", tmp_path))
        hidden = flowctl(*words, **team_urls(team, "support", tmp_path))
    finally:
        team.close()
    assert (allowed.code, "4711-x" in allowed.out) == (exit_codes.DIFFERENT, True), allowed
    assert (hidden.code, "4711-x" in repr(hidden)) == (exit_codes.DENIED, False), hidden


def team_urls(team: Team, name: str, folder: Path) -> dict[str, str]:
    return {"FLOWCTL_STATE": team.url(name), "FLOWCTL_BROKER": f"embedded:///{folder}/broker.db"}
