"""What becomes of secrets when a database is moved, or a network is deleted."""

from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Refused
from flowctl.model.cluster.journal import Author
from flowctl.services.access import secret_values
from flowctl.services.control import open_control
from flowctl.services.secret_keys import PrivateKeys
from tests.support.command import Command

RECIPE = """
network: shop
processors:
  pay:
    source: {code: "def charge(n): return n"}
    env: {API_KEY: {secret: api-key}}
    sockets: {charge: charge}
"""
VALUE = "sk_live_moved"


def value_in(home: Path, key_file: Path) -> str:
    with open_control(load({"FLOWCTL_HOME": str(home)})) as control:
        (secret,) = control.store.secrets.list_secrets("shop")
        return PrivateKeys(key_file).decrypt(secret)


def test_a_moved_database_keeps_its_secrets(fresh: Command, tmp_path: Path) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    fresh.ok("secret", "set", "api-key", stdin=VALUE)
    dump = tmp_path / "flowctl.dump"
    fresh.ok("db", "dump", "--out", str(dump))
    assert VALUE.encode() not in dump.read_bytes()
    other = Command(tmp_path / "other")
    other.ok("db", "load", str(dump))
    assert value_in(other.home, fresh.home / "data/secret.keys") == VALUE


def test_restored_network_needs_its_secrets_set_again(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    fresh.ok("secret", "set", "api-key", stdin=VALUE)
    fresh.ok("delete", "network", "shop", "-y")
    assert fresh.ok("secret", "ls", "-o", "json").json["items"] == []
    fresh.ok("undo")
    (item,) = fresh.ok("secret", "ls", "-o", "json").json["items"]
    assert (item["name"], item["updated_at"], item["used_by"]) == ("api-key", None, ["pay"])
    fresh.ok("secret", "set", "api-key", stdin=VALUE)
    assert value_in(fresh.home, fresh.home / "data/secret.keys") == VALUE


def test_a_lock_protects_the_processors_that_use_a_secret(fresh: Command) -> None:
    fresh.ok("apply", "-", stdin=RECIPE)
    fresh.ok("secret", "set", "api-key", stdin=VALUE)
    fresh.ok("lock", "processor", "pay")
    with open_control(load({"FLOWCTL_HOME": str(fresh.home)})) as control:
        other = replace(control, author=Author(who="bo", interface="cli"))
        with pytest.raises(Refused, match="locked"):
            secret_values.set_value(other, "shop/api-key", "another value")
        with pytest.raises(Refused, match="locked"):
            secret_values.delete(other, "shop/api-key", force=True)
    assert value_in(fresh.home, fresh.home / "data/secret.keys") == VALUE
