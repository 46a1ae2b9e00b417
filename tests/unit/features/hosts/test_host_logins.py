"""The files that `flowctl host passwd` changes on a host under systemd, and on the machine of its user."""

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config import passwords
from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured, Refused, Unavailable
from flowctl.features.hosts.services import host_logins, host_passwords
from flowctl.features.hosts.services.host_logins import HostFiles, PasswordRequest, PasswordStep
from tests.servers.rabbitmq import PASSWORD
from tests.support.needs import need_root

STATE, BROKER = "postgresql://me:old@127.0.0.1:1/flow", "amqp://me:old@127.0.0.1:1/"


@pytest.fixture
def files(tmp_path: Path) -> HostFiles:
    (tmp_path / "order.json").write_text(json.dumps({"state": STATE, "broker": BROKER}))
    for name in ("data", "credstore"):
        (tmp_path / name).mkdir()
    for name, url in (("state", STATE), ("broker", BROKER)):
        (tmp_path / f"credstore/flowctl.{name}").write_text(url)
    return HostFiles(tmp_path, tmp_path / "data/passwords.json", tmp_path / "credstore")


def step(files: HostFiles, name: str, url: str, password: str = "") -> bool:
    request = PasswordRequest(step=PasswordStep(name), logins={passwords.login_of(url): password})
    return host_logins.run(request, files).is_used


def test_a_credential_file_is_replaced_once_the_server_accepts_the_password(
    files: HostFiles, rabbit_url: str
) -> None:
    own, old = files.place / "credstore/flowctl-agentd.broker", rabbit_url.replace(PASSWORD, "old")
    assert not step(files, "check", old)
    own.write_text(f"{old}\n")
    own.chmod(0o640)
    assert step(files, "offer", old, "wrong")
    with pytest.raises(Unavailable, match="refused the user or the password"):
        step(files, "finish", old, "wrong")
    assert own.read_text() == f"{old}\n"
    assert passwords.read_passwords(files.passwords, old) == ("old", "wrong")

    step(files, "finish", old, PASSWORD)
    assert (own.read_text(), own.stat().st_mode & 0o777) == (f"{rabbit_url}\n", 0o640)
    assert passwords.read_passwords(files.passwords, old) == (PASSWORD,)
    assert (files.place / "credstore/flowctl.broker").read_text() == BROKER


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (STATE.replace("127.0.0.1", "localhost"), "another address"),
        (STATE.replace("old", "older"), "different passwords"),
    ],
)
def test_a_host_with_a_doubtful_url_is_refused(files: HostFiles, url: str, expected: str) -> None:
    (files.place / "credstore/flowctl-api.state").write_text(url)
    with pytest.raises(Refused, match=expected):
        step(files, "check", STATE)


def test_tasks_cannot_read_passwords_that_no_daemon_needs(files: HostFiles) -> None:
    of_agent = STATE.replace("me:", "agent:")
    passwords.replace(files.passwords, STATE, "of-the-owner")
    passwords.replace(files.passwords, of_agent, "of-the-agent")
    files = replace(files, used_logins=frozenset({passwords.login_of(of_agent)}))
    assert step(files, "offer", STATE, "next-of-the-owner")
    assert "next-of-the-owner" not in files.passwords.read_text()
    host_logins.run(PasswordRequest(step=PasswordStep.FORGET, logins={}), files)
    assert "of-the-owner" not in files.passwords.read_text()
    assert passwords.read_passwords(files.passwords, of_agent) == ("of-the-agent",)


@pytest.mark.slow("systemd")
def test_root_writes_for_the_user_of_the_daemons_and_follows_no_link(files: HostFiles) -> None:
    need_root()
    data = files.passwords.parent
    for folder in (files.place, data):
        os.chown(folder, 12345, 12345)
    step(files, "offer", STATE, "new")
    written = files.passwords.stat()
    assert (written.st_uid, written.st_mode & 0o777) == (12345, 0o600)
    data.symlink_to(data.rename(files.place / "elsewhere"))
    with pytest.raises(Misconfigured, match="cannot write"):
        step(files, "offer", STATE, "new")


def test_only_passwords_that_were_replaced_are_overridden(files: HostFiles) -> None:
    file = files.passwords
    passwords.replace(file, STATE, "second")
    passwords.replace(file, passwords.renew_url(file, STATE), "third")
    assert passwords.read_passwords(file, STATE) == ("third",)
    for other in (BROKER, STATE.replace("old", "manual"), STATE.replace(":1/", ":2/")):
        assert passwords.renew_url(file, other) == other
    file.write_text("[damaged")
    assert passwords.renew_url(file, STATE) == STATE


def test_the_urls_of_the_user_are_updated_where_they_are_written(tmp_path: Path) -> None:
    config, file = tmp_path / "config.toml", tmp_path / "broker.url"
    file.write_text(BROKER)
    config.touch(0o600)
    other = STATE.replace("me:", "you:")
    text = (
        f'state = "{STATE}"  # ours\nbroker = "@{file}"\n'
        f'[contexts.other]\nstate = "{other}"\nbroker = "{BROKER.replace("amqp", "pyamqp")}"\n'
    )
    config.write_text(text)
    environ = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": STATE}
    settings = load(environ)
    settings.paths.make()
    for url in (STATE, BROKER):
        passwords.replace(settings.paths.passwords, url, "new")
    assert list(host_passwords.update_settings(settings, environ)) == [
        f"{config} updated",
        f"{file} updated",
        f"FLOWCTL_STATE contains the old password; flowctl reads the new one from {settings.paths.passwords}",
    ]
    assert config.read_text() == text.replace("me:old", "me:new")
    assert file.read_text() == f"{BROKER.replace('old', 'new')}\n"
    assert load(environ).state == STATE.replace("old", "new")
