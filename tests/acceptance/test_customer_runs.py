"""One customer's work on real daemons: a key starts again, and the customer is removed."""

import importlib
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from flowctl import CallFailed
from tests.support.accounts import AccountCluster
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

SOURCE = """
from pathlib import Path
from typing import NoReturn
from flowctl import App, Composition, Failure

app = App("customers", concurrency=2)

@app.task
def create(folder: str) -> str:
    if Path(folder, "broken").exists():
        raise ValueError("the provider is down")
    with open(Path(folder, "created"), "a") as ledger:
        ledger.write("x")
    return "active"

@app.task
def undo(failure: Failure) -> NoReturn:
    raise failure

@app.task
def provision(folder: str) -> Composition[str]:
    return create.s(folder).catch(undo)

@app.task
def relay(folder: str) -> None:
    provision.options(key=folder, restart_failed=True, separate=True).send(folder)

@app.task
def charge(tenant: str) -> str:
    return tenant

@app.task(tags={"tenant": "tenant"})
def bill(tenant: str) -> Composition[str]:
    return charge.s(tenant)

@app.task
def bill_each(tenants: list[str]) -> None:
    for tenant in tenants:
        bill.send(tenant)

@app.task
def count(tenants: list[str]) -> int:
    return len(tenants)

@app.task
def monthly(tenants: list[str]) -> Composition[int]:
    return bill.map(tenants, omit_cancelled=True) | count
"""


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    kind = AccountCluster if request.param == "servers" else Cluster
    return start_cluster(request, request.param, kind=kind)


@pytest.fixture(scope="module")
def shop(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    project = tmp_path_factory.mktemp("project")
    (project / "customers_app.py").write_text(SOURCE)
    (project / "requirements.txt").touch()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in cluster.env.items():
            if name.startswith("FLOWCTL_"):
                patch.setenv(name, value)
        patch.chdir(project)
        patch.syspath_prepend(project)
        module = importlib.import_module("customers_app")
        cluster.flowctl("apply", "customers_app:app", "--wait")
        yield module
        module.app.close()
        del sys.modules["customers_app"]


def test_programs_and_tasks_at_once_start_one_run(shop: Any, tmp_path: Path) -> None:
    folder = str(tmp_path)
    (tmp_path / "broken").touch()
    sender = shop.provision.options(key=folder, restart_failed=True, timeout=TIMEOUT)
    with pytest.raises(CallFailed):
        sender.call(folder)
    failed = shop.provision.handle(key=folder)
    shop.relay.call(folder)  # a task alone starts it again
    second = shop.provision.handle(key=folder)
    assert second != failed
    until(lambda: second.status == "failed", "the second run has failed")
    (tmp_path / "broken").unlink()
    with ThreadPoolExecutor(6) as pool:
        results = list(pool.map(lambda task: task.call(folder), [sender, shop.relay] * 3))
    assert results == ["active", None] * 3
    assert (tmp_path / "created").read_text() == "x"


def test_a_request_starts_a_key_again(cluster: Cluster, shop: Any, tmp_path: Path) -> None:
    token = cluster.flowctl("token", "add", "web", "--role", "operator", "-n", "customers").strip()
    api = Api(cluster)

    def post(restart_failed: str) -> int:
        headers = {"Idempotency-Key": "k", "Flowctl-Restart-Failed": restart_failed}
        address = "/v1/networks/customers/sockets/tasks.provision"
        return api("POST", address, token, json=str(tmp_path), headers=headers).status_code

    try:
        (tmp_path / "broken").touch()
        failure = post("true")
        (tmp_path / "broken").unlink()
        assert [post(text) for text in ("false", "yes", "true", "true")] == [failure, 400, 200, 200]
    finally:
        api.kill()
    assert failure >= 400
    assert (tmp_path / "created").read_text() == "x"


def test_a_tenant_is_removed_during_the_monthly_run(cluster: Cluster, shop: Any) -> None:
    tag = {"tenant": "leaving"}
    cluster.flowctl("pause", "charge", "--wait")
    month = shop.monthly.send(["a", "leaving", "c"])
    reminder = shop.bill.options(delay="3d").send("leaving")
    until(lambda: len(shop.app.list_runs(tag, status="open")) == 2, "both runs have the tag")
    assert set(shop.app.cancel_runs(tag)) == {month.id, reminder.id}
    cluster.flowctl("resume", "charge")
    assert month.result(TIMEOUT) == 2
    deleted = shop.app.delete_calls(tag)
    assert (deleted.open_runs, deleted.shared_runs) == ((), (month.id,))
    assert cluster.flowctl("ls", "calls", "--input", "leaving", "-o", "name").count("\n") == 1
    cluster.flowctl("delete", "calls", "--tag", "tenant=leaving", "--force", "-y")
    with cluster.control() as control:
        requests = control.store.traffic.tag_requests
        until(lambda: not requests.unfinished(), "the scheduler has completed the requests")
        tables = control.store.dump()
    assert {name for name, rows in tables.items() if "leaving" in repr(rows)} == {"journal"}
    unknown = cluster.invoke("cancel", "0123456789abcdef" * 2)
    assert (unknown.returncode, "neither queued nor on record" in unknown.stderr) == (0, True)


def test_a_queued_call_of_a_task_is_found_by_its_input(cluster: Cluster, shop: Any) -> None:
    tag = {"tenant": "queued"}
    cluster.flowctl("pause", "bill", "--wait")
    run = shop.bill_each.send(["other", "queued"])
    until(lambda: shop.app.list_runs(tag), "the run has the tag")
    assert shop.app.cancel_runs(tag) == [run.id]
    cluster.flowctl("resume", "bill")
    until(lambda: run.run_summary().has_ended, "the run has ended")
    bills = [call.status for call in run.trace() if call.socket == "tasks.bill"]
    assert sorted(bills) == ["cancelled", "finished"]


def test_a_program_with_the_former_name_of_the_app_finds_its_runs(
    cluster: Cluster, shop: Any
) -> None:
    """This test is the last, because it renames the app."""
    tag = {"tenant": "moving"}
    earlier = shop.bill.options(delay="3d", key="earlier").send("moving")
    cluster.flowctl("rename", "app", "customers", "clients", "-y")
    later = shop.bill.options(delay="3d").send("moving")
    assert shop.bill.handle(key="earlier") == earlier
    assert {run.id for run in shop.app.list_runs(tag)} == {earlier.id, later.id}
    assert set(shop.app.cancel_runs(tag)) == {earlier.id, later.id}
    until(lambda: not shop.app.delete_calls(tag).open_runs, "the cancelled runs have ended")
    assert shop.app.list_runs(tag) == []
