"""`flowctl secret reencrypt` replaces the key of existing values."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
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
VALUES = {"api-key": "sk_live_first", "other": "pässword\nof two lines"}


@pytest.fixture
def flowctl(tmp_path: Path) -> Iterator[Command]:
    """A network with two secrets, set before there was a second key."""
    command = Command(tmp_path / "home")
    command.ok("apply", "-", stdin=RECIPE)
    for name, value in VALUES.items():
        command.ok("secret", "set", f"shop/{name}", stdin=value)
    command.ok("secret", "new-key")
    yield command
    command.close()


def key_file(flowctl: Command) -> Path:
    return flowctl.home / "data/secret.keys"


def values(flowctl: Command) -> dict[str, str]:
    """Return all values, decrypted with the keys that are in the file now."""
    keys = PrivateKeys(key_file(flowctl))
    with open_control(load({"FLOWCTL_HOME": str(flowctl.home)})) as control:
        return {
            secret.name: keys.decrypt(secret) for secret in control.store.secrets.list_secrets()
        }


def generation(flowctl: Command) -> int:
    return int(flowctl.ok("show", "processor", "pay", "-o", "json").json["generation"])


@pytest.mark.slow
def test_the_old_key_is_not_needed_afterwards(flowctl: Command) -> None:
    before = generation(flowctl)
    done = flowctl.ok("secret", "reencrypt", "-o", "json").json
    assert done["secrets"] == ["shop/api-key", "shop/other"]
    old, new = key_file(flowctl).read_text().splitlines()
    key_file(flowctl).write_text(f"{new}\n")
    assert values(flowctl) == VALUES
    assert generation(flowctl) == before, "functions keep running"
    assert "2 secrets encrypted again" in flowctl.ok("history").out
    assert "already encrypted with key" in flowctl.ok("secret", "reencrypt").err
    assert old not in flowctl.ok("history", "-o", "json").out


@pytest.mark.slow
@pytest.mark.parametrize("missing", [0, 1])
def test_without_one_of_the_keys_nothing_changes(flowctl: Command, missing: int) -> None:
    text = key_file(flowctl).read_text()
    key_file(flowctl).write_text(text.splitlines()[1 - missing])
    refused = flowctl("secret", "reencrypt")
    assert refused.code == 5, refused
    assert f"{key_file(flowctl)} does not contain " in refused.err
    assert "copy the file from a host that has it" in refused.err
    key_file(flowctl).write_text(text)
    assert values(flowctl) == VALUES
    assert len(flowctl.ok("secret", "reencrypt", "-o", "json").json["secrets"]) == len(VALUES)
