"""Where an agent finds the keys that decrypt secrets, and how they come to another host."""

import errno
import os
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agentd.__main__ import lasting_keys
from flowctl.base.config import encryption
from flowctl.base.config.credentials import STORE
from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured
from flowctl.features.hosts.rules import host_install
from flowctl.features.hosts.services import host_daemons, systemd_units
from flowctl.model.networks.secret import Secret
from flowctl.services import secret_keys


def test_the_keys_are_beside_the_database_by_default(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    assert settings.secret_keys == tmp_path / "data" / "secret.keys"
    # Daemons get the path, never the content.
    assert load(settings.environment()).secret_keys == settings.secret_keys


@pytest.mark.parametrize(("content", "is_used"), [("\n", False), ("a key\n", True)])
def test_systemd_passes_the_keys_as_a_file(tmp_path: Path, content: str, is_used: bool) -> None:
    file = tmp_path / "flowctl.secret_keys"
    file.write_text(content)
    found = load({"FLOWCTL_HOME": str(tmp_path), "CREDENTIALS_DIRECTORY": str(tmp_path)})
    assert (found.secret_keys == file) == is_used
    unit = systemd_units.find_file("flowctl-agentd.service").read_text()
    assert f"LoadCredential={file.name}:{STORE}/{file.name}" in unit.splitlines()


def test_workers_read_the_keys_that_systemd_passed_to_the_agent(tmp_path: Path) -> None:
    first, second = encryption.new_private_key(), encryption.new_private_key()
    file = tmp_path / "flowctl.secret_keys"
    for key in (first, second):
        file.write_text(f"{key}\n")
        settings = load({"FLOWCTL_HOME": str(tmp_path), "CREDENTIALS_DIRECTORY": str(tmp_path)})
        lasting = lasting_keys(settings)
        file.unlink()  # as systemd does when the agent ends
    assert list(secret_keys.read(lasting).values()) == [first, second]
    assert lasting == load({"FLOWCTL_HOME": str(tmp_path)}).secret_keys


@pytest.mark.parametrize("form", ["{}", "{}\n", "{}\r\n", "\ufeff{}", "{} ", "\n{}\n\n"])
def test_a_key_is_added_to_a_file_as_it_was_pasted(tmp_path: Path, form: str) -> None:
    file, keys = tmp_path / "keys", [encryption.new_private_key() for _ in range(2)]
    file.write_bytes(form.format(keys[0]).encode())
    secret_keys.add(file, keys[1])
    assert list(secret_keys.read(file).values()) == keys
    assert file.read_text().splitlines()[-1] == keys[1]


def test_keys_that_an_earlier_release_put_on_one_line_are_read(tmp_path: Path) -> None:
    file, keys = tmp_path / "keys", [encryption.new_private_key() for _ in range(2)]
    file.write_text("".join(keys) + "\n")
    assert list(secret_keys.read(file).values()) == keys


def test_a_file_in_utf16_is_left_as_it_is(tmp_path: Path) -> None:
    file, content = tmp_path / "keys", encryption.new_private_key().encode("utf-16")
    file.write_bytes(content)
    with pytest.raises(Misconfigured, match="UTF-16"):
        secret_keys.add(file, encryption.new_private_key())
    assert file.read_bytes() == content


def test_a_full_disk_leaves_no_part_of_a_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_a_part(descriptor: int, content: bytes) -> int:
        if len(content) < 40:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, content[:30])

    file, content, write = tmp_path / "keys", f"{encryption.new_private_key()}\n", os.write
    file.write_text(content)
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", write_a_part)
        with pytest.raises(Misconfigured, match="No space left"):
            secret_keys.add(file, encryption.new_private_key())
    assert file.read_text() == content


def test_a_repaired_key_file_is_read_again(tmp_path: Path) -> None:
    file, key = tmp_path / "secret.keys", encryption.new_private_key()
    public = encryption.public_key_of(key)
    secret = Secret(
        network="shop",
        name="pin",
        key_id=encryption.id_of(public),
        encrypted=encryption.encrypt("1234", public, "shop/pin"),
        version=1,
        updated_by="",
        updated_at=datetime.now(UTC),
    )
    for damage in (key[:-5].encode(), b"\xff\xfe\x00"):
        file.write_bytes(damage)
        keys = secret_keys.PrivateKeys(file)
        with pytest.raises(Misconfigured):
            keys.decrypt(secret)
        file.write_text(key)
        assert keys.decrypt(secret) == "1234"


def test_a_host_keeps_its_keys_when_it_gets_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_daemons, "by_systemd", lambda: False)
    old, new = encryption.new_private_key(), encryption.new_private_key()
    there, sent = tmp_path / host_install.HOME / "data/secret.keys", tmp_path / "sent"
    assert not host_daemons._install_keys(sent, tmp_path)
    changes = []
    for keys in (old, new, f"{old}\n{new}"):
        sent.write_text(f"{keys}\n")
        changes.append(host_daemons._install_keys(sent, tmp_path))
    assert changes == [True, True, False]
    assert list(secret_keys.read(there).values()) == [old, new]
    assert there.stat().st_mode & 0o777 == 0o600
    assert not sent.exists()
