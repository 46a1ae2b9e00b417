"""Where backups are kept, which one a recovery uses, and what becomes of the hosts."""

import shutil
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from flowctl.cli.frame.session import Flags
from flowctl.errors import InvalidInput, NotFound, Refused, Unavailable
from flowctl.features.backup.services import backups
from flowctl.features.hosts.commands import host_commands, host_recover
from flowctl.features.hosts.rules import automatic_backups, recovery
from flowctl.features.hosts.rules.automatic_backups import OFF, BackupLocation
from flowctl.features.hosts.rules.host_install import HostFacts, InstalledConfig, RequestedOptions
from flowctl.features.hosts.rules.recovery import HostFate
from flowctl.features.hosts.rules.servers.facts import ServersFacts
from flowctl.features.hosts.services import cluster_facts, host_survey
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups import backup_sources, recovered_hosts
from flowctl.features.hosts.services.backups.backup_sources import FormerAgent
from flowctl.features.hosts.services.host_survey import SurveyedHost
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
from flowctl.features.hosts.services.ssh import Shell
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.hosts import Host
from flowctl.services.control import Control
from tests.support.command import ROOT

NOW = datetime(2030, 1, 1, tzinfo=UTC)
BUCKET = "s3://backups"


def automatic(host: str, bucket: str = "") -> BackupRecord:
    return BackupRecord(kind=AUTOMATIC, host=host, bucket=bucket, servers="h1", since=NOW)


@pytest.mark.parametrize(
    ("requested", "present", "candidates", "expected"),
    [
        (None, None, "h1 h2 h3", BackupLocation(host="h3")),
        (None, None, "h1", BackupLocation(host="h1")),
        (None, None, "", None),
        (None, automatic("h2"), "h1 h3", BackupLocation(host="h2")),
        (None, automatic("h1"), "h2", BackupLocation(host="h2")),
        (None, automatic("removed", BUCKET), "h2", BackupLocation(host="h2", bucket=BUCKET)),
        (None, automatic(""), "h2", OFF),
        (OFF, automatic("h2"), "h2", OFF),
        (BackupLocation(host="h1"), automatic("h2", BUCKET), "h1 h2", BackupLocation(host="h1")),
        (
            BackupLocation(bucket=BUCKET),
            automatic("h2"),
            "h3",
            BackupLocation(host="h2", bucket=BUCKET),
        ),
    ],
)
def test_backups_stay_in_their_place_unless_it_is_beside_the_servers(
    requested: BackupLocation | None,
    present: BackupRecord | None,
    candidates: str,
    expected: BackupLocation | None,
) -> None:
    hosts = {
        "candidates": candidates.split(),
        "listed": ["h1", "h2", "h3"],
        "beside_servers": ["h1"],
    }
    assert automatic_backups.choose_location(requested, present, **hosts) == expected


def test_servers_that_work_are_replaced_only_by_an_incomplete_recovery() -> None:
    working = ServersFacts(is_begun=True, is_complete=True, ports=frozenset({5432, 5671}))
    with pytest.raises(Refused, match="they work"):
        recovery.facts_for_recovery(working, "monday", ["h1"])
    interrupted = replace(working, recovering="monday")
    assert recovery.facts_for_recovery(interrupted, "monday", ["h1"]) == interrupted
    assert not recovery.facts_for_recovery(interrupted, "sunday", ["h1"]).is_complete
    without_broker = replace(working, ports=frozenset({5432}))
    assert recovery.facts_for_recovery(without_broker, "monday", ["h1"]).url_names == ("h1",)


def surveyed(name: str, database: str) -> SurveyedHost:
    """Return a host whose daemons use a database, or a fresh one; h2 has a scheduler."""
    config = InstalledConfig(cluster="", database=database, scheduler=name == "h2")
    facts = HostFacts(path="/opt/flowctl", hostname=name)
    installed = replace(facts, release="0.7.0", config=config)
    return SurveyedHost(HostAddress(address=name), name, installed if database else facts, True)


def recover(
    control: Control, monkeypatch: pytest.MonkeyPatch, servers: str, **databases: str
) -> recovered_hosts.RecoveredHosts:
    """Return the hosts of a cluster of h1, h2 and h3; only those in `databases` answer."""

    def survey(host: HostAddress, _report: object) -> SurveyedHost:
        if host.name not in databases:
            raise Unavailable("no route to host")
        return surveyed(host.name, databases[host.name])

    monkeypatch.setattr(host_survey, "survey", survey)
    target = ServersHosts([], print)
    for name in servers.split():
        facts = ServersFacts(hostnames=(name,))
        host = SimpleNamespace(name=name, address=HostAddress(address=name), facts=facts)
        target.hosts.append(cast("Any", host))
    backup = SimpleNamespace(
        hosts=[Host(address=name) for name in ("h1", "h2", "h3")],
        agents={"h1": FormerAgent(slots=8, labels=("zone=a",))},
        automatic=automatic("h3"),
    )
    return recovered_hosts.RecoveredHosts(
        control.settings, cast("Any", backup), target, (), ["h1"], ""
    )


@pytest.mark.parametrize(
    ("servers", "databases", "expected"),
    [
        ("h2", {"h2": "h1", "h3": "h1"}, "FORGOTTEN SURVIVES SURVIVES"),
        ("h2", {"h2": "h2", "h3": "h1"}, "FORGOTTEN SURVIVES SURVIVES"),
        ("h2", {"h2": "h1"}, "FORGOTTEN SURVIVES MISSING"),
        ("h2", {"h2": "h1", "h3": "other"}, "FORGOTTEN SURVIVES FORGOTTEN"),
        ("h2", {"h1": "h1", "h2": "h1", "h3": ""}, "SURVIVES SURVIVES FORGOTTEN"),
        ("h1", {"h1": "", "h2": "h1", "h3": "h1"}, "INSTALLED SURVIVES SURVIVES"),
        ("h4", {"h2": "h1", "h3": "h1", "h4": ""}, "FORGOTTEN SURVIVES SURVIVES INSTALLED"),
        ("h1 h2 h3", {"h1": "h1", "h2": "h1", "h3": "h1"}, "SURVIVES SURVIVES SURVIVES"),
        (
            "h2 h3 h4",
            {"h2": "h0:5432,h1:5432,h9", "h3": "", "h4": ""},
            "FORGOTTEN SURVIVES INSTALLED INSTALLED",
        ),
    ],
)
def test_the_fates_of_hosts(
    control: Control,
    monkeypatch: pytest.MonkeyPatch,
    servers: str,
    databases: dict[str, str],
    expected: str,
) -> None:
    hosts = recover(control, monkeypatch, servers, **databases)
    fates = {host.name: fate.name for fate in HostFate for host in hosts.with_fate(fate)}
    assert [fates[name] for name in sorted(fates)] == expected.split()


def test_the_options_and_the_scheduler_of_the_lost_host_are_taken_over(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    onto_new = recover(control, monkeypatch, "h4", h2="h1", h3="h1", h4="")
    assert onto_new.options() == {
        "h4": RequestedOptions(slots=8, labels=("zone=a",), scheduler=True)
    }
    onto_survivor = recover(control, monkeypatch, "h2", h2="h1", h3="h1")
    assert onto_survivor.options() == {"h3": RequestedOptions(scheduler=True)}


def test_hosts_of_lost_servers_with_the_same_name_are_noticed(control: Control) -> None:
    hosts = {"h1": surveyed("h1", ""), "h2": surveyed("h2", "h1")}
    facts = cluster_facts.read(control)
    assert facts.is_empty
    assert cluster_facts.arriving_hosts(facts, hosts) == ["h2"]
    control.store.hosts.put([Host(address="h2")])
    assert cluster_facts.arriving_hosts(cluster_facts.read(control), hosts) == []


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of backups on a host that is this machine, and whose shell prints a greeting."""
    shell = Shell(["sh", "-c", 'printf Welcome\\\\n; eval "$0"'], print)
    monkeypatch.setattr(shell, "as_root", lambda: shell)
    monkeypatch.setattr(backup_sources, "reach", lambda *_, **__: nullcontext(shell))
    monkeypatch.setattr(backup_sources, "FOLDER", str(tmp_path / "backups"))
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def test_the_newest_backup_that_can_be_read_is_used(control: Control, folder: Path) -> None:
    def find(source: str) -> backup_sources.LocalBackup:
        known = [HostAddress(address="h3")]
        return backup_sources.find(
            source, known, folder.parent, lambda *line: reports.append(line[1])
        )

    reports: list[str] = []
    with pytest.raises(NotFound):
        find("")
    old, good, damaged = (folder / f"flowctl-2030010{day}T031500Z.backup" for day in (1, 2, 3))
    shutil.copy(ROOT / "tests/released/0.6.0/backup", old)
    control.store.hosts.put([Host(address="me@h2", roles=("scheduler",))])
    control.store.backups.put(automatic("h3"))
    with good.open("wb") as stream:
        backups.write_packed(control, stream, backups.ignore_progress)
    damaged.write_bytes(good.read_bytes()[:-1])
    backup = find("")
    assert backup.origin == f"h3:{good}"
    assert f"{damaged} is damaged" in reports[1]
    header = backup.contents.header
    assert header.began_at is not None
    assert header.at is not None
    assert header.began_at < header.at
    assert backup.hosts == control.store.hosts.hosts()
    assert automatic_backups.location_in(backup.automatic) == BackupLocation(host="h3")
    released = find(f"h3:{old}")
    assert (released.automatic, released.agents["released"].slots) == (None, 32)
    with pytest.raises(Refused, match="No such file"):
        find(f"h3:{old}x")
    with pytest.raises(InvalidInput, match="no such file"):
        find("typo.backup")


def test_a_recovery_takes_its_turn_on_the_hosts_of_the_newest_backup(
    control: Control, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def back_up(day: int) -> None:
        with (folder / f"flowctl-2030010{day}T031500Z.backup").open("wb") as stream:
            backups.write_packed(control, stream, backups.ignore_progress)

    def await_turn(_ctx: object, hosts: list[HostAddress]) -> None:
        awaited.extend(host.address for host in hosts)
        back_up(2)  # as the command before this one does

    def plan(_settings: object, backup: backup_sources.LocalBackup, *_: Any, **__: Any) -> None:
        raise Refused(backup.origin)

    awaited: list[str] = []
    control.store.hosts.put([Host(address="me@h2"), Host(address="h3")])
    back_up(1)
    session = SimpleNamespace(settings=control.settings, flags=Flags())
    monkeypatch.setattr(host_recover, "session_of", lambda _ctx: session)
    monkeypatch.setattr(host_commands, "await_turn", await_turn)
    monkeypatch.setattr(host_recover, "ServersHosts", lambda *_: None)
    monkeypatch.setattr(host_recover, "Recovery", plan)
    with pytest.raises(Refused, match="20300102T"):
        host_recover.recover(cast("Any", SimpleNamespace(meta={})), ["h4"], source="h3")
    assert sorted(awaited) == ["h3", "h4", "me@h2"]
