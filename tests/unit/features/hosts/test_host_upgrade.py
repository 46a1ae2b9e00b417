"""The order of an upgrade, with stand-ins for the hosts."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest

from flowctl.errors import InvalidInput, Refused, TimedOut, Unavailable
from flowctl.features.hosts.rules.host_install import HostFacts, InstalledConfig, cluster
from flowctl.features.hosts.services import (
    account_change,
    addresses,
    host_install,
    host_upgrade,
    installed_schema,
    ssh,
)
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_daemons import Resident
from flowctl.features.hosts.services.host_install import HostOutcome, WheelSet
from flowctl.features.hosts.services.wheels import Wheel
from flowctl.model.states import DeploymentStatus, Desired
from flowctl.services.control import Control
from flowctl.state import schema
from tests.support import stores
from tests.support.fleets import START, agent, deployment

OLD, NEW = "0.1.0-aaaaaaaa-0000", "0.2.0-bbbbbbbb-1111"
SENT = WheelSet(own=Wheel(file="f.whl", content=b"", name="0.2.0-bbbbbbbb"), pip=None)


class Hosts:
    """Hosts with the old version, some of which cannot run the new one."""

    def __init__(
        self,
        monkeypatch: pytest.MonkeyPatch,
        *,
        broken: str = "",
        away: str = "",
        scheduler: str = "",
    ) -> None:
        self.broken, self.away, self.scheduler = broken, away, scheduler
        self.runs: dict[str, str] = {}
        self.steps: list[str] = []
        self.startable: set[str] = set()
        self.obstacle = ""
        self.unbuildable = ""
        self.with_outdated_app = ""
        self.pending_migrations = 0
        monkeypatch.setattr(host_upgrade, "connect", self.connect)
        monkeypatch.setattr(installed_schema, "start_obstacle", self.start_obstacle)
        for name in ("examine", "prepare", "check_apps", "activate"):
            monkeypatch.setattr(host_install, name, getattr(self, name))
        for name in ("prepare_return", "finish_return"):
            monkeypatch.setattr(host_install, name, lambda *_: None)
        monkeypatch.setattr(host_upgrade, "served_deployments", lambda *_: frozenset())
        monkeypatch.setattr(host_upgrade, "await_health", lambda _control, found, _before: found)
        monkeypatch.setattr(host_upgrade, "other_workers", lambda *_: [8])
        monkeypatch.setattr(host_upgrade, "replace_workers", self.replace_workers)
        monkeypatch.setattr(account_change, "complete", lambda *_: False)
        monkeypatch.setattr(addresses, "note_upgraded", lambda *_, scheduler: None)

    def replace_workers(self, _control: Control, name: str, *_: Any, pids: list[int]) -> int:
        self.steps.append(f"workers {name}")
        if name == self.unbuildable:
            raise Refused("shop/price has no new worker")
        return len(pids)

    @contextmanager
    def connect(self, host: HostAddress, _report: object) -> Iterator[str]:
        address = host.address
        if address == self.away:
            raise Unavailable(f"cannot reach {address}")
        yield address

    def examine(self, shell: str, _host: HostAddress) -> HostFacts:
        return HostFacts(
            path="/opt", hostname=shell,
            release=self.runs.setdefault(shell, OLD),
            config=InstalledConfig(
                cluster=cluster("postgresql://db/x", "amqp://mq/"), scheduler=shell == self.scheduler
            ),
        )  # fmt: skip

    def start_obstacle(self, shell: str, *_: Any) -> str:
        self.startable.add(shell)
        return self.obstacle

    def prepare(self, shell: str, *_: Any) -> str:
        self.steps.append(f"prepare {shell}")
        return NEW

    def check_apps(self, shell: str, *_: Any) -> None:
        if shell == self.with_outdated_app:
            raise Refused("shop/price would not work")

    def migrate(self) -> list[str]:
        self.steps.append("migrate")
        return []

    def activate(
        self, _control: Control, shell: str, _found: HostFacts, release: str
    ) -> tuple[Resident, Any]:
        self.steps.append(f"{shell} {release[:3]}")
        self.runs[shell] = release
        if (shell, release) == (self.broken, NEW):
            raise TimedOut("agent ended: no luck")
        return Resident(
            agent=shell, keeper="systemd", release=release, pid=7, sentence="", is_restarted=True
        ), agent(shell)

    def upgrade(self, *names: str) -> list[HostOutcome]:
        settings = type("S", (), {"state": "postgresql://db/x", "broker": "amqp://mq/"})
        fleet = type("Fleet", (), {"agents": list})
        present = schema.required_version()
        store = SimpleNamespace(
            schema=lambda: (present, present + self.pending_migrations),
            check_migratable=lambda: None,
            migrate=self.migrate,
            fleet=fleet,
        )
        control = cast("Control", type("C", (), {"settings": settings, "store": store}))
        ended: list[str] = []
        upgrade = host_upgrade.Upgrade(control, SENT, lambda name, line: print(name, line))
        found = upgrade.run(
            [HostAddress(address=name) for name in names],
            ended.append,
            begin=lambda: self.steps.append("begin"),
        )
        assert sorted(ended) == sorted(names)
        assert [outcome.host for outcome in found] == list(names)
        return found


def test_hosts_are_upgraded_one_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch)
    assert [outcome.done for outcome in hosts.upgrade("a", "b", "c")] == ["upgraded"] * 3
    assert sorted(hosts.steps[:3]) == ["prepare a", "prepare b", "prepare c"]
    assert hosts.steps[3] == "begin"
    assert hosts.steps[4:] == ["a 0.2", "b 0.2", "c 0.2", "workers a", "workers b", "workers c"]


@pytest.mark.parametrize("pending_migrations", [0, 1])
def test_an_app_that_would_not_work_prevents_all_changes(
    monkeypatch: pytest.MonkeyPatch, pending_migrations: int
) -> None:
    hosts = Hosts(monkeypatch)
    hosts.with_outdated_app = "b"
    hosts.pending_migrations = pending_migrations

    outcomes = hosts.upgrade("a", "b")

    assert [(outcome.done, outcome.release, outcome.message) for outcome in outcomes] == [
        ("skipped", OLD, "not upgraded, because b failed"),
        ("failed", OLD, "shop/price would not work"),
    ]
    assert sorted(hosts.steps) == ["prepare a", "prepare b"]


def test_a_worker_that_cannot_be_replaced_ends_the_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch)
    hosts.unbuildable = "b"
    assert [(outcome.done, outcome.message) for outcome in hosts.upgrade("a", "b", "c")] == [
        ("upgraded", "1 worker replaced"),
        ("failed", "shop/price has no new worker"),
        ("upgraded", "workers not replaced, because b failed"),
    ]


def test_the_first_failure_is_undone_and_ends_the_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, broken="b")
    first, second, third = hosts.upgrade("a", "b", "c")
    assert hosts.runs == {"a": NEW, "b": OLD, "c": OLD}
    assert (first.done, second.done, third.done) == ("upgraded", "failed", "skipped")
    assert second.release == third.release == OLD
    assert second.message == "returned to the earlier version: agent ended: no luck"
    assert isinstance(second.error, TimedOut)
    assert third.message == "not upgraded, because b failed"
    assert "workers a" not in hosts.steps
    assert hosts.startable == {"a", "b", "c"}


def test_a_host_does_not_return_to_a_version_that_cannot_start(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    hosts = Hosts(monkeypatch, broken="a")
    hosts.obstacle = "it is excluded"
    first, _ = hosts.upgrade("a", "b")
    assert first.message == f"agent ended: no luck; cannot return to {OLD}: it is excluded"
    assert hosts.runs == {"a": NEW, "b": OLD}
    warning = f"warning: {OLD} cannot start again, so the host cannot return to it: it is excluded"
    assert sorted(capsys.readouterr().out.splitlines()[:2]) == [f"a {warning}", f"b {warning}"]


def test_schedulers_are_upgraded_when_the_other_hosts_work(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, broken="b", scheduler="a")
    assert [outcome.done for outcome in hosts.upgrade("a", "b")] == ["skipped", "failed"]
    assert hosts.runs == {"a": OLD, "b": OLD}


def test_host_that_cannot_roll_back_reports_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch)

    def lose(*_: object) -> None:
        hosts.away = "a"
        raise Unavailable("the connection was lost")

    monkeypatch.setattr(host_install, "activate", lose)
    (outcome,) = hosts.upgrade("a")
    assert outcome.message == f"the connection was lost; returning to {OLD} failed: cannot reach a"


def test_unreachable_host_does_not_end_the_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, away="b")
    assert [outcome.done for outcome in hosts.upgrade("a", "b", "c")] == [
        "upgraded",
        "failed",
        "upgraded",
    ]
    assert hosts.runs == {"a": NEW, "c": NEW}


class Fleet:
    """An agent and its deployments, which change each time they are read."""

    def __init__(self, *states: tuple[int, int, DeploymentStatus]) -> None:
        self.states = list(states)

    def agent(self, _name: str) -> Any:
        beats, pid, _ = self.states[0]
        return agent("h1", pid=pid, heartbeat_at=START.replace(second=beats))

    def deployments(self, **_: Any) -> list[Any]:
        *_, status = self.states.pop(0) if len(self.states) > 1 else self.states[0]
        return [
            deployment("price.1", status=status),
            deployment("gone.1", status=DeploymentStatus.STOPPED, requested_status=Desired.REMOVED),
        ]


def healthy(fleet: Fleet) -> Any:
    """Wait for an agent that served two deployments before."""
    from tests.support.screen import StillClock

    class Clock(StillClock):
        def monotonic(self) -> float:
            self.pass_by(15.0)  # few probes: `until` really waits between them
            return self._monotonic

    control = cast(
        "Control", type("C", (), {"clock": Clock(), "store": type("S", (), {"fleet": fleet})})
    )
    return host_upgrade.await_health(control, agent("h1", pid=7), frozenset({"price.1", "gone.1"}))


def test_an_agent_is_healthy_when_it_reports_and_serves_again() -> None:
    starting, running = DeploymentStatus.STARTING, DeploymentStatus.RUNNING
    fleet = Fleet((0, 7, running), (2, 7, starting), (4, 7, running))
    assert healthy(fleet).heartbeat_at.second == 4


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ((0, 7, DeploymentStatus.RUNNING), "agent h1 sends no heartbeats"),
        ((2, 8, DeploymentStatus.RUNNING), "agent h1 ended and was started again"),
        ((2, 7, DeploymentStatus.ERROR), "agent h1 does not serve price.1"),
    ],
)
def test_an_agent_that_does_not_recover_is_reported(
    state: tuple[int, int, DeploymentStatus], expected: str
) -> None:
    with pytest.raises(TimedOut, match=expected):
        healthy(Fleet(state))


def test_a_host_is_not_taken_for_the_copy_of_its_agent_in_a_recovered_cluster(control, monkeypatch):
    stores.beat(control.store, "a")
    pid = control.store.hosts.agents()["a"].pid
    there = Resident(agent="a", keeper="systemd", release=OLD, pid=pid, sentence="")
    monkeypatch.setattr(host_install, "look", lambda *_: there)
    monkeypatch.setattr(host_install, "SILENCE", 0.1)
    host = HostAddress(address="a")
    found = Hosts(monkeypatch).examine("a", host)
    with pytest.raises(Refused, match="another cluster"):
        host_install.check_same(control, None, host, found)


@pytest.mark.parametrize("address", ["-oProxyCommand=x", "me@-oX", "[-oX]:22", "-oX@h1"])
def test_an_address_is_never_an_option_of_ssh(address):
    with pytest.raises(InvalidInput, match="invalid host"):
        ssh.arguments(address)
