"""Two apps run as production and as a preview; on servers, an account for previews deploys these."""

import json
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from flowctl.base import exit_codes
from flowctl.broker.base import QueueSpec
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.state.db.catalogue import TABLES
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster
from tests.support.projects import write

SHOP = """
import os, subprocess
from flowctl import App

app = App("shop", env=%r, concurrency=2)

def note(step):
    with open(os.environ["LEDGER"], "a") as file:
        print(os.environ["FLOWCTL_PARENT_NETWORK"], step, file=file)

@app.task
def order(number: int) -> int:
    note("order")
    price.options(key="same").send(number)
    pack.options(delay="1h").send(number)
    subprocess.run([os.environ["CLIENT_PYTHON"], "-c", PROGRAM], check=True)
    return wrap.s(number) | wrap

@app.task
def price(number: int) -> int:
    note("price")
    return number

@app.task
def pack(number: int) -> int:
    note("pack")
    return number

@app.task
def wrap(number: int) -> int:
    note("wrap")
    return number

@app.task(every="1h")
def tidy() -> None:
    pass

PROGRAM = '''
import os, flowctl
os.environ["FLOWCTL_ENVIRONMENT"] = "production"
with flowctl.Flow() as flow:
    flow["books/entry.add"].send("program")
'''
"""
BOOKS = """
network: books
processors:
  entry:
    source:
      code: |
        import os
        def add(value):
            with open(os.environ["LEDGER"], "a") as file:
                print(os.environ["FLOWCTL_PARENT_NETWORK"], "entry", file=file)
            return 1
    env: {LEDGER: %s}
    sockets: {add: add, priced: add, hook: {task: add, webhook: true}}
plugs: [shop/tasks.price -> entry.priced, entry.priced -> shop/tasks.pack]
"""
STEPS = {"order": 1, "price": 1, "pack": 1, "wrap": 2}
"""The calls of shop for one order; books has two."""


@pytest.fixture(params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    env = {}
    if request.param == "servers":
        env["FLOWCTL_MANAGEMENT"] = request.getfixturevalue("management_url")
    return start_cluster(request, request.param, slots=8, env=env)


def _pipeline_variables(cluster: Cluster, home: Path) -> dict[str, str]:
    """Return the variables of a pipeline; on servers it has an account only for previews."""
    if not cluster.settings.shared:
        return cluster.env
    account = cluster.flowctl("user", "add", "ci", "--role", "developer", "-n", "*--pr-*")
    own = {name: value for name, value in cluster.env.items() if not name.startswith("FLOWCTL_")}
    own["FLOWCTL_HOME"] = str(home)
    assert cluster.invoke("context", "import", stdin=account, env=own).returncode == 0
    return own | {"FLOWCTL_CONTEXT": "ci"}


def _traces(cluster: Cluster, text: str) -> list[str]:
    """Return the rows of all tables and the queues that contain a text."""
    url = cluster.settings.state
    file = url.removeprefix("sqlite:///")
    traces = []
    with closing(psycopg2.connect(url) if url == file else sqlite3.connect(file)) as database:
        cursor = database.cursor()
        # The scheduler may add measurements that it has taken before the deletion.
        # Hosts report their folders of `FLOWCTL_FILES`, which stay.
        for table in TABLES.keys() - {"sample", "counter", "agent", "node"}:
            cursor.execute(f'SELECT * FROM "{table}"')
            traces += [f"{table} {row}" for row in cursor.fetchall()]
    with cluster.control() as control:
        traces += control.broker.queues()
        names = [f"shop--{text}.tasks.pack", f"books--{text}.entry.add", f"shop--{text}.unroutable"]
        traces += control.broker.depth(map(QueueName, names))  # RabbitMQ lists no queues
    return [trace[:200] for trace in traces if text in trace]


def test_a_preview_reaches_only_itself_and_leaves_nothing(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ledger = tmp_path / "ledger"
    ledger.touch()
    urls = {"FLOWCTL_STATE": cluster.settings.state, "FLOWCTL_BROKER": cluster.settings.broker}
    variables = urls | {"LEDGER": str(ledger), "FLOWCTL_HOME": str(cluster.home)}
    variables["CLIENT_PYTHON"] = sys.executable
    write(tmp_path / "code", {"shop.py": SHOP % variables, "books.yaml": BOOKS % ledger})
    monkeypatch.chdir(tmp_path / "code")
    pipeline = _pipeline_variables(cluster, tmp_path / "runner")
    preview = pipeline | {"FLOWCTL_ENVIRONMENT": "pr-17"}

    def run(*words: str, env: dict[str, str] = preview, code: int = 0, stdin: str = "") -> str:
        done = cluster.invoke(*words, env=env, stdin=stdin)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def expect(calls: dict[str, int]) -> None:
        def have_run() -> bool:
            failed, _ = control.store.traffic.calls.page(CallFilter(status=(CallStatus.FAILED,)))
            assert not failed, [(call.failure, call.output) for call in failed]
            return len(ledger.read_text().splitlines()) >= sum(calls.values())

        with cluster.control() as control:
            until(have_run, "all calls")
        assert Counter(ledger.read_text().splitlines()) == calls

    def calls_of(suffix: str) -> dict[str, int]:
        of_shop = {f"shop{suffix} {step}": count for step, count in STEPS.items()}
        return of_shop | {f"books{suffix} entry": 2}

    if cluster.settings.shared:  # the URLs in `env` have passwords, and become secrets
        run("secret", "new-key", env=cluster.env)
    for place in ("shop:app", "books.yaml"):
        run("apply", place, "-y", env=cluster.env)
    missing = run("apply", "books.yaml", "-y", code=exit_codes.NOT_FOUND)
    assert "shop has no copy in environment pr-17, but books needs it" in missing
    assert "the schedule of tasks.tidy is paused" in run("apply", "shop:app", "-y", "--wait")
    run("apply", "books.yaml", "-y", "--wait")
    sender = [sys.executable, "-c", "import shop; shop.order.send(1)"]
    subprocess.run(sender, env=preview, check=True, timeout=TIMEOUT)
    expect(calls_of("--pr-17"))
    run("send", "order", "1", env=cluster.env)
    expect(calls_of("--pr-17") | calls_of(""))
    listed = json.loads(run("ls", "calls", "-o", "json", "-q"))["items"]
    assert {call["network"] for call in listed} == {"shop--pr-17", "books--pr-17"}

    if cluster.settings.shared:
        run("apply", "shop:app", "-y", env=pipeline, code=exit_codes.DENIED)
        run("--environment", "staging", "apply", "shop:app", "-y", code=exit_codes.DENIED)
    run("delete", "environment", "-y", code=exit_codes.CONFLICT)
    run("pause", "app", "shop", "--wait")
    run("send", "shop/price", "1")
    run("queue", "purge", "shop.tasks.price", "-y")
    run("delete", "app", "books", "--purge", "-y")
    with cluster.control() as control:
        trash = [trash.queue for trash in control.store.journal.trash()]
        # As if that deletion had been interrupted before its queues.
        control.broker.declare([QueueSpec(name=QueueName("books--pr-17.entry.add"))])
    run("delete", "environment", "pr-17", "--purge", "-y", env=pipeline)
    with cluster.control() as control:
        assert (bool(trash), control.store.traffic.parked.counts(trash)) == (True, {})
    assert not (left := _traces(cluster, "pr-17")), "\n".join(left)
    assert cluster.flowctl("call", "price", "5").strip() == "5"
