"""The records of scheduler processes and of hosts."""

from io import BytesIO

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.hosts import Host
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.state.fleet.schedulers import KEPT
from flowctl.state.store import Store


def beat(store: Store, holder: str, seconds: float = 60) -> None:
    name = holder.partition("#")[0]
    sent = SchedulerBeat(holder=holder, name=name, hostname="h1", pid=7, release="0.6.0")
    store.schedulers.beat(sent, seconds)


def roles(store: Store) -> list[tuple[str, str]]:
    return [(item.holder, item.role) for item in store.schedulers.schedulers()]


def test_the_leader_is_listed_before_standbys_and_ended_schedulers(store: Store) -> None:
    for holder in ("a#1", "b#1", "c#1"):
        beat(store, holder)
    store.schedulers.stop("a#1")
    store.scheduling.acquire("c#1", 60)
    assert roles(store) == [("c#1", "leader"), ("b#1", "standby"), ("a#1", "stopped")]
    assert [item.term for item in store.schedulers.schedulers()] == [1, None, None]


def test_a_silent_scheduler_is_lost_until_one_of_its_name_starts(store: Store) -> None:
    beat(store, "a#1", -1)
    assert roles(store) == [("a#1", "lost")]
    beat(store, "a#2")
    assert roles(store) == [("a#2", "standby")]
    assert len(store.dump()["scheduler"]) == 1


def test_a_scheduler_that_ended_long_ago_is_deleted(store: Store) -> None:
    beat(store, "a#1", -KEPT.total_seconds() - 1)
    assert roles(store) == []
    beat(store, "b#1")
    assert [row["holder"] for row in store.dump()["scheduler"]] == ["b#1"]


def test_a_host_is_replaced_by_one_of_its_name(store: Store) -> None:
    first = Host(address="root@h1:2222", failure="no python")
    second = replace(first, address="ann@h1:2222", roles=("scheduler",), failure="")
    other = Host(address="h2", path="/srv/flowctl")
    store.hosts.put([other, first])
    store.hosts.put([second])
    assert store.hosts.hosts() == [second, other]
    store.hosts.remove("h1:2222")
    assert store.hosts.hosts() == [other]


def test_a_scheduler_with_a_new_name_replaces_one_that_has_ended(store: Store) -> None:
    for holder in ("a#1", "b#1", "c#1"):
        beat(store, holder)
    for holder in ("a#1", "b#1", "c#1"):
        store.schedulers.stop(holder)
    beat(store, "c#2")
    assert roles(store) == [("c#2", "standby"), ("a#1", "stopped"), ("b#1", "stopped")]
    beat(store, "d#1")
    assert [role for _, role in roles(store)] == ["standby", "standby", "stopped"]


@pytest.mark.slow
def test_a_dump_keeps_the_hosts(store: Store) -> None:
    host = Host(address="root@h1", roles=("scheduler",), agent="h1")
    store.hosts.put([host])
    dump = BytesIO()
    store.dumps.dump(dump.write)
    store.hosts.remove("h1")
    store.dumps.restore(
        iter(dump.getvalue().decode().splitlines(keepends=True)), "dump", replace=True
    )
    assert store.hosts.hosts() == [host]
