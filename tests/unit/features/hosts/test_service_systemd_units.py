import json
import re
from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.features.hosts.services import systemd_units


@pytest.mark.parametrize("place", ["/root/.local/share/pipx/venvs/flowctl", "/home/ann/.venv"])
def test_an_installation_in_a_home_is_refused_before_anything_is_written(place):
    with pytest.raises(Refused, match="is in a home") as refused:
        systemd_units.check_reach(Path("/usr"), Path(place))
    assert "/opt/flowctl" in refused.value.remedy


def test_an_installation_elsewhere_is_taken():
    systemd_units.check_reach(
        Path("/opt/flowctl"), Path("/usr/bin/python3.11"), Path("/homes/flowctl")
    )


def test_without_systemd_nothing_is_written(monkeypatch):
    monkeypatch.setattr(systemd_units.shutil, "which", lambda _program: None)
    written = []
    monkeypatch.setattr(Path, "write_text", lambda file, _text: written.append(file))
    with pytest.raises(Refused, match="systemd does not run") as refused:
        systemd_units.install(["schedulerd"])
    assert (written, refused.value.remedy) == ([], "use flowctl up -d")


def journal(*entries):
    return b"".join(
        json.dumps({"_PID": pid, "MESSAGE": text}).encode() + b"\n" for pid, text in entries
    )


@pytest.mark.parametrize(
    ("entries", "words"),
    [
        ([("117", '{"level": "info", "message": "exiting"}'), ("275", "no luck")], "no luck"),
        ([("275", '{"level": "error", "message": "no broker"}')], "no broker"),
        ([("275", "agentd: no state"), ("275", "  set it")], "agentd: no state set it"),
        ([("275", list(b"caf\xe9"))], "caf\ufffd"),
        ([], "its log is empty"),
    ],
)
def test_last_output_is_that_of_the_latest_process(entries, words):
    assert systemd_units.last_words_in(journal(*entries)) == words


def test_the_documented_command_uses_the_folders_of_the_services():
    manual = (Path(__file__).parents[4] / "docs/reference/hosts.md").read_text()
    *settings, program = re.search(r"(?s)sudo -u flowctl env (.*?) status", manual)[1].split()
    unit = systemd_units.find_file("flowctl-agentd.service").read_text()
    folders = re.findall(r"(?m)^Environment=(\w+=%[SL].*)", unit)
    assert set(settings) - {"\\"} == {
        folder.replace("%S", "/var/lib").replace("%L", "/var/log") for folder in folders
    }
    assert Path(program).is_absolute()  # sudo replaces PATH


def test_a_unit_keeps_its_options_until_it_gets_others(tmp_path):
    def install(**given):
        systemd_units.install(["agentd"], root=tmp_path, **given)
        return systemd_units.installed_command("agentd", tmp_path).partition(" ")[2]

    assert install(options=["--label", "gpu=yes"]) == "--port 8001 --label gpu=yes"
    assert install() == "--port 8001 --label gpu=yes"
    assert install(options=[]) == "--port 8001"


@pytest.mark.parametrize(
    ("version", "has_key"), [("252 (252.38-1~deb12u1)", False), ("254 (254-1)", True)]
)
def test_a_unit_has_only_keys_that_its_systemd_knows(version, has_key, tmp_path, monkeypatch):
    program = tmp_path / "systemctl"
    program.write_text(f"#!/bin/sh\necho 'systemd {version}'\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    lines = systemd_units.texts_of("agentd")["flowctl-agentd.service"].splitlines()
    assert "Delegate=yes" in lines
    assert ("DelegateSubgroup=agent" in lines) == has_key
