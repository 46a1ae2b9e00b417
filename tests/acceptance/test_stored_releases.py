"""The stored data of every release opens, and its waiting work completes exactly once."""

import json
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.tag_requests import TagAction
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.runs import tag_requests
from flowctl.services.runs.request_passes import RequestPasses
from flowctl.state.store import Store
from schedulerd.queues import outbox
from tests.released import files
from tests.released.listings import Rows, held_in, joins_in, queued_in
from tests.released.table import RELEASES, Release
from tests.released.work import NETWORK, is_since, merged, work_of
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import prepare_cluster

every_release = pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
with_backups = pytest.mark.parametrize(
    "release", list(filter(files.has_backups, RELEASES)), ids=lambda release: release.version
)
SLOW_POSTGRES = pytest.param("postgres", marks=pytest.mark.slow)
ALL_CALLS = CallFilter(limit=1000)


@pytest.fixture
def postgres_state(request: pytest.FixtureRequest, database: str) -> str:
    """The URL of an empty Postgres database; empty for SQLite."""
    return request.getfixturevalue("postgres_empty_url") if database == "postgres" else ""


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path, postgres_state: str) -> Cluster:
    """An empty cluster whose daemons have not started."""
    return prepare_cluster(
        request, home=tmp_path, state=postgres_state, slots=6, env={"FLOWCTL_NETWORK": NETWORK}
    )


@pytest.fixture
def migrated(release: Release, cluster: Cluster, postgres_state: str) -> Cluster:
    """The installation of the release after `db migrate`."""
    files.install(release, cluster.settings.paths.data, postgres_state)
    with cluster.control() as control:
        assert control.store.schema()[0] == release.schema
    cluster.flowctl("db", "migrate")
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("database", ["sqlite"])
def test_up_reports_that_it_migrates(cluster: Cluster, postgres_state: str) -> None:
    release = RELEASES[-1]
    files.install(release, cluster.settings.paths.data, postgres_state)
    try:
        first = cluster.invoke("up", "-d")
        second = cluster.invoke("up", "-d")
    finally:
        cluster.flowctl("down", "--force")
    assert f"migrated the database from schema {release.schema} to " in first.stderr
    assert second.returncode == 0
    assert "migrated" not in second.stderr


@every_release
@pytest.mark.parametrize("database", ["sqlite", "postgres"])
def test_migrated_work_is_listed(release: Release, migrated: Cluster) -> None:
    check_records(release, migrated)
    assert queued_in(listing(migrated, "queues")) == merged(release, "queued")


@pytest.mark.parametrize(
    "release",
    [
        RELEASES[0],
        *(pytest.param(release, marks=pytest.mark.slow) for release in RELEASES[1:-1]),
        RELEASES[-1],
    ],
    ids=lambda release: release.version,
)
@pytest.mark.parametrize("database", ["sqlite", SLOW_POSTGRES])
def test_migrated_work_completes(release: Release, migrated: Cluster) -> None:
    runs = complete(release, migrated)
    if is_since(release, "0.4.0"):
        assert runs.index('ranked "high"') < runs.index('ranked "low"')
    if is_since(release, "0.7.0"):
        assert runs.index("pay 35") < runs.index("serial 36")
        for order in (30, 31):
            handlers = [run.split()[0] for run in runs if f"[{order}," in run]
            assert handlers == ["refund", "release", "close"]


@with_backups
@pytest.mark.parametrize("database", ["postgres"])
def test_a_dump_is_restored(release: Release, cluster: Cluster) -> None:
    cluster.flowctl("recover", str(files.folder_of(release) / "dump.gz"))
    check_records(release, cluster)


@with_backups
@pytest.mark.parametrize("database", ["sqlite"])
def test_a_backup_is_restored(release: Release, cluster: Cluster) -> None:
    cluster.flowctl("recover", str(files.folder_of(release) / "backup"))
    with cluster.control() as control:
        # As the scheduler does when it starts: the restored messages are in the outbox.
        outbox.sweep(control, FlowCache(control), control.clock.now(), 0.0)
    check_records(release, cluster)
    assert queued_in(listing(cluster, "queues")) == merged(release, "queued")


@pytest.mark.slow
@with_backups
@pytest.mark.parametrize("database", ["sqlite"])
def test_the_work_in_a_backup_completes(release: Release, cluster: Cluster) -> None:
    cluster.flowctl("recover", str(files.folder_of(release) / "backup"))
    keys = files.unpack(release, "sqlite")["secret.keys"]
    files.write_private(cluster.settings.paths.data / "secret.keys", keys)
    complete(release, cluster, is_recovered=True)


def listing(cluster: Cluster, kind: str) -> Rows:
    return [json.loads(line) for line in cluster.flowctl("ls", kind, "-o", "jsonl").splitlines()]


def schedules_of(cluster: Cluster) -> dict[str, str]:
    """Return the status of each schedule, by `TASK` or `TASK:KEY`."""
    return {row["socket"]: row["status"] for row in listing(cluster, "schedules")}


def check_records(release: Release, cluster: Cluster) -> None:
    """Check the work that waits in the database, and what the release has recorded."""
    assert joins_in(listing(cluster, "joins")) == merged(release, "joins")
    assert held_in(listing(cluster, "waits")) == merged(release, "held")
    schedules = schedules_of(cluster)
    assert schedules.keys() == {"work.once", "work.nightly", *merged(release, "schedules")}
    assert schedules["work.nightly"] == "paused"
    with cluster.control() as control:
        assert results_in(control.store)["work.finished"] == ["2"]
        failed = [socket for work in work_of(release) for socket in work.failed]
        assert sorted(calls_with(control.store, CallStatus.FAILED)) == sorted(failed)
        requested = {request for work in work_of(release) for request in work.tag_requests}
        assert unfinished_requests(control.store) >= requested
        behind_plug = runs_of(control.store)["work.first"]
        assert (behind_plug.finished, behind_plug.reason) == (1, "1 call not started")
        assert runs_of(control.store)["work.finished"].status is RunStatus.DONE
    if is_since(release, "0.5.0"):
        assert "work.tagged" in cluster.flowctl("find", "order=4711")


def complete(release: Release, cluster: Cluster, *, is_recovered: bool = False) -> list[str]:
    """Run the waiting work, check its outcome, and return the runs of functions in their order."""
    works = work_of(release)
    expected_runs = sorted(run for work in works for run in work.later_runs)
    ledger = cluster.home / "tmp" / "ledger"
    ledger.touch()
    ledger.with_name("repaired").touch()
    cluster.start()
    with cluster.control() as control:
        parked = control.store.traffic.parked
        assert parked.counts([f"{NETWORK}.work.broken.dead"])
        if is_recovered and is_since(release, "0.7.0"):
            # The call with `at_most_once` may have run since the backup, so a user must decide.
            single = f"{NETWORK}.work.single.dead"
            until(lambda: parked.counts([single]), "it is interrupted")
            assert "single" not in ledger.read_text()
            cluster.flowctl("queue", "retry", "work.single")
        resume(release, cluster)
        until(lambda: ledger.read_text().count("\n") >= len(expected_runs), "the functions run")
        until(lambda: not open_calls(control.store), "all calls end")
        until(
            lambda: queued_in(listing(cluster, "queues")) == {"work.distant": 1},
            "only the message that is not due is left",
        )
        cluster.stop()
        runs = ledger.read_text().splitlines()
        assert sorted(runs) == expected_runs
        assert results_in(control.store) == as_texts(merged(release, "results"))
        states = runs_of(control.store)
        assert {socket: run.reason for socket, run in states.items() if not run.has_ended} == {}
        assert (states["work.first"].finished, states["work.scatter"].finished) == (2, 5)
    assert listing(cluster, "joins") == []
    assert schedules_of(cluster).items() >= merged(release, "schedules").items()
    return runs


def resume(release: Release, cluster: Cluster) -> None:
    """Do what the work waits for."""
    for work in work_of(release):
        for command in work.resume:
            cluster.flowctl(*command)
    for approval in listing(cluster, "approvals"):
        cluster.flowctl("approve", approval["id"])


def calls_with(store: Store, *statuses: CallStatus) -> list[str]:
    """Return the sockets of the calls that have one of these statuses."""
    calls, _ = store.traffic.calls.page(ALL_CALLS)
    return [call.socket for call in calls if call.status in statuses]


def runs_of(store: Store) -> dict[str, RunState]:
    """Return the states of the runs, by the sockets of their first calls."""
    calls, _ = store.traffic.calls.page(ALL_CALLS)
    states = store.traffic.runs.states(call.run_id for call in calls)
    return {call.socket: states[call.run_id] for call in calls if call.id == call.run_id}


def unfinished_requests(store: Store) -> set[str]:
    requests = store.traffic.tag_requests.unfinished()
    return {" ".join([request.action, *request.selector]) for request in requests}


def open_calls(store: Store) -> list[str]:
    return calls_with(store, *set(CallStatus) - TERMINAL)


def results_in(store: Store) -> dict[str, list[str]]:
    results = defaultdict(list)
    calls, _ = store.traffic.calls.page(ALL_CALLS)
    first_rounds = store.traffic.calls.first_rounds(calls)  # these have the results of loops
    for call in calls:
        # The inner parts of a canvas store no result, nor does a handler that passes a failure on.
        has_none = (call.parent and "." not in call.socket) or call.socket == "steps.refund"
        is_run_id = call.socket == "events.paid"  # differs in each test
        if call.status is CallStatus.FINISHED and not (has_none or is_run_id):
            result = store.traffic.calls.result(first_rounds.get(call.id, call.id))
            results[call.socket].append(json.loads(result.body))
    return as_texts(results)


def as_texts(results: Mapping[str, list[Any]]) -> dict[str, list[str]]:
    """Return the results of each socket as sorted JSON, as their order is not defined."""
    return {socket: sorted(map(json.dumps, values)) for socket, values in results.items()}


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES[-1:], ids=lambda release: release.version)
@pytest.mark.parametrize("database", ["sqlite", "postgres"])
def test_a_request_by_tags_spares_migrated_work(release: Release, migrated: Cluster) -> None:
    with migrated.control() as control:
        for action in TagAction:
            tag_requests.store(control, action, ("tenant=nobody",), force=True)
        added = {f"{action} tenant=nobody" for action in TagAction}
        assert unfinished_requests(control.store) >= added
        RequestPasses(control, settling=0.0).run_all()
        assert unfinished_requests(control.store).isdisjoint(added)
    check_records(release, migrated)
