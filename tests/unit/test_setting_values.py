"""All settings can be read from files, and ignore the line ends of Windows."""

from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import DEFAULTS, Settings, load
from flowctl.errors import Misconfigured

VALUES = {
    "state": "sqlite:////srv/state.db",
    "broker": "embedded:////srv/broker.db",
    "ssh": "deploy@127.0.0.1",
    "network": "shop",
    "agent": "big",
    "log_level": "debug",
    "log_format": "json",
    "readonly": "true",
    "adaptors": "file:///srv/a file:///srv/b",
    "allowed_sources": "code /srv/*",
    "allowed_volumes": "shop=/srv/a *=cache",
    "app_users": "shop=ana books=bob",
    "theme": "light",
    "production": "true",
    "context": "other",
}


def settings(home: Path, name: str, value: str, end: str = "") -> Settings:
    (home / "config.toml").write_text(f'[contexts.other]\nhome = "{home}/other"\n')
    found = load({"FLOWCTL_HOME": f"{home}{end}", f"FLOWCTL_{name.upper()}": f"{value}{end}"})
    return replace(found, origin={})


@pytest.mark.parametrize("name", sorted({*DEFAULTS, "context"} - {"secret_keys"}))
def test_a_value_means_the_same_in_a_file_and_with_cr(tmp_path: Path, name: str) -> None:
    expected = settings(tmp_path, name, VALUES[name])
    if name == "ssh":
        for end in ("", "\r"):
            with pytest.raises(Misconfigured, match="FLOWCTL_SSH is empty"):
                settings(tmp_path, name, "", end)
    else:
        assert expected != settings(tmp_path, name, "") == settings(tmp_path, name, "", "\r")
    file = tmp_path / "value"
    file.write_text(VALUES[name].replace(" ", "\r\n") + "\r\n", encoding="utf-8-sig")
    assert settings(tmp_path, name, VALUES[name], "\r") == expected
    assert settings(tmp_path, name, f"@{file}", "\r") == expected


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [("network", "a\nb\n", "several lines"), ("allowed_sources", "\n", "nothing")],
)
def test_a_file_without_one_value_is_refused(
    tmp_path: Path, name: str, text: str, reason: str
) -> None:
    (tmp_path / "value").write_text(text)
    with pytest.raises(Misconfigured, match=f"FLOWCTL_{name.upper()}: .* contains {reason}"):
        settings(tmp_path, name, f"@{tmp_path}/value")
