"""Who sets the automatic backups up, with which recovery key, and what the plan warns of."""

import dataclasses
import os
import re
import shutil
import subprocess
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import Settings, load
from flowctl.errors import FlowError, Refused
from flowctl.features.backup.services import credentials
from flowctl.features.backup.services.automatic import BackupJob
from flowctl.features.hosts.rules.automatic_backups import OFF, TIME, BackupLocation
from flowctl.features.hosts.rules.host_install import HostFacts
from flowctl.features.hosts.rules.servers.facts import ServersFacts
from flowctl.features.hosts.services import host_access, host_install, host_survey, systemd_units
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups import backup_timer, cluster_key
from flowctl.features.hosts.services.backups.backup_setup import BackupSetup, missing_warnings
from flowctl.features.hosts.services.cluster_update import ClusterUpdate
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.servers import authority, servers_hosts
from flowctl.features.hosts.services.ssh import Shell
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.hosts import Host
from flowctl.services.control import Control
from tests.support.needs import need

NOW = datetime(2030, 1, 1, tzinfo=UTC)
ON_H3 = BackupRecord(kind=AUTOMATIC, host="h3", since=NOW)
BUCKET = BackupLocation(bucket="s3://backups")


def raise_error(_host: HostAddress, error: FlowError) -> None:
    raise error


def backup_setup(
    settings: Settings,
    requested: BackupLocation | None = None,
    *,
    servers: Any = None,
    has_services: bool = True,
    bucket_credentials: str = "",
) -> BackupSetup:
    """Return the setup of a command that installs h2 and h3."""
    surveyed = {
        name: SurveyedHost(HostAddress(address=name), name, None, has_services)
        for name in ("h2", "h3")
    }
    installation: Any = SimpleNamespace(outcomes=[], surveyed=surveyed, fail=raise_error)
    return BackupSetup(
        settings,
        installation,
        print,
        requested=requested,
        servers=servers,
        bucket_credentials=bucket_credentials,
    )


class TimerHost:
    """The shell of a host that keeps the settings of its timer."""

    report = print

    def __init__(self) -> None:
        self.job = BackupJob()
        self.fails = False

    def run(self, words: list[str], **_options: Any) -> str:
        if self.fails and words[-1].startswith("systemctl start"):
            raise Refused("exit status 1")
        if words[-1] == backup_timer.REMOVE:
            self.job = BackupJob()
        return f"enabled\n{msgspec.json.encode(self.job).decode()}"

    def run_with_secrets(self, _words: list[str], job: bytes) -> None:
        self.job = msgspec.json.decode(job, type=BackupJob)


@pytest.mark.slow
def test_the_recovery_key_stays_until_the_backups_are_turned_off(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def install(user: str, place: BackupLocation) -> None:
        settings = load({"FLOWCTL_HOME": str(tmp_path / user)})
        settings.paths.make()
        backup_setup(settings, place, servers=servers).run(control)

    hosts = {"h2": TimerHost(), "h3": TimerHost()}
    shell = Shell(["sh", "-c", 'printf Welcome\\\\n; eval "$0"'], print)
    servers = SimpleNamespace(
        name="h1",
        hosts=[
            SimpleNamespace(name="h1", facts=ServersFacts(), connect=lambda: nullcontext(shell))
        ],
        is_replicated=False,
        is_named=lambda _name: False,
        prepare_backups=lambda: "the authority",
    )
    monkeypatch.setattr(cluster_key, "FILE", str(tmp_path / "recovery.pub"))
    monkeypatch.setattr(host_access, "connect", lambda host, _: nullcontext(hosts[host.name]))
    monkeypatch.setattr(host_install, "require_installed", lambda host, _: Host(address=""))
    control.store.hosts.put([Host(address=name) for name in hosts])
    install("operator", BackupLocation(host="h3"))
    (saved,) = tmp_path.rglob("recovery.keys")
    install("colleague", BackupLocation(host="h2"))
    assert hosts["h3"].job == BackupJob()
    assert credentials.find_private_key(hosts["h2"].job.servers, saved)

    Path(cluster_key.FILE).unlink()
    with pytest.raises(FlowError, match="have the recovery key"):
        install("colleague", BackupLocation(host="h3"))
    assert list(tmp_path.rglob("recovery.keys")) == [saved]
    install("colleague", BackupLocation(host="h2"))  # the timer there still has the key
    install("colleague", BackupLocation(host="h3"))
    assert credentials.find_private_key(hosts["h3"].job.servers, saved)

    install("colleague", OFF)
    install("colleague", BackupLocation(host="h3"))
    with pytest.raises(FlowError, match="does not contain it"):
        credentials.find_private_key(hosts["h3"].job.servers, saved)


@pytest.mark.parametrize("place", [BackupLocation(host="h2"), BUCKET], ids=["host", "bucket"])
def test_backups_stay_in_their_place_if_the_first_one_in_the_new_place_fails(
    control: Control, monkeypatch: pytest.MonkeyPatch, place: BackupLocation
) -> None:
    hosts = {"h2": TimerHost(), "h3": TimerHost()}
    monkeypatch.setattr(host_access, "connect", lambda host, _: nullcontext(hosts[host.name]))
    monkeypatch.setattr(host_install, "require_installed", lambda host, _: Host(address=""))
    control.store.hosts.put([Host(address=name) for name in hosts])
    backup_setup(control.settings, BackupLocation(host="h3", bucket="s3://old")).run(control)
    control.store.backups.note_success(NOW, "file")
    before = control.store.backups.records()
    for host in hosts.values():
        host.fails = True
    with pytest.raises(FlowError) as raised:
        backup_setup(control.settings, place).run(control)
    assert raised.value.message.endswith("the backups stay in s3://old")
    assert control.store.backups.records() == before
    assert [host.job.bucket for host in hosts.values()] == ["", "s3://old"]


def test_own_servers_get_backups_by_default_on_a_host_without_the_database(
    control: Control,
) -> None:
    default = backup_setup(dataclasses.replace(control.settings, state="postgresql://h3/flowctl"))
    assert default.applies_without_servers(None)
    host, change = default.plan(None, [])[0]
    assert (host, change[:21]) == ("h2", "back up twice an hour")
    assert not default.applies_without_servers(ON_H3)
    assert not default.applies_without_servers(replace(ON_H3, host=""))


def planned_update(
    control: Control,
    monkeypatch: pytest.MonkeyPatch,
    requested: BackupLocation | None,
    time: str = "",
) -> tuple[ClusterUpdate, dict[str, TimerHost]]:
    """Return the update of h2 and h3, whose servers are on three members of 0.7.0."""

    def survey(host: HostAddress, _report: object) -> SurveyedHost:
        facts = HostFacts(path="", hostname="", is_suitable=True, backup_time=time)
        return SurveyedHost(host, host.name, facts, has_services=True)

    def member(address: HostAddress, _report: object) -> SimpleNamespace:
        facts = ServersFacts(member=address.name, is_complete=True)
        return SimpleNamespace(name=address.name, facts=facts)

    hosts = {"h2": TimerHost(), "h3": TimerHost()}
    monkeypatch.setattr(host_survey, "survey", survey)
    monkeypatch.setattr(servers_hosts, "ServersHost", member)
    monkeypatch.setattr(host_access, "connect", lambda host, _: nullcontext(hosts[host.name]))
    control.store.hosts.put([Host(address=name) for name in hosts])
    update = ClusterUpdate(control, [HostAddress(address=name) for name in hosts], print)
    update.include_cluster([HostAddress(address=f"m{number}") for number in "123"], requested, "")
    return update, hosts


@pytest.mark.slow
def test_an_upgrade_offers_backups_and_new_settings(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    update, _ = planned_update(control, monkeypatch, None)
    plan = list(update.plan())
    assert [host for host, _ in plan] == ["m1", "m2", "m3", "h3", "here"]
    assert plan[3][1].startswith("back up twice an hour")
    assert str(credentials.key_file(control.settings)) in plan[4][1]
    assert list(update.warnings())[-1][1].endswith("add --backups none")


@pytest.mark.slow
def test_an_upgrade_offers_no_backups_after_they_were_declined(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    for requested in (OFF, None):
        update, hosts = planned_update(control, monkeypatch, requested)
        assert [host for host, _ in update.plan()] == ["m1", "m2", "m3"]
        assert list(update.warnings()) == []
        update.set_up_backups([])
        assert [record.host for record in control.store.backups.records()] == [""]
        assert [host.job for host in hosts.values()] == [BackupJob(), BackupJob()]


@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [("04:15", TIME), ("01:00", "01:00"), (TIME, TIME)])
def test_an_upgrade_moves_only_the_former_time_of_the_backups(
    control: Control, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, before: str, after: str
) -> None:
    control.store.backups.put(ON_H3)
    update, _ = planned_update(control, monkeypatch, None, before)
    assert (("h3", f"back up twice an hour instead of at {before}") in update.plan()) == (
        before != after
    )
    timer = tmp_path / backup_timer.TIMER
    timer.write_text(f"[Timer]\nOnCalendar={before}\n")
    systemd_units.update_backup_time(tmp_path)
    assert timer.read_text() == f"[Timer]\nOnCalendar={after}\n"


def test_installed_servers_get_backups_only_with_their_keys(
    control: Control, tmp_path: Path
) -> None:
    file = tmp_path / "authority.pem"
    file.write_text(authority.create(NOW).certificate)
    installed = dataclasses.replace(control.settings, state=f"postgresql://h1/x?sslrootcert={file}")
    assert not backup_setup(installed).applies_without_servers(None)
    assert missing_warnings(installed)[-1][1] == "try: flowctl host install @all --servers h1"
    assert missing_warnings(control.settings)[-1][1] == "try: flowctl host install @all"


def test_a_bucket_is_refused_without_credentials_that_tasks_lack(control: Control) -> None:
    with pytest.raises(Refused, match="its tasks could read the backups"):
        backup_setup(control.settings, BUCKET).plan(None, ["h3"])
    assert backup_setup(control.settings, BUCKET, bucket_credentials="id:secret").plan(None, ["h3"])

    present = replace(ON_H3, bucket=BUCKET.bucket)
    assert backup_setup(control.settings, BUCKET).plan(present, ["h3"]) == []


@pytest.mark.parametrize(
    ("requested", "present", "options", "expected"),
    [
        (BUCKET, None, {"bucket_credentials": "id:secret"}, []),
        (None, replace(ON_H3, bucket=BUCKET.bucket), {}, []),
        (None, replace(ON_H3, host="removed", bucket=BUCKET.bucket), {}, ["h3"]),
        (None, None, {"has_services": False}, []),
        (None, None, {}, []),
    ],
)
def test_the_plan_warns_if_tasks_can_read_backups(
    control: Control,
    requested: BackupLocation | None,
    present: BackupRecord | None,
    options: dict[str, Any],
    expected: list[str],
) -> None:
    warnings = backup_setup(control.settings, requested, **options).warnings(present, ["h3"])
    assert [host for host, line in warnings if "tasks can read" in line] == expected


@pytest.mark.slow
def test_only_a_unit_of_the_administrator_is_renamed(tmp_path: Path) -> None:
    job, service, timer = (tmp_path / name for name in ("job", "service", "timer"))
    reports: list[str] = []
    shell = Shell(["sh", "-c", 'eval "$0"'], reports.append)
    command = ["sh", "-c", backup_timer.KEEP_OTHER_UNITS, "sh", str(job), str(service), str(timer)]
    service.write_text("by hand")
    shell.run(command)
    job.touch()
    service.write_text("by flowctl")
    shell.run(command)
    assert (tmp_path / "service.replaced").read_text() == "by hand"
    assert ["no longer runs" in line for line in reports] == [True]


@pytest.mark.parametrize(
    ("members", "requested", "expected"),
    [("h1 h2 h3", None, ["h3"]), ("h1 h2 h3", BUCKET, []), ("h0 h1 h3", None, [])],
)
def test_the_plan_warns_if_the_backups_can_be_lost_with_two_members(
    control: Control, members: str, requested: BackupLocation | None, expected: list[str]
) -> None:
    hosts = [SimpleNamespace(name=name, facts=ServersFacts()) for name in members.split()]
    servers = SimpleNamespace(hosts=hosts, is_replicated=True, is_named=lambda _name: False)
    warnings = backup_setup(control.settings, requested, servers=servers).warnings(None, [])
    assert [host for host, line in warnings if "no backup is left" in line] == expected


@pytest.mark.slow
def test_systemd_starts_a_backup_twice_an_hour_while_the_clocks_change() -> None:
    need(shutil.which("systemd-analyze") is not None, "systemd-analyze")
    command = ["systemd-analyze", "calendar", "--iterations=8", "--base-time=2027-10-30 23:00 UTC"]

    output = subprocess.check_output([*command, TIME], text=True, env=os.environ | {"TZ": "CET"})

    times = [datetime.fromisoformat(text) for text in re.findall(r"UTC\): \w+ (.*) UTC", output)]
    assert [later - earlier for earlier, later in pairwise(times)] == [timedelta(minutes=30)] * 7
