"""The address of a webhook is a secret apart from the ID of its socket, and can be replaced."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Denied, NotFound, Refused
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.webhooks import PATH, Webhook
from flowctl.services.calls import webhooks
from flowctl.services.control import Control, open_control
from flowctl.services.networks import networks, renaming, sockets, undo, webhook_addresses
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


def shop(priority: str = "") -> NetworkSpec:
    hook = SocketSpec(name="take", task="take", webhook=Webhook(), priority=priority)
    plain = stores.processor("tasks", "pay")
    processor = structs.replace(plain, sockets=(*plain.sockets, hook))
    return NetworkSpec(name="shop", processors=(processor,))


def settings_of(folder: Path, state: str) -> dict[str, str]:
    return {"FLOWCTL_HOME": str(folder), "FLOWCTL_STATE": state}


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings) as opened:
        stores.migrate(opened.store)
        stores.apply(opened.store, shop())
        yield opened.for_user("cli")


def served(control: Control, path: str) -> str:
    try:
        return webhooks.find(control, path.removeprefix(PATH)).name
    except NotFound:
        return ""


def replaced(control: Control, socket: str = "shop/tasks.take") -> str:
    return webhook_addresses.replace_address(control, sockets.find(control, socket))


def test_only_the_newest_address_is_served(control: Control) -> None:
    first = webhook_addresses.paths(control, "shop")["tasks.take"]
    assert served(control, first) == "tasks.take"
    assert served(control, sockets.find(control, "tasks.take").id) == ""
    second = replaced(control)
    assert (served(control, first), served(control, second)) == ("", "tasks.take")
    assert control.store.flows.spec("shop").processors[0].sockets == shop().processors[0].sockets
    (entry,) = control.store.journal.entries()
    assert entry.result == "webhook tasks.take has a new address"
    with pytest.raises(Refused, match="not a webhook"):
        replaced(control, "tasks.pay")

    renaming.rename_network(control, "shop", "market")
    networks.delete(control, "market")
    assert served(control, second) == ""
    undo.undo(control, control.store.journal.entries()[0].id)
    assert (served(control, first), served(control, second)) == ("", "tasks.take")


def test_senders_read_an_address_and_developers_replace_it(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    team = Team(shared_postgres)
    try:
        stores.apply(team.owner, shop())
        for role in (Role.VIEWER, Role.OPERATOR, Role.DEVELOPER):
            team.add(f"hook_{role}", role, networks=("shop",))
        team.add("hook_stranger", Role.DEVELOPER, networks=("mail",))
        query = "SELECT address FROM webhook_address"
        assert team.refusals("hook_viewer", [query])
        assert team.sql("hook_stranger", query) == []
        operator, developer = (
            load(settings_of(tmp_path, team.url(name)))
            for name in ("hook_operator", "hook_developer")
        )
        operator.paths.make()
        with open_control(operator) as control, pytest.raises(Denied):
            replaced(control.for_user("cli"))
        with open_control(developer) as control:
            path = replaced(control.for_user("cli"))
        assert team.sql("hook_operator", query) == [(path.removeprefix(PATH),)]
        assert team.sql("hook_viewer", "SELECT action FROM journal") == [("update",)]
    finally:
        team.close()
