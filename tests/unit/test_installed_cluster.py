"""A flowctl that `host install` made opens the cluster of its host, and never an empty one in its place."""

import json
import sys
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Denied, Misconfigured
from flowctl.features.hosts.services import host_launcher

URLS = {"state": "postgresql://me:secret@db/x", "broker": "amqp://me:secret@mq/x"}


@pytest.fixture
def order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    release = tmp_path / "flowctl/0.6.0-5f2c81aa-x7ab"
    release.mkdir(parents=True)
    (release.parent / "current").symlink_to(release.name)
    (release.parent / "order.json").write_text(json.dumps(URLS))
    monkeypatch.setattr(sys, "prefix", str(release))
    return release.parent / "order.json"


def test_the_cluster_of_the_host_is_the_default(order: Path, tmp_path: Path) -> None:
    settings = load({"HOME": str(tmp_path)})
    assert (settings.state, settings.broker) == (URLS["state"], URLS["broker"])
    assert settings.origin["state"] == str(order)


@pytest.mark.usefixtures("order")
@pytest.mark.parametrize("variable", ["FLOWCTL_HOME", "FLOWCTL_DATA", "FLOWCTL_STATE"])
def test_another_cluster_gets_no_url_of_the_host(tmp_path: Path, variable: str) -> None:
    value = f"sqlite:///{tmp_path}/x.db" if variable == "FLOWCTL_STATE" else str(tmp_path)
    assert load({"HOME": str(tmp_path), variable: value}).embedded


@pytest.mark.usefixtures("order")
def test_a_user_without_the_right_gets_an_error_but_can_manage_contexts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = Path.read_bytes

    def deny(file: Path) -> bytes:
        if file.name == "order.json":  # permissions do not stop root
            raise PermissionError
        return read(file)

    monkeypatch.setattr(Path, "read_bytes", deny)
    with pytest.raises(Denied, match="you may not use the cluster of this host") as denied:
        load({"HOME": str(tmp_path)})
    assert "flowctl-admin" in denied.value.remedy
    assert load({"HOME": str(tmp_path)}, uses_host=False).embedded


@pytest.mark.parametrize("content", [b"", b"[]", b"{}", b"\xff", b'{"state": "", "broker": ""}'])
def test_a_damaged_order_is_an_error(order: Path, tmp_path: Path, content: bytes) -> None:
    order.write_bytes(content)
    with pytest.raises(Misconfigured, match="does not contain the URLs"):
        load({"HOME": str(tmp_path)})


def test_the_link_never_replaces_or_removes_another_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link, place = tmp_path / "bin/flowctl", tmp_path / "flowctl"
    monkeypatch.setattr(host_launcher, "SHARED", link)
    for _ in range(2):
        assert host_launcher.add_link(place, is_service=True) == str(link)
    assert host_launcher.find_link(place, is_service=True) == [link]
    link.unlink()
    link.write_text("another program")
    assert host_launcher.add_link(place, is_service=True) == f"{place}/current/bin/flowctl"
    assert host_launcher.find_link(place, is_service=True) == []
    assert link.read_text() == "another program"
