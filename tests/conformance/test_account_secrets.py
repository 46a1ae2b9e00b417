"""Developers set secrets of their networks, and only administrators decide which key encrypts them."""

from collections.abc import Iterator

import pytest
from msgspec import structs

from flowctl.errors import Denied, NotFound
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.alerts import StoredChannel
from flowctl.model.networks.secret import Secret, SecretKey, SecretReference
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    env = {"KEY": SecretReference("key")}
    stores.apply(
        made.owner, stores.shop(processors=(stores.processor("parse", env=env),), plugs=())
    )
    yield made
    made.close()


def secret(network: str = "shop") -> Secret:
    return Secret(
        network=network, name="key", key_id="k1", encrypted="x", version=1,
        updated_by="somebody", updated_at=stores.NOON,
    )  # fmt: skip


def key(name: str) -> SecretKey:
    return SecretKey(id=name, public_key=name, created_at=stores.NOON)


def test_a_developer_sets_secrets_and_is_recorded(team: Team) -> None:
    team.add("dev", Role.DEVELOPER, networks=("shop",))
    with team.store("dev") as store:
        assert store.secrets.save(secret()) == ["parse"]
        (found,) = store.secrets.list_secrets()
        assert found.updated_by == "dev"


def test_developer_of_another_network_cannot_set_secrets(team: Team) -> None:
    team.add("dev", Role.DEVELOPER, networks=("bank",))
    with team.store("dev") as store:
        assert store.secrets.list_secrets() == []
        with pytest.raises((Denied, NotFound)):
            store.secrets.save(secret())


@pytest.mark.parametrize(
    ("role", "networks"), [(Role.DEVELOPER, ()), (Role.AGENT, ()), (Role.ADMIN, ("shop",))]
)
def test_only_an_administrator_of_all_networks_adds_a_key(
    team: Team, role: Role, networks: tuple[str, ...]
) -> None:
    team.add("dev", role, networks=networks)
    with team.store("dev") as store, pytest.raises(Denied):
        store.secrets.add_key(key("stolen"))
    team.add("chief", Role.ADMIN)
    with team.store("chief") as store:
        assert store.secrets.add_key(key("good")).id == "good"


def test_only_administrators_of_all_networks_change_channels(team: Team) -> None:
    channel = StoredChannel(
        name="chat", address="socket:a/b", identity="i", key_id="k1", encrypted="x",
        updated_by="somebody", updated_at=stores.NOON,
    )  # fmt: skip
    team.add("dev", Role.DEVELOPER)
    team.add("shop_admin", Role.ADMIN, networks=("shop",))
    team.add("boss", Role.ADMIN)
    for name in ("dev", "shop_admin"):
        with team.store(name) as store, pytest.raises(Denied):
            store.alerts.save_channel(channel)
    with team.store("boss") as store:
        store.alerts.save_channel(channel)
    with team.store("dev") as store:
        with pytest.raises(Denied):
            store.alerts.delete_channel("chat")
        with pytest.raises(Denied):
            store.secrets.reencrypt(lambda old: structs.replace(old, key_id="k9"))
    with team.store("boss") as store:
        store.secrets.reencrypt(lambda old: structs.replace(old, key_id="k9"))
        assert [stored.key_id for stored in store.alerts.channels()] == ["k9"]
        store.alerts.delete_channel("chat")
