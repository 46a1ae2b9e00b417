"""A change of a secret reaches the processors that use it, and no others."""

from datetime import timedelta

import pytest

from flowctl.errors import NotFound
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.secret import Secret, SecretKey, SecretReference
from flowctl.state.store import Store
from tests.support import stores


def secret(name: str = "key", **fields: object) -> Secret:
    values = {
        "network": "shop", "name": name, "key_id": "k1", "encrypted": "x", "version": 1,
        "updated_by": "ana", "updated_at": stores.NOON,
    }  # fmt: skip
    return Secret(**values | fields)  # type: ignore[arg-type]


@pytest.fixture
def shop(store: Store) -> Store:
    """A network in which `parse` uses the secret `key`, and `store` does not."""
    env = {"LEVEL": "debug", "KEY": SecretReference("key")}
    processors = (stores.processor("parse", "rows", env=env), stores.processor("store", "save"))
    stores.apply(store, stores.shop(processors=processors))
    return store


def generations(store: Store) -> dict[str, int]:
    return {item.name: item.generation for item in store.flows.processors("shop")}


def test_a_new_value_replaces_the_executors_that_use_it(shop: Store) -> None:
    revision = shop.revision()
    assert shop.secrets.save(secret()) == ["parse"]
    assert generations(shop) == {"parse": 2, "store": 1}
    assert shop.revision() > revision
    assert shop.secrets.save(secret("other")) == []
    shop.secrets.save(secret(encrypted="y"))
    assert generations(shop) == {"parse": 3, "store": 1}
    found = {
        secret.name: (secret.encrypted, secret.version)
        for secret in shop.secrets.list_secrets("shop")
    }
    assert found == {"key": ("y", 2), "other": ("x", 1)}


def test_an_agent_reads_the_secrets_of_its_processors(shop: Store) -> None:
    stores.beat(shop, "h1")
    steps = [
        Create(
            network="shop", deployment=f"{name}.deploy1", processor=name, agent="h1", concurrency=1
        )
        for name in ("parse", "store")
    ]
    assert shop.fleet.place(steps, term=None) == []
    shop.secrets.save(secret())
    shop.secrets.save(secret("other"))
    found = {
        assignment.processor.name: assignment.secrets for assignment in shop.fleet.assignments("h1")
    }
    assert found == {"parse": (secret(),), "store": ()}


def test_a_deleted_secret_is_gone(shop: Store) -> None:
    shop.secrets.save(secret())
    assert shop.secrets.delete("shop", "key") == ["parse"]
    with pytest.raises(NotFound):
        shop.secrets.delete("shop", "key")
    assert shop.secrets.list_secrets() == []


def test_a_secret_belongs_to_a_network(shop: Store) -> None:
    with pytest.raises(NotFound, match='network "shp" not found'):
        shop.secrets.save(secret(network="shp"))
    shop.secrets.save(secret())
    shop.flows.delete_network("shop")
    assert shop.secrets.list_secrets() == []


def test_the_newest_key_encrypts_and_the_first_is_added_once(store: Store) -> None:
    first, second, third = (
        SecretKey(id=name, public_key=name, created_at=stores.NOON + timedelta(seconds=number))
        for number, name in enumerate(("a", "b", "c"))
    )
    assert store.secrets.add_key(first, only_first=True) == first
    assert store.secrets.add_key(second, only_first=True) == first
    assert store.secrets.add_key(third) == third
    assert store.secrets.encryption_keys() == [third, first]
