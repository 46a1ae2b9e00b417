from pathlib import Path

import pytest

from flowctl.base.config.settings import load, redact
from flowctl.errors import Misconfigured

URL = "postgresql://me:secret@db/flowctl"


def test_a_credential_of_systemd_is_a_url(tmp_path: Path) -> None:
    (tmp_path / "flowctl.state").write_text(URL + "\n")
    environ = {"FLOWCTL_HOME": str(tmp_path / "home"), "CREDENTIALS_DIRECTORY": str(tmp_path)}
    settings = load(environ)
    assert settings.state == URL
    assert settings.origin["state"] == "credential flowctl.state"
    assert settings.broker.startswith("embedded:")


def test_environment_overrides_credentials(tmp_path: Path) -> None:
    (tmp_path / "flowctl.state").write_text(URL)
    environ = {
        "FLOWCTL_HOME": str(tmp_path / "home"),
        "CREDENTIALS_DIRECTORY": str(tmp_path),
        "FLOWCTL_STATE": "postgresql://other/db",
    }
    assert load(environ).state == "postgresql://other/db"


def test_unreadable_credentials_are_not_ignored(monkeypatch, tmp_path):
    def deny_access(path):
        if path.is_relative_to("/run/credentials"):
            raise PermissionError(13, "Permission denied")
        return path.exists()

    monkeypatch.setattr(Path, "is_file", deny_access)
    with pytest.raises(Misconfigured, match="cannot read the credentials in /run/credentials/x"):
        load({"FLOWCTL_HOME": str(tmp_path), "CREDENTIALS_DIRECTORY": "/run/credentials/x"})


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("amqp://me:hun/ter@2@mq:5672/v", "amqp://me:***@mq:5672/v"),
        ("postgresql://me:hunter#2@db/flow", "postgresql://me:***@db/flow"),
        ("postgresql://db/x?user=me&password=hunter2", "postgresql://db/x?user=me&password=***"),
        ("postgresql://me@db:5432/flow", "postgresql://me@db:5432/flow"),
        ("embedded:////srv/flow:1/broker.db", "embedded:////srv/flow:1/broker.db"),
    ],
)
def test_no_password_is_shown_however_it_was_written(url: str, expected: str) -> None:
    assert redact(url) == expected
