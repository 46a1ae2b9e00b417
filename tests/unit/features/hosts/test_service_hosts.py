"""Which hosts are meant, what they may be given, and how it is told when they do not answer."""

import zipfile
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import msgspec
import pytest

from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import Settings, load
from flowctl.errors import Denied, FlowError, Refused, TimedOut, Unavailable
from flowctl.features.hosts.rules.host_install import HostFacts
from flowctl.features.hosts.services import host_install, ssh, wheels
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_daemons import Resident
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.model.cluster.fleet import Agent
from flowctl.model.states import AgentStatus

FAR = HostAddress(address="root@h1")
SERVERS = {"FLOWCTL_STATE": "postgresql://me:secret@db/x", "FLOWCTL_BROKER": "amqp://mq/"}


def settings(home: Path, **environ: str) -> Settings:
    return load({"FLOWCTL_HOME": str(home)} | environ)


@pytest.mark.parametrize(
    ("name", "url"),
    [
        ("FLOWCTL_STATE", "sqlite:////srv/state.db"),
        ("FLOWCTL_STATE", "postgresql://me:secret@localhost/x"),
        ("FLOWCTL_STATE", "postgresql://me:secret@/x?host=/run/postgresql"),
        ("FLOWCTL_BROKER", "embedded:////srv/broker.db"),
        ("FLOWCTL_BROKER", "amqp://me:secret@127.0.0.1:5672/"),
    ],
)
def test_local_only_server_addresses_are_rejected(tmp_path: Path, name: str, url: str) -> None:
    with pytest.raises(Refused, match="h1 cannot reach the") as refused:
        host_install.check_shared(settings(tmp_path, **SERVERS | {name: url}), [FAR])
    assert "secret" not in str(refused.value)


def test_remotely_reachable_servers_are_accepted(tmp_path: Path) -> None:
    host_install.check_shared(settings(tmp_path, **SERVERS), [FAR])
    here = {name: url.replace("@db", "@127.0.0.1") for name, url in SERVERS.items()}
    host_install.check_shared(
        settings(tmp_path, **here), [HostAddress(address="me@localhost:2222")]
    )


def test_a_host_that_fails_does_not_hold_up_the_others() -> None:
    reported: list[tuple[str, str]] = []

    def act(host: HostAddress) -> HostOutcome:
        if host is FAR:
            raise Unavailable("cannot reach h1", remedy="ssh h1")
        return HostOutcome(host.name, "installed")

    hosts = [FAR, *(HostAddress(address=f"n{number}") for number in range(20))]
    first, *others = host_install.on_each(
        hosts, act, lambda name, line: reported.append((name, line))
    )
    assert isinstance(first.error, Unavailable)
    assert {other.done for other in others} == {"installed"}
    assert reported == [("h1", "error: cannot reach h1"), ("h1", "try: ssh h1")]


def test_internal_error_is_not_a_host_failure() -> None:
    with pytest.raises(ZeroDivisionError):
        host_install.on_each([FAR], lambda _host: HostOutcome("", str(1 // 0)), lambda *_: None)


@pytest.mark.slow
@pytest.mark.parametrize("about", ["METADATA", "PKG-INFO"])
def test_an_installation_is_packed_the_same_every_time(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, about: str
) -> None:
    described = tmp_path / ("flowctl-1.dist-info" if about == "METADATA" else "flowctl.egg-info")
    described.mkdir()
    (described / about).write_text("Name: flowctl\nVersion: 1\nRequires-Dist: pika\n")
    monkeypatch.syspath_prepend(tmp_path)
    parcel = wheels.own()
    assert parcel == wheels.own()
    with zipfile.ZipFile(BytesIO(parcel.content)) as archive:
        names = set(archive.namelist())
        assert archive.testzip() is None
        (metadata,) = (name for name in names if name.endswith("/METADATA"))
        assert b"Requires-Dist: pika" in archive.read(metadata)
    assert {"agentd/runtime/executor.py", "flowctl/py.typed", "schedulerd/__main__.py"} <= names
    assert any(name.endswith("systemd/flowctl-agentd.service") for name in names)
    assert "flowctl/versions.txt" in names
    assert not any("__pycache__" in name for name in names)


@pytest.mark.parametrize(
    ("expected", "kind", "message", "remedy"),
    [
        ("Host key verification failed.\r\n", Denied, "me@h1:2222: the host key is not in known_hosts",
         "connect once and verify the key: ssh -p 2222 me@h1"),
        ("me@h1: Permission denied (publickey).", Denied, "me@h1:2222 accepts none of the SSH keys",
         "ssh-copy-id -p 2222 me@h1; if your key has a passphrase: ssh-add"),
        ("ssh: connect to host h1 port 2222: No route to host\r\n", Unavailable,
         "cannot reach me@h1:2222: connect to host h1 port 2222: No route to host", "ssh -p 2222 me@h1"),
        (("Welcome\nchannel 0: open failed: connect failed: Connection refused\r\n"
         "stdio forwarding failed\r\nkex_exchange_identification: Connection closed by remote host\r\n"),
         Unavailable, "cannot reach me@h1:2222: connect failed: Connection refused", "ssh"),
        ("", Unavailable, "cannot reach me@h1:2222: no login within 20 s", "ssh"),
    ],
)  # fmt: skip
def test_ssh_errors_suggest_a_remedy(
    expected: str, kind: type[FlowError], message: str, remedy: str
) -> None:
    error = ssh.explain(expected, "me@h1:2222")
    assert type(error) is kind
    assert error.message == message
    assert remedy in error.remedy


@pytest.mark.parametrize(
    ("pid", "expected"), [(0, "agent h1 ended: no database"), (7, "agent h1 has not registered")]
)
def test_agent_that_fails_to_register_reports_the_reason(
    monkeypatch: pytest.MonkeyPatch, pid: int, expected: str
) -> None:
    there = Resident(agent="h1", keeper="nobody", release="r", pid=pid, sentence="no database")
    control = SimpleNamespace(
        clock=SystemClock(), store=SimpleNamespace(fleet=SimpleNamespace(agents=tuple))
    )
    shell = SimpleNamespace(run=lambda _words: msgspec.json.encode(there).decode())
    monkeypatch.setattr(host_install, "_LOOK", 0.01)
    monkeypatch.setattr(host_install, "START_TIMEOUT", 0.02)
    with pytest.raises(TimedOut, match=expected) as late:
        host_install._await_agent(control, shell, "/opt/flowctl/r", there)  # type: ignore[arg-type]
    assert "no database" in late.value.message


def test_two_hosts_of_one_name_are_not_taken_for_one() -> None:
    found = HostFacts(path="/opt/flowctl", hostname="debian")
    serving = cast("Agent", SimpleNamespace(name="debian", status=AgentStatus.RUNNING))
    lost = cast("Agent", SimpleNamespace(name="debian", status=AgentStatus.LOST))
    with pytest.raises(Refused, match='"debian" is already running'):
        host_install.check_name(found, [serving])
    host_install.check_name(found, [lost])
    host_install.check_name(
        msgspec.structs.replace(found, release="0.1.0-5f2c81aa-x7ab"), [serving]
    )
