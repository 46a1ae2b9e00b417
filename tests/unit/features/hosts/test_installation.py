"""The plan and the order of `host install`, with stand-ins for the hosts."""

from collections.abc import Collection
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any, cast

import pytest

from flowctl.errors import Denied, Refused
from flowctl.features.hosts.rules.host_install import (
    HostFacts,
    InstalledConfig,
    RequestedOptions,
    cluster,
)
from flowctl.features.hosts.services import (
    account_change,
    addresses,
    host_access,
    host_change,
    host_install,
    host_keys,
    host_records,
    host_survey,
    installation,
)
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_change import HostChange
from flowctl.features.hosts.services.host_install import HostOutcome, WheelSet
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.wheels import Wheel
from flowctl.services.cluster import fleet
from flowctl.services.control import Control

PACKAGE = "0.6.0-bbbbbbbb"
OLD = ("postgresql://db/x", "amqp://mq/")
NEW = ("postgresql://db/x", "amqps://mq/")


class Hosts:
    """Hosts whose names tell their state: `new...` has no flowctl, and `...scheduler` has one."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cut_off = ""
        self.broken = ""
        self.with_outdated_app = ""
        self.has_python = True
        self.denial: Denied | None = None
        self.changed: list[HostChange] = []
        wheels = WheelSet(own=Wheel(file="f.whl", content=b"", name=PACKAGE), pip=None)
        monkeypatch.setattr(installation, "WheelSet", lambda: wheels)
        monkeypatch.setattr(host_survey, "survey", self._survey)
        monkeypatch.setattr(host_access, "connect", lambda host, _: nullcontext(host.name))
        monkeypatch.setattr(host_install, "check_apps", self._check_apps)
        monkeypatch.setattr(host_install, "examine", lambda _shell, host: self._facts(host))
        monkeypatch.setattr(host_install, "prepare", lambda *_: f"{PACKAGE}-0000")
        monkeypatch.setattr(account_change, "try_out", self._try_out)
        monkeypatch.setattr(host_change, "carry_out", self._carry_out)
        monkeypatch.setattr(host_keys, "gather", lambda *_: ("", True))
        monkeypatch.setattr(fleet, "agents", lambda _control: [])
        monkeypatch.setattr(addresses, "installing", lambda *_, **__: nullcontext())
        monkeypatch.setattr(host_records, "with_schedulers", lambda _control, found: found)

    def _facts(self, host: HostAddress) -> HostFacts:
        is_new = host.name.startswith("new")
        config = InstalledConfig(
            cluster=cluster(*OLD), accounts=("agentd",), scheduler=host.name.endswith("scheduler")
        )
        return HostFacts(
            path="/opt/flowctl", hostname=host.bare, machine="x86_64", is_suitable=self.has_python,
            release="" if is_new else f"{PACKAGE}-0000", config=None if is_new else config,
        )  # fmt: skip

    def _check_apps(self, name: str, *_: object) -> None:
        if name == self.with_outdated_app:
            raise Refused("shop/price would not work")

    def _survey(self, host: HostAddress, _report: object) -> SurveyedHost:
        return SurveyedHost(host, host.bare, self._facts(host), not self.denial, self.denial)

    def _try_out(
        self, _control: object, _shell: object, host: HostAddress, *change: Any, **_: Any
    ) -> HostChange:
        if host.name == self.cut_off:
            raise Refused("the host cannot use the broker")
        is_old = not host.name.startswith("new")
        return HostChange(host, *change, needs_new_workers=is_old, was_interrupted=False)

    def _carry_out(self, _control: object, change: HostChange, _report: object) -> HostOutcome:
        self.changed.append(change)
        if change.host.name == self.broken:
            raise Refused("the change was taken back")
        return HostOutcome(change.host.name, "changed")


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> Hosts:
    return Hosts(monkeypatch)


def surveyed(
    *names: str, api: Collection[str] = (), needs_root: bool = False, **options: Any
) -> installation.Installation:
    targets = [HostAddress(address=name) for name in names]
    made = installation.Installation(targets, RequestedOptions(**options), print, api=api)
    made.survey(needs_root=needs_root)
    return made


def run(*names: str, urls: tuple[str, str] = NEW) -> list[str]:
    made = surveyed(*names)
    control = SimpleNamespace(settings=SimpleNamespace(state=urls[0], broker=urls[1]))
    made.run(cast("Control", control), print)
    return [outcome.done for outcome in made.outcomes]


def test_new_hosts_come_first_and_schedulers_last(hosts: Hosts) -> None:
    assert run("a-scheduler", "b", "new") == ["changed"] * 3
    assert [change.host.name for change in hosts.changed] == ["new", "b", "a-scheduler"]


def test_no_host_gets_urls_that_one_cannot_use(hosts: Hosts) -> None:
    hosts.cut_off = "b"
    assert run("a", "b", "c") == ["skipped", "failed", "skipped"]
    assert hosts.changed == []


def test_no_host_is_changed_if_an_app_would_not_work_on_one(hosts: Hosts) -> None:
    hosts.with_outdated_app = "b"
    assert run("a", "b", "c", urls=OLD) == ["skipped", "failed", "skipped"]
    assert hosts.changed == []


def test_a_host_that_lacks_python_gets_it_unless_the_user_names_one(hosts: Hosts) -> None:
    hosts.has_python = False
    plan = list(surveyed("a", "new").plan(*OLD))
    assert plan[0] == ("new", "install Python 3.15.1 of conda-forge in /opt/flowctl")

    (outcome,) = surveyed("new", python="/usr/bin/python3.11").outcomes
    assert outcome.message.startswith(
        "--python /usr/bin/python3.11: it is not a complete Python 3.15"
    )


def test_a_new_host_that_fails_does_not_stop_a_change(hosts: Hosts) -> None:
    hosts.cut_off = "new"
    assert run("a", "new") == ["changed", "failed"]


def test_the_first_failure_leaves_the_remaining_hosts_as_they_are(hosts: Hosts) -> None:
    hosts.broken = "b"
    assert run("a", "b", "c") == ["changed", "failed", "skipped"]


@pytest.mark.usefixtures("hosts")
def test_the_plan_names_only_what_changes() -> None:
    assert list(surveyed("a", "b-scheduler").plan(*OLD)) == []
    assert list(surveyed("a", "new", slots=4).plan(*NEW)) == [
        ("a", "try the new URLs and certificates, then give them to its daemons and workers"),
        ("a", "set its slots to 4"),
        ("new", "install flowctl in /opt/flowctl, and run an agent under systemd"),
        ("new", "set its slots to 4"),
    ]


@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize(
    ("names", "running", "options", "expected"),
    [
        (["new1", "new2", "new3"], [], {}, ["new1", "new2"]),
        (["a-scheduler", "new1", "new2"], ["a-scheduler"], {}, ["new1"]),
        (["a", "new1"], ["x", "y"], {}, []),
        (["new1"], [], {"scheduler": False}, []),
    ],
)
def test_new_hosts_get_the_schedulers_that_the_cluster_lacks(
    names: list[str], running: list[str], options: dict[str, Any], expected: list[str]
) -> None:
    made = surveyed(*names, **options)
    made.add_schedulers(running)
    assert [name for name, line in made.plan(*OLD) if "scheduler" in line] == expected


@pytest.mark.usefixtures("hosts")
def test_each_new_member_of_replicated_servers_gets_a_scheduler() -> None:
    members = ["new2", "new3", "new4"]
    made = surveyed("new1", *members)
    made.add_schedulers([], members)
    assert [name for name, line in made.plan(*OLD) if "scheduler" in line] == members


@pytest.mark.usefixtures("hosts")
def test_the_second_of_two_hosts_with_one_name_is_refused() -> None:
    (outcome,) = surveyed("new:22", "new:23").outcomes
    assert (outcome.host, outcome.message) == (
        "new:23",
        'it has the same host name as new:22: "new"',
    )


def test_a_login_without_sudo_gets_a_warning_or_where_root_is_needed_an_error(hosts: Hosts) -> None:
    hosts.denial = Denied("sudo asks ann for a password", remedy="log in as root")
    (_, warning), (_, remedy) = surveyed("new").warnings()
    assert warning.endswith("do not start after a reboot, because sudo asks ann for a password")
    assert remedy == "try: log in as root"
    for made in (surveyed("new", api={"new"}), surveyed("new", needs_root=True)):
        assert "needs root, but sudo asks ann for a password" in made.outcomes[0].message
