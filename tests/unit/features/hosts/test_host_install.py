"""What is done on a host follows from what it said."""

import json
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from flowctl.errors import InvalidInput, Refused
from flowctl.features.hosts.rules import host_install
from flowctl.features.hosts.rules.host_install import (
    DaemonOptions,
    HostConfig,
    HostFacts,
    InstalledConfig,
    RequestedOptions,
)
from flowctl.model.cluster.labels import check_labels

BARE = HostFacts(path="/opt/flowctl", hostname="h1", python="python3", is_suitable=True)
QUIET = "--quiet --no-input --disable-pip-version-check"
PIP = "/opt/flowctl/r/installer/pip"
VERSIONS = "/opt/flowctl/r/versions.txt"
WHEEL = "/opt/flowctl/r/f.whl[api,postgres,s3,uv]"
FULL = msgspec.structs.replace(BARE, pip=True)


def build_commands(found: HostFacts, pip: str) -> list[str]:
    steps = host_install.build(found, "/opt/flowctl/r", python="python3", wheel="f.whl", pip=pip)
    return [" ".join(step.run) or f"send {step.send} to {step.to}" for step in steps]


def test_release_is_installed_with_the_bundled_pip() -> None:
    assert build_commands(BARE, "pip.whl") == [
        "mkdir -p /opt/flowctl",
        "python3 -m venv --without-pip /opt/flowctl/r",
        "send pip.whl to /opt/flowctl/r/pip.whl",
        "/opt/flowctl/r/bin/python -m zipfile -e /opt/flowctl/r/pip.whl /opt/flowctl/r/installer",
        "send f.whl to /opt/flowctl/r/f.whl",
        f"send versions.txt to {VERSIONS}",
        f"/opt/flowctl/r/bin/python {PIP} install {QUIET} --constraint {VERSIONS} {WHEEL}",
        "rm -rf /opt/flowctl/r/installer /opt/flowctl/r/f.whl /opt/flowctl/r/pip.whl",
        "touch /opt/flowctl/r/built",
    ]


def test_host_needs_pip_if_none_is_bundled() -> None:
    assert "python3 -m venv /opt/flowctl/r" in build_commands(FULL, "")
    with pytest.raises(Refused, match="cannot make a venv") as refused:
        build_commands(BARE, "")
    assert "apt install python3.15-venv" in refused.value.remedy


def test_unspecified_settings_are_kept() -> None:
    urls = {"state": "s", "broker": "b"}
    before = InstalledConfig(slots=4, labels=("gpu=yes",), scheduler=True, cluster="c")
    assert host_install.merge_config(before, RequestedOptions(), **urls) == HostConfig(
        slots=4, labels=("gpu=yes",), scheduler=True, **urls
    )
    requested = RequestedOptions(slots=0, labels=(), scheduler=False)
    assert host_install.merge_config(before, requested, **urls) == HostConfig(**urls)
    assert host_install.merge_config(None, RequestedOptions(), **urls) == HostConfig(**urls)


def test_daemon_options_become_command_line_flags() -> None:
    assert host_install.options(DaemonOptions()) == ()
    assert host_install.options(DaemonOptions(slots=2)) == ("--slots", "2")
    assert host_install.options(DaemonOptions(labels=("a=1", "b=2"))) == (
        "--label",
        "a=1",
        "--label",
        "b=2",
    )


@pytest.mark.parametrize("label", ["gpu", "a=b c", "a=b\nUser=root", "=x", "a=%h"])
def test_invalid_label_never_reaches_a_unit(label: str) -> None:
    with pytest.raises(InvalidInput, match="invalid label"):
        check_labels([label])


def test_shell_startup_output_before_the_response_is_ignored() -> None:
    text = "Welcome to h1!\n" + json.dumps({"cpus": 2}) + "\n"
    assert host_install.answer(text, DaemonOptions) == DaemonOptions(slots=2)


@pytest.mark.parametrize("text", ["", "Welcome to h1!"])
def test_invalid_response_is_shown(text: str) -> None:
    with pytest.raises(Refused, match="unreadable answer"):
        host_install.answer(text, DaemonOptions)


def probe(place: Path) -> HostFacts:
    words = ["sh", "-c", host_install.PROBE, "sh", str(place), sys.executable]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    assert "secret" not in done.stdout
    return host_install.answer(done.stdout, HostFacts)


@pytest.mark.slow
def test_host_reports_its_state_without_passwords(tmp_path: Path) -> None:
    nothing = probe(tmp_path / "none")
    assert (nothing.release, nothing.config) == ("", None)
    assert (nothing.python, nothing.is_suitable) == (sys.executable, True)
    release = tmp_path / "0.1.0-5f2c81aa-x7ab"
    release.mkdir()
    (tmp_path / host_install.CURRENT).symlink_to(release.name)
    config = HostConfig(slots=2, state="postgresql://me:secret@db/x", broker="amqp://me:secret@mq/")
    (tmp_path / host_install.CONFIG_FILE).write_bytes(msgspec.json.encode(config))
    found = probe(tmp_path)
    assert (found.path, found.release) == (str(tmp_path), release.name)
    assert found.config == InstalledConfig(
        slots=2, database="db", cluster=host_install.cluster(config.state, config.broker)
    )


@pytest.mark.slow
def test_a_release_is_stale_when_its_python_has_another_version(tmp_path: Path) -> None:
    release = tmp_path / "0.1.0-5f2c81aa-x7ab"
    for folder in ("bin", "lib/python3.11"):
        (release / folder).mkdir(parents=True)
    (tmp_path / host_install.CURRENT).symlink_to(release.name)
    (release / "bin/python").symlink_to(tmp_path / "python3")
    for version, stale in (("3.11", ()), ("3.13", (release.name,))):
        (tmp_path / f"python{version}").touch()
        (tmp_path / "python3").unlink(missing_ok=True)
        (tmp_path / "python3").symlink_to(f"python{version}")
        assert probe(tmp_path).stale == stale
