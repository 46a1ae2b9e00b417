"""The list of hosts: shared by the users of a cluster, apart from their logins and keys."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import InvalidInput, Refused, Unavailable
from flowctl.features.hosts.services import addresses, dead_hosts, host_records
from flowctl.features.hosts.services.addresses import (
    HostAddress,
    known_addresses,
    resolve_addresses,
)
from flowctl.features.hosts.services.host_access import check_owners
from flowctl.features.hosts.services.host_groups import members
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.features.hosts.services.ssh import Shell
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.services.control import Control, open_control
from flowctl.state.schema import Schema
from tests.support import stores
from tests.support.command import Command
from tests.support.screen import home

H1 = HostAddress(address="ann@h1:2222", path="/srv/flowctl", key="/home/ann/key", agent="h1")
SHARED_H1 = structs.replace(H1, key="", unconfirmed=("/srv/flowctl",))
FILE_OF_0_5 = """{"%s": [
    {"address": "ann@h1:2222", "path": "/srv/flowctl", "key": "/home/ann/key", "python": "python3", "agent": "h1"},
    {"address": "elsewhere", "path": "", "key": "", "python": "python3", "agent": "elsewhere"}
]}"""
OLD_NODE = """INSERT INTO node (id, name, receipt, created_at, updated_at, hostname, boot_id, resources)
VALUES ('n', 'h1.node', '', 0, 0, 'h1', '', '{}')"""
OLD_AGENT = """INSERT INTO agent (id, name, receipt, created_at, updated_at, node, cpus, labels, resources,
    heartbeat_at, sentence, port, pid, version, requested_status, status)
VALUES ('a', 'h1', '', 0, 0, 'h1.node', 1, '{"gpu": "yes"}', '{}', 0, '', 0, 7, '0.5.0', 'running', 'running')"""


@pytest.fixture
def ann(tmp_path: Path) -> Iterator[Control]:
    with home(tmp_path / "ann") as made:
        stores.beat(made.control.store, "h1", labels={"gpu": "yes"})
        yield made.control


@pytest.fixture
def bob(ann: Control, tmp_path: Path) -> Control:
    """A colleague with another machine."""
    environ = {"FLOWCTL_HOME": str(tmp_path / "bob"), "FLOWCTL_STATE": ann.settings.state}
    return replace(ann, settings=load(environ))


def write_old_file(control: Control) -> None:
    control.settings.paths.make()
    file = control.settings.paths.data / addresses.FILE
    file.write_text(FILE_OF_0_5 % control.settings.context)


def unreachable() -> HostOutcome:
    raise Unavailable("cannot reach h1")


def test_a_colleague_sees_the_hosts_but_not_the_key(ann: Control, bob: Control) -> None:
    addresses.note(ann, [H1])
    assert known_addresses(ann) == [H1]
    assert known_addresses(bob) == [SHARED_H1]
    assert members(bob, ["@all"]) == members(bob, ["@gpu"]) == ["ann@h1:2222"]
    assert "/home/ann/key" not in str(ann.store.dump())


def test_each_user_keeps_a_login(ann: Control, bob: Control) -> None:
    addresses.note(ann, [H1])
    (own,) = resolve_addresses(bob, ["bob@h1:2222"])
    assert own == structs.replace(SHARED_H1, address="bob@h1:2222")
    host_records.after_status(bob, [own], [HostOutcome(own.name, "runs")])
    used = structs.replace(own, unconfirmed=())
    assert resolve_addresses(bob, ["h1", "h3"]) == [used, HostAddress(address="h3")]
    addresses.note(bob, [own])
    assert known_addresses(ann) == [H1]


def test_a_host_that_a_colleague_removed_does_not_return(ann: Control, bob: Control) -> None:
    gone = HostAddress(address="h2", agent="h2")
    addresses.note(ann, [H1, gone])
    addresses.forget(bob, gone)
    assert known_addresses(ann) == [H1]


def test_the_file_of_0_5_is_imported_except_for_hosts_of_other_clusters(
    ann: Control, bob: Control
) -> None:
    write_old_file(ann)
    assert [host.name for host in known_addresses(ann)] == ["elsewhere", "h1:2222"]
    assert known_addresses(ann)[1] == H1
    assert known_addresses(bob) == [SHARED_H1]


def test_a_read_only_context_imports_nothing(ann: Control, bob: Control) -> None:
    write_old_file(ann)
    reader = replace(ann, settings=replace(ann.settings, readonly=True))
    assert H1 in known_addresses(reader)
    assert known_addresses(bob) == []


def test_hosts_are_found_before_the_migration_and_shared_by_it(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings) as control:
        database = control.store.scheduling.database
        database.driver.create()
        Schema(database).migrate_to(39)
        database.execute(OLD_NODE)
        database.execute(OLD_AGENT)
        write_old_file(control)
        assert members(control, ["@gpu"]) == ["ann@h1:2222"]
        assert members(control, ["@all"]) == ["elsewhere", "ann@h1:2222"]
        Command(tmp_path).ok("db", "migrate")
        assert [host.name for host in control.store.hosts.hosts()] == ["h1:2222"]
        assert members(control, ["@all"]) == ["ann@h1:2222"]


@pytest.mark.parametrize(
    "words", [["h1", "h1"], ["root@-oUser=x"], ["-oUser=x@h1"], ["[-oUser=x]"], [""]]
)
def test_invalid_host_is_rejected(ann: Control, words: list[str]) -> None:
    with pytest.raises(InvalidInput):
        resolve_addresses(ann, words)


def test_a_failed_installation_is_listed_until_it_succeeds(ann: Control, bob: Control) -> None:
    with pytest.raises(Refused), addresses.installing(ann, H1):
        raise Refused("pip failed\nwith details")
    (failed,) = known_addresses(bob)
    (shown,) = host_records.after_status(bob, [failed], [HostOutcome(failed.name, "ended")])
    assert (shown.done, shown.message, bool(shown.error)) == ("incomplete", "pip failed", True)
    with addresses.installing(ann, H1):
        assert known_addresses(bob)[0].failure == addresses.INTERRUPTED
    assert known_addresses(bob) == [SHARED_H1]


def test_a_failed_change_leaves_the_record_of_a_working_host(ann: Control) -> None:
    addresses.note(ann, [H1])
    with pytest.raises(Refused), addresses.installing(ann, structs.replace(H1, path="/other")):
        raise Refused("cannot reach the broker")
    assert known_addresses(ann) == [H1]


def test_a_dead_host_is_forgotten_with_its_agent_and_scheduler(ann: Control) -> None:
    addresses.note(ann, [H1])
    beat = SchedulerBeat(holder="h1#1", name="h1", hostname="h1", pid=7, release="0.6.0")
    ann.store.schedulers.beat(beat, -1)

    def stay_silent(_line: str) -> None:
        ann.clock.pass_by(dead_hosts.SILENCE)

    def beat_again(_line: str) -> None:
        ann.clock.pass_by(1)
        stores.beat(ann.store, "h1")

    with pytest.raises(Unavailable) as kept:
        dead_hosts.remove_or_forget(ann, H1, unreachable, print, force=False)
    assert "host remove h1:2222 --force" in kept.value.remedy
    with pytest.raises(Refused, match="agent h1 still sends heartbeats"):
        dead_hosts.remove_or_forget(ann, H1, unreachable, beat_again, force=True)
    assert known_addresses(ann) == [H1]
    assert (
        dead_hosts.remove_or_forget(ann, H1, unreachable, stay_silent, force=True).done
        == "forgotten"
    )
    assert known_addresses(ann) == []
    assert ann.store.fleet.agents() == []
    assert ann.store.schedulers.schedulers() == []


def test_an_unknown_host_is_not_reported_as_forgotten(ann: Control) -> None:
    with pytest.raises(Unavailable):
        dead_hosts.remove_or_forget(ann, HostAddress(address="h9"), unreachable, print, force=True)


@pytest.mark.slow
def test_programs_from_the_database_must_not_be_open_to_other_users(
    ann: Control, tmp_path: Path
) -> None:
    shell = Shell(["sh", "-c"], print)
    folder = tmp_path / "open"
    folder.mkdir()
    (tmp_path / "link").symlink_to(folder)
    addresses.note(ann, [H1])

    def check(**changes: str) -> None:
        ann.store.hosts.put([structs.replace(H1, **changes)])
        check_owners(shell, known_addresses(ann)[0])

    check(path=str(folder), python=f"{folder}/python3.12")
    for mode in (0o777, 0o1777):
        folder.chmod(mode)
        for changes in ({"path": f"{tmp_path}/link"}, {"python": f"{folder}/python3"}):
            with pytest.raises(Refused, match=f"another user can change {folder}"):
                check(**changes)
    with pytest.raises(Refused, match="is not the name of a Python"):
        check(python="/bin/sh")
    addresses.note(ann, [structs.replace(H1, path=str(folder))])
    check(path=str(folder))
