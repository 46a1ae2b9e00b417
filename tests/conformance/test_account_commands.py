"""The remote control commands of a Celery application, with the accounts of senders and agents."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Denied
from flowctl.model.cluster.access import Role
from flowctl.services.calls import celery_commands
from flowctl.services.control import Control, open_control
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

MESSAGE = ["application/json", "utf-8", "e30="]


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("commands_agent", Role.AGENT)
    made.add("commands_sender", Role.OPERATOR, networks=("shop",))
    made.add("commands_blind", Role.OPERATOR, hides_payloads=True)
    yield made
    made.close()


@contextmanager
def control_of(team: Team, name: str, folder: Path, **variables: str) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": team.url(name), **variables})
    settings.paths.make()
    with open_control(settings) as control:
        yield control


@pytest.mark.parametrize("name", ["commands_sender", "commands_blind"])
def test_a_command_reaches_its_worker(team: Team, tmp_path: Path, name: str) -> None:
    with (
        control_of(team, "commands_agent", tmp_path) as worker,
        control_of(team, name, tmp_path) as sender,
    ):
        started_at = worker.clock.now()
        celery_commands.register(worker, "shop", ["refresh"])
        assert celery_commands.is_registered(sender, "shop", "refresh")
        assert not celery_commands.is_registered(sender, "shop", "other")
        celery_commands.post(sender, "shop", "parse@h1", MESSAGE, name)
        (command,) = celery_commands.take(worker, "shop", "parse@h1", started_at)
        celery_commands.reply(worker, "shop", command["reply_id"], MESSAGE)
        if name == "commands_sender":
            assert celery_commands.read_reply(sender, "shop", "parse@h1", name) == MESSAGE
        else:
            with pytest.raises(Denied, match="may not read"):
                celery_commands.read_reply(sender, "shop", "parse@h1", name)


def test_a_read_only_context_sends_no_command(team: Team, tmp_path: Path) -> None:
    with (
        control_of(team, "commands_sender", tmp_path, FLOWCTL_READONLY="1") as sender,
        pytest.raises(Denied, match="read-only"),
    ):
        celery_commands.post(sender, "shop", "parse@h1", MESSAGE, "")
