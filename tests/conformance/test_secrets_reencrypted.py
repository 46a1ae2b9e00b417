"""Secrets get another key in both databases, and only by accounts that see all of them."""

from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Denied
from flowctl.model.cluster.access import Role
from flowctl.model.networks.secret import Secret
from flowctl.services.access import secret_values
from flowctl.services.control import open_control
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


def secret(name: str, key: str = "old") -> Secret:
    return Secret(
        network="shop", name=name, key_id=key, encrypted=f"{name} by {key}", version=1, updated_by="ana",
        updated_at=stores.NOON,
    )  # fmt: skip


def test_only_older_keys_are_replaced(store: Store) -> None:
    stores.apply(store, stores.shop())
    store.secrets.save(secret("a"))
    store.secrets.save(secret("b", "new"))
    revision = store.revision()

    def with_new(old: Secret) -> Secret:
        return structs.replace(old, key_id="new", encrypted=f"{old.name} by new")

    assert store.secrets.reencrypt(with_new) == [secret("a", "new")]
    assert store.secrets.list_secrets() == [secret("a", "new"), secret("b", "new")]
    assert store.revision() > revision, "workers read the new text"
    assert store.secrets.reencrypt(with_new) == []


def test_a_limited_account_would_leave_secrets_with_the_old_key(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    team = Team(shared_postgres)
    try:
        team.add("dev", Role.DEVELOPER, networks=("shop",))
        settings = load({"FLOWCTL_HOME": str(tmp_path)})
        with (
            open_control(replace(settings, state=team.url("dev")), name="test") as control,
            pytest.raises(Denied, match=r"dev lacks .* it is limited to shop"),
        ):
            secret_values.reencrypt(control)
    finally:
        team.close()
