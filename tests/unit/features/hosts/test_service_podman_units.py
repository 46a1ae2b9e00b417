"""The units with which an agent under systemd starts containers."""

import re
from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.features.hosts.services import systemd_units
from tests.support.systemd import complaints

DROP_IN = "flowctl-agentd.service.d/podman.conf"
IMPLY_NO_NEW_PRIVILEGES = (
    "SystemCallFilter|SystemCallArchitectures|RestrictAddressFamilies|RestrictNamespaces|PrivateDevices|"
    "ProtectKernelTunables|ProtectKernelModules|ProtectKernelLogs|ProtectClock|ProtectHostname|"
    "MemoryDenyWriteExecute|RestrictRealtime|RestrictSUIDSGID|DynamicUser|LockPersonality"
)
"""Settings with which systemd also sets NoNewPrivileges=yes for units with a user."""


@pytest.fixture
def units(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of the units below a root, where podman is installed."""
    program = tmp_path / "bin/podman"
    program.parent.mkdir()
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:/usr/bin:/bin")
    return tmp_path / "etc/systemd/system"


def install(units: Path, *programs: str) -> list[str]:
    files = systemd_units.install(programs, root=units.parents[2])
    return [str(file.relative_to(units)) for file in files]


def test_the_agent_uses_the_socket_of_podman(units: Path) -> None:
    assert install(units, "podman") == ["flowctl-podman.socket", "flowctl-podman.service", DROP_IN]
    listens = re.search(
        "^ListenStream=(.+)$", (units / "flowctl-podman.socket").read_text(), re.MULTILINE
    )
    assert listens is not None
    assert f"Environment=CONTAINER_HOST=unix://{listens[1]}" in (units / DROP_IN).read_text()


@pytest.mark.slow("systemd")
def test_systemd_accepts_the_units_and_restricts_nothing(units: Path) -> None:
    install(units, "podman")
    service = units / "flowctl-podman.service"
    assert f"ExecStart={units.parents[2]}/bin/podman " in service.read_text()
    assert [complaints(service), complaints(service.with_suffix(".socket"))] == [[], []]
    assert not re.search(f"^({IMPLY_NO_NEW_PRIVILEGES})=", service.read_text(), re.MULTILINE)


def test_the_unit_of_the_agent_stays_as_it_is(units: Path) -> None:
    install(units, "agentd")
    agent = (units / "flowctl-agentd.service").read_text()
    install(units, "podman")
    assert (units / "flowctl-agentd.service").read_text() == agent


def test_uninstalling_keeps_files_of_the_administrator(units: Path) -> None:
    install(units, "agentd", "podman")
    own = (units / DROP_IN).with_name("override.conf")
    own.touch()
    assert len(systemd_units.uninstall(["podman"], root=units.parents[2])) == 3
    assert sorted(path.name for path in units.rglob("*") if path.is_file()) == [
        "flowctl-agentd.service",
        systemd_units.SHUTDOWN,
        own.name,
    ]
    own.unlink()
    install(units, "podman")
    systemd_units.uninstall(systemd_units.SERVICES, root=units.parents[2])
    assert list(units.iterdir()) == []


def test_the_order_of_a_shutdown_stays_until_the_last_daemon_is_removed(units: Path) -> None:
    install(units, "agentd", "schedulerd")
    systemd_units.uninstall(["schedulerd"], root=units.parents[2])
    assert (units / systemd_units.SHUTDOWN).exists()
    systemd_units.uninstall(["agentd"], root=units.parents[2])
    assert list(units.iterdir()) == []


def test_podman_must_be_installed(units: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(units))
    with pytest.raises(Refused, match="podman is not installed"):
        install(units, "podman")
    assert not units.exists()
