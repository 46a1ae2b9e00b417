"""Connections to real ssh servers, configured in `~/.ssh/config` as for `ssh`."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from flowctl.base.system import ssh_processes
from flowctl.errors import Denied, TimedOut, Unavailable
from flowctl.features.hosts.services import host_install, ssh
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.ssh import reach
from tests.servers import sshd
from tests.servers.sshd import SshServer
from tests.support.cluster import TIMEOUT, until
from tests.support.needs import need

pytestmark = pytest.mark.slow("ssh")


NODES = """\
Host gate
  Port {gate}
Host node*
  Port {node}
  ProxyJump gate
Host gate node* direct*
  HostName 127.0.0.1
  User {user}
  IdentityFile {key}
Host direct*
  Port {node}
"""


@pytest.fixture(scope="module")
def gate(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshServer]:
    """The jump host."""
    need(sshd.is_installed(), "sshd")
    server = SshServer(tmp_path_factory.mktemp("gate"))
    until(server.answers, "the jump host answers")
    yield server
    server.close()


@pytest.fixture(scope="module")
def node(gate: SshServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshServer]:
    """A host behind the jump host, which the same user knows."""
    server = SshServer(tmp_path_factory.mktemp("node"), gate.home)
    until(server.answers, "the host answers")
    yield server
    server.close()


@pytest.fixture(autouse=True)
def config(gate: SshServer, node: SshServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The configuration of the user, with the hosts in an included file."""
    for name, value in gate.environment.items():
        monkeypatch.setenv(name, value)
    folder = gate.home / ".ssh"
    (folder / "nodes").write_text(
        NODES.format(gate=gate.port, node=node.port, user=node.user, key=node.key)
    )
    config, known = folder / "config", (folder / "known_hosts").read_text()
    before = config.read_text()
    config.write_text(f"Include {folder}/nodes\n{before}")
    yield config
    config.write_text(before)
    (folder / "known_hosts").write_text(known)


def logins(server: SshServer) -> int:
    """Return how many connections a server has accepted."""
    return server.log.read_text().count("Accepted publickey")


def greeting(address: str, key: str = "") -> str:
    """Return the output of a command on a host."""
    with reach(address, key=key, report=print) as shell:
        return shell.run(["echo", "hello", "$HOME"])


def test_a_host_behind_a_jump_host_is_reached_as_configured(
    gate: SshServer, node: SshServer
) -> None:
    before = logins(gate), logins(node)
    with reach("node7", report=print) as shell:
        assert shell.run(["echo", "one"]) == "one\n"
        assert shell.run(["echo", "two"]) == "two\n"
    assert (logins(gate), logins(node)) == (before[0] + 1, before[1] + 1)


def test_a_key_can_be_in_an_agent(node: SshServer, config: Path, tmp_path: Path) -> None:
    folder = config.parent
    (folder / "nodes").write_text((folder / "nodes").read_text().replace("IdentityFile", "#"))
    with pytest.raises(Denied, match="accepts none of the SSH keys"):
        greeting("direct")
    place = tmp_path / "agent"
    agent = subprocess.Popen(["ssh-agent", "-D", "-a", place], stdout=subprocess.DEVNULL)
    try:
        until(place.exists, "the agent listens")
        environment = os.environ | {"SSH_AUTH_SOCK": str(place)}
        subprocess.run(["ssh-add", "-q", node.key], env=environment, check=True)
        config.write_text(
            config.read_text().replace("IdentityAgent none", f"IdentityAgent {place}")
        )
        assert greeting("direct") == "hello $HOME\n"
    finally:
        agent.terminate()
        agent.wait()


def test_a_key_file_can_be_given(node: SshServer) -> None:
    assert greeting(node.address, key=str(node.key)) == "hello $HOME\n"


def test_host_keys_are_checked_as_ssh_does(node: SshServer, config: Path) -> None:
    known = config.parent / "known_hosts"
    other = (node.home / ".ssh/id.pub").read_text().split()[1]
    known.write_text(f"[127.0.0.1]:{node.port} ssh-ed25519 {other}\n")
    with pytest.raises(Denied, match="differs from the one in known_hosts") as changed:
        greeting("direct")
    assert (
        changed.value.remedy
        == f"if the key was replaced, remove line 1 of {known}, and add the new one"
    )
    known.unlink()
    with pytest.raises(Denied, match="direct: the host key is not in known_hosts") as unknown:
        greeting("direct")
    assert unknown.value.remedy == (
        "connect once and verify the key: ssh direct; in CI, add the line that "
        "ssh-keyscan prints on a trusted machine to ~/.ssh/known_hosts"
    )
    config.write_text(f"StrictHostKeyChecking accept-new\n{config.read_text()}")
    assert greeting("direct") == "hello $HOME\n"
    assert known.exists()


def test_a_jump_host_that_is_down_is_named(gate: SshServer, config: Path) -> None:
    text = config.read_text()
    config.write_text(f"Host gate\n  Port 1\nHost *\n{text}")
    with pytest.raises(Unavailable, match=r"cannot reach node1: .*port 1: Connection refused"):
        greeting("node1")


def test_a_lost_connection_fails_and_is_not_opened_again(node: SshServer) -> None:
    before = logins(node)
    with reach("direct", report=print) as shell:
        shell.run(["true"])
        for process in psutil.Process(node.process.pid).children(recursive=True):
            process.kill()
        for _ in range(2):
            with pytest.raises(Unavailable, match="the connection was lost"):
                shell.run(["true"])
    assert logins(node) == before + 1


def test_each_command_logs_in_where_ssh_cannot_share_connections(
    node: SshServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ssh_processes, "CAN_SHARE_CONNECTIONS", False)
    before = logins(node)

    with reach("direct", report=print) as shell:
        assert [shell.run(["echo", word]) for word in "ab"] == ["a\n", "b\n"]

    assert logins(node) == before + 3


def test_hung_command_is_abandoned(tmp_path: Path) -> None:
    file = tmp_path / "pid"
    with reach("direct", report=print) as shell:
        with pytest.raises(TimedOut, match="no result after 1 s"):
            shell.run(["sh", "-c", f"echo $$ > {file}; exec sleep 600"], timeout=1)
        assert shell.run(["echo", "next"]) == "next\n"
    until(lambda: file.exists() and file.read_text().endswith("\n"), "the command began")
    psutil.Process(int(file.read_text())).terminate()  # the host still runs it


def test_ctrl_c_ends_a_command_at_once(tmp_path: Path) -> None:
    file = tmp_path / "pid"

    def interrupt(_line: str) -> None:
        os.kill(os.getpid(), signal.SIGINT)

    script = f"echo $$ > {file}; echo started >&2; exec sleep 6000"
    with reach("direct", report=interrupt) as shell, pytest.raises(KeyboardInterrupt):
        shell.run(["sh", "-c", script], timeout=6000)
    psutil.Process(int(file.read_text())).terminate()  # the host still runs it


def test_a_sent_file_is_complete_and_private(tmp_path: Path) -> None:
    content = os.urandom(3_000_000)
    with reach("direct", report=print) as shell:
        shell.send(content, f"{tmp_path}/a file")
    assert (tmp_path / "a file").read_bytes() == content
    assert (tmp_path / "a file").stat().st_mode & 0o777 == 0o600
    assert [file.name for file in tmp_path.iterdir()] == ["a file"]


def test_fifty_hosts_at_once_do_not_wait_for_one_that_hangs(
    config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ssh, "CONNECT_TIMEOUT", TIMEOUT)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        config.write_text(f"Host direct0\n  Port {port}\nHost *\n{config.read_text()}")
        ended: list[str] = []

        def end(name: str) -> None:
            ended.append(name)
            if len(ended) == 50:
                silent.close()

        hosts = [HostAddress(address=f"direct{number}") for number in range(51)]
        outcomes = host_install.on_each(
            hosts,
            lambda host: HostOutcome(host.name, greeting(host.address)),
            lambda name, line: print(name, line),
            end,
        )
    hung, *others = outcomes
    assert {other.done for other in others} == {"hello $HOME\n"}
    assert ended[-1] == "direct0"
    # It was still waiting when the others were done.
    assert hung.error is not None
    assert "Connection refused" in hung.error.message
