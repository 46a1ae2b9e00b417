"""The user and the certificates of a host, with a shell of this machine in place of `ssh`."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Denied, Misconfigured
from flowctl.features.hosts.rules.host_install import (
    HostConfig,
    HostFacts,
    InstalledConfig,
    Login,
    cluster,
)
from flowctl.features.hosts.services import host_access, host_certificates
from flowctl.features.hosts.services.ssh import Shell

WORKING_SUDO = 'while [ "$1" != -- ]; do shift; done; shift; THROUGH=sudo exec "$@"'
ASKING_SUDO = "echo 'sudo: a password is required' >&2; exit 1"
ANN = "case $1 in -u) echo 1000 ;; *) echo ann ;; esac"


def host(folder: Path, **programs: str) -> Shell:
    """Return a host that has the basic programs, and these scripts."""
    tools = folder / "bin"
    tools.mkdir()
    for name in ("sh", "env", "uname", "dirname", "cat", "wc", "mv", "mkdir", "sha256sum"):
        (tools / name).symlink_to(str(shutil.which(name)))
    for name, script in programs.items():
        (tools / name).write_text(f"#!/bin/sh\n{script}\n")
        (tools / name).chmod(0o755)
    return Shell(["env", f"PATH={tools}", f"HOME={folder}", "sh", "-c"], print)


@pytest.mark.slow
def test_a_login_with_sudo_runs_all_commands_through_it(tmp_path: Path) -> None:
    root = host(tmp_path, id=ANN, sudo=WORKING_SUDO).as_root()
    assert root.run(["sh", "-c", "echo $THROUGH"]) == "sudo\n"
    assert root.run_with_secrets(["sh", "-c", "echo $THROUGH; cat"], b"secret") == "sudo\nsecret"


@pytest.mark.parametrize(
    ("programs", "message"),
    [({"sudo": ASKING_SUDO}, "sudo asks ann for a password"), ({}, "the host has no sudo")],
)
def test_a_login_that_cannot_become_root_is_told_why(
    tmp_path: Path, programs: dict[str, str], message: str
) -> None:
    with pytest.raises(Denied, match=message) as denied:
        host(tmp_path, id=ANN, **programs).as_root()
    assert "log in as root" in denied.value.remedy


def test_the_installation_of_a_user_stays_where_it_is(tmp_path: Path) -> None:
    shell = host(tmp_path, id=ANN, sudo=WORKING_SUDO)
    (tmp_path / ".local/lib/flowctl").mkdir(parents=True)
    assert not host_access.choose_user(shell, "").login.owns_folder
    (tmp_path / ".local/lib/flowctl/order.json").touch()
    for path in ("", "~/other/place", str(tmp_path / "a b")):
        access = host_access.choose_user(shell, path)
        assert (access.login.owns_folder, access.is_root, access.shell) == (True, False, shell)


@pytest.mark.parametrize(
    ("has_systemd", "needs_root", "expected"),
    [(True, False, True), (False, True, True), (False, False, False)],
)
def test_sudo_is_used_only_if_it_gives_something(
    has_systemd: bool, needs_root: bool, expected: bool
) -> None:
    login = Login(
        hostname="h1", is_root=False, has_systemd=has_systemd, owns_folder=False, needs_root=needs_root
    )  # fmt: skip
    assert login.prefers_root is expected


def facts(place: Path, *files: str) -> HostFacts:
    config = InstalledConfig(cluster="", files=files)
    return HostFacts(path=str(place), hostname="h1", config=config)


@pytest.mark.slow
def test_the_files_in_urls_reach_the_host_and_new_content_changes_its_urls(tmp_path: Path) -> None:
    shell, found = host(tmp_path), facts(tmp_path / "place")
    authority, key = tmp_path / "a b.pem", tmp_path / "key.pem"
    authority.write_text("authority")
    key.write_text("key")
    config = HostConfig(
        state=f"postgresql://db/x?sslrootcert={tmp_path}/a%20b.pem&sslkey={key}",
        broker=f"amqps://mq/?cacertfile={tmp_path}/a+b.pem&heartbeat=5",
    )
    sent = host_certificates.deliver(shell, found, config)
    copies = {file.read_text(): file for file in (tmp_path / "place/certificates").iterdir()}
    assert sent == HostConfig(
        state=f"postgresql://db/x?sslrootcert={copies['authority']}&sslkey={copies['key']}",
        broker=f"amqps://mq/?cacertfile={copies['authority']}&heartbeat=5",
    )
    assert copies["key"].stat().st_mode & 0o077 == 0
    assert cluster(sent.state, sent.broker) == cluster(config.state, config.broker)

    found = facts(tmp_path / "place", *map(str, copies.values()))
    assert host_certificates.are_delivered(found, config)
    authority.write_text("another authority")
    assert not host_certificates.are_delivered(found, config)
    assert host_certificates.deliver(shell, found, config).broker != sent.broker


def test_a_host_keeps_the_files_that_it_uses_and_its_own_identity(tmp_path: Path) -> None:
    (tmp_path / "client.pem").write_text("the administrator")
    config = HostConfig(
        state="postgresql://db/x?sslrootcert=/etc/only-there.pem",
        broker=f"amqps://mq/?certfile={tmp_path}/client.pem",
    )
    shell = host(tmp_path)
    (tmp_path / "bin/sha256sum").unlink()
    (tmp_path / "bin/sha256sum").write_text("#!/bin/sh\necho 'digest-of-another-file  -'\n")
    (tmp_path / "bin/sha256sum").chmod(0o755)
    found = facts(tmp_path / "place", "/etc/only-there.pem")
    assert host_certificates.deliver(shell, found, config) == config
    with pytest.raises(Misconfigured, match=r"cannot read /etc/only-there\.pem"):
        host_certificates.deliver(shell, replace(found, config=None), config)
