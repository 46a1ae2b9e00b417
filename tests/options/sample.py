"""The cluster of the trials: the networks shop and depot, each with an object of every kind."""

import json
from datetime import timedelta
from hashlib import blake2s
from itertools import product

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import JSON
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import Sample, SchedulerBeat, WorkerBeat
from flowctl.model.networks.flow import Task
from flowctl.model.states import AgentStatus, CallStatus, WorkerStatus
from flowctl.services.control import Control, open_control
from flowctl.services.queues import queues
from tests.options.trials import NOW, Trials
from tests.support import approvals, stores

RECIPE = """
network: %s
processors:
  price:
    source: {code: "def do(x, y=1): return x\\ndef redo(x): return x"}
    concurrency: %d
    sockets: {do: do, redo: redo, tick: {task: do, cron: "0 * * * *"}, hook: {task: do, webhook: true}}
  till: {source: {code: "def do(x): return x # %s"}, sockets: {do: do, all: do}}
  spare: {source: {code: "def do(x): return 0"}, sockets: {do: do}, env: {KEY: {secret: key}}}
  door: {type: gate, sockets: {item: {}}}
  review: {type: approval, sockets: {order: {}}}
  fork: {type: router, source: {code: "def do(x): return x"}, sockets: {old: {routes: {b: do}}}}
  check: {type: schema, sockets: {old: {schema: {type: array}}}}
  rows: {type: data, sockets: {one: {json: 1}, two: {json: 2}}}
  line: {type: pipeline, steps: [price.do, till.do]}
plugs: [price.do -> till.do]
"""
FILES = {
    "recipe.yaml": RECIPE % ("shop", 9, "new"),
    "newer.yaml": RECIPE % ("shop", 9, "newer"),
    "second.yaml": RECIPE % ("depot", 9, "new"),
    "more.yaml": 'description: "${tag}"\n',
    "code.py": "def do(x, y=2): return y\n",
    "redo.py": "def redo(x): return 2\n",
    "one.json": '{"type": "object"}\n',
    "lines.txt": "1\n2\n",
    "rules.toml": "",
    "custom.toml": "[host-cpu]\nenabled = false\n",
    "url.txt": "slack+https://127.0.0.1/a\n",
    "account.toml": '[contexts.other]\nstate = "sqlite:////nowhere/s.db"\nbroker = "embedded:////nowhere/b.db"\n',
    "deep.json": '{"a": ' * 5000,
    "deep.toml": "a = " + "[" * 5000,
    "long.txt": "slack+https://127.0.0.1/" + "a" * 9000,
    "pyfi.yaml": "network:\n  name: old\n  nodes: {}\n",
}
NETWORKS = ("shop", "depot")
_FAILURES = (
    ("price.do", "KeyError", 3, "a", 1),
    ("price.do", "OSError", 0, "a", 2),
    ("price.do", "KeyError", 0, "b", 2),
    ("price.redo", "OSError", 3, "a", 2),
    ("till.do", "KeyError", 0, "a", 1),
)
"""The socket, exception, age in hours, tag and version of each failed call."""
_LABELS = (
    *(f"failed{number}" for number in range(len(_FAILURES))),
    *("finished", "queued", "behind", "purged", "waiting", "undecided"),
)
IDS = {
    f"{network}_{label}": blake2s(f"{network}{label}".encode(), digest_size=16).hexdigest()
    for network, label in product(NETWORKS, _LABELS)
}
"""The calls by names such as `shop_failed0`; each is the first of its run."""


def fill(trials: Trials) -> None:
    """Write the sample."""
    for name, text in FILES.items():
        (trials.folder / name).write_text(text)
    (trials.folder / "ids.txt").write_text(f"{IDS['shop_finished']}\n{IDS['shop_failed0']}\n")
    stores.migrate_home(trials.folder / "home")
    for name in ("other", "idle"):
        stores.migrate_home(trials.folder / name)
        trials.prepare(f"context add {name} --home {name}")
    trials.now = NOW - timedelta(hours=9)
    for network in NETWORKS:
        for concurrency in (1, 2):
            (trials.folder / "old.yaml").write_text(RECIPE % (network, concurrency, "old"))
            trials.prepare("apply old.yaml -y")
        trials.prepare("apply old.yaml -y --context idle")
    trials.now = NOW
    trials.prepare("apply recipe.yaml -y --canary 10% --context idle")
    with open_control(load(), name="test") as control:
        _log(control)
        _fleet(control)
        for network in NETWORKS:
            _calls(control, network)
    for line in (
        "token add bot",
        "alerts set custom.toml",
        "library add entry shop/till",
        "library insert entry --into shop --as copied",
        "update processor shop/till --retries 4",
        "library add entry shop/till",
        "add processor cloned -n shop --git file:///nowhere --module a --socket do",
        "add processor funnel -n shop --type funnel --step price.do --final till.do",
        "add processor parts -n shop --type segment --step price.do --size 5",
        "task code shop/price.redo --set redo.py",
        "alerts set-channel ops < url.txt",
    ):
        trials.prepare(line)
    for network in reversed(NETWORKS):
        trials.prepare(f"secret set {network}/key < one.json")
        trials.prepare(f"queue purge {network}/till.all -y")
        trials.prepare(f"lock processor {network}/rows")
        trials.prepare(f"scale {network}/till=2")
        trials.prepare(f"pause {network}/door")
        trials.prepare("undo")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("flowctl.services.control.current_user", lambda: "ann@desk")
        trials.prepare("lock processor shop/door --context idle")
    for line in (
        "plan recipe.yaml --out saved.plan",
        "backup all.backup",
        "db dump --out all.dump",
    ):
        trials.prepare(line)
    trials.keep()


def _log(control: Control) -> None:
    for network in NETWORKS:
        file = control.settings.paths.logs / "workers" / f"h1.{network}.price.worker.1.log"
        file.parent.mkdir(exist_ok=True)
        records = (
            {"at": (NOW - timedelta(minutes=age)).isoformat(), "level": "info", "message": text}
            for age, text in ((90, "old line"), (9, "a line"), (8, "b line"), (7, "c"), (1, "line"))
        )
        file.write_text("".join(json.dumps(record) + "\n" for record in records))


def _fleet(control: Control) -> None:
    stores.beat(control.store, "h1", slots=16)
    stores.beat(control.store, "h2", status=AgentStatus.STOPPED)
    beat = SchedulerBeat(holder="s1", name="s1", hostname="h1", pid=9, release="0.8.0")
    control.store.schedulers.beat(beat, 10**9)
    for network in NETWORKS:
        loaded = [
            Task(
                name=name,
                processor="price",
                module="m",
                arguments=(),
                source=f"def {name}(x): return x",
            )
            for name in ("do", "redo")
        ]
        control.store.flows.save_tasks(network, "price", loaded)
    for network, name in product(NETWORKS, ("price", "till")):
        where = {"network": network, "processor": name, "agent": "h1", "deployment": f"{name}.d1"}
        control.store.fleet.place([Create(**where, concurrency=1)], term=None)
        control.store.fleet.beat_worker(
            WorkerBeat(
                **where, name=f"h1.{network}.{name}.worker.1", pid=2**30, executors=1, busy=0, restarts=0,
                cpu_percent=1.0, memory=1, commit="", reason="", status=WorkerStatus.RUNNING,
            )
        )  # fmt: skip


def _calls(control: Control, network: str) -> None:
    tags = []

    def new(label: str, socket: str, tag: str) -> str:
        id_ = IDS[f"{network}_{label}"]
        tags.append((id_, "batch", tag, "", network, socket, id_))
        return id_

    def record(id_: str, hours: int, **fields: object) -> None:
        times = ("sent_at", "received_at", "started_at", "finished_at")
        fields |= dict.fromkeys(times, NOW - timedelta(hours=hours, minutes=1))
        fields |= {"worker": f"h1.{network}.price.worker.1", "agent": "h1"}
        commit = stores.finished_commit(id_, run_id=id_, network=network, **fields)
        control.store.traffic.recorder.commit([replace(commit, given=StoredInput("1", JSON))])

    def publish(id_: str, queue: str, **fields: object) -> None:
        queues.ensure(control, [f"{network}.{queue}"])
        stores.enqueue(control, [stores.outgoing(id_, f"{network}.{queue}", run_id=id_, **fields)])

    for number, (socket, kind, hours, tag, version) in enumerate(_FAILURES):
        id_ = new(f"failed{number}", socket, tag)
        failure = Failure(type=kind, message="no", traceback="Traceback")
        status = CallStatus.FAILED
        record(
            id_, hours, socket=socket, status=status, failure=failure, version=version, result=None
        )
        publish(id_, f"{socket}.dead", origin=f"{network}.{socket}", reason=f"{kind}: no")
    record(new("finished", "price.do", "a"), 3, socket="price.do", version=2, result=b'{"a": 1}')
    finished = IDS[f"{network}_finished"]
    child = stores.finished_commit(
        f"{network}child",
        run_id=finished,
        network=network,
        parent=finished,
        socket="till.do",
        worker="",
    )
    control.store.traffic.recorder.commit([child])
    traffic = Traffic(5.0, 9, 0, 0, 90, 300)
    at = NOW - timedelta(minutes=40)
    control.store.scheduling.sample(
        [Sample(at=at, kind="network", object=network, metric="traffic", value=9, traffic=traffic)]
    )
    for label, socket, tag in (
        ("queued", "till.do", "c"),
        ("behind", "till.do", "d"),
        ("purged", "till.all", "d"),
    ):
        publish(new(label, socket, tag), socket)
    for label, tag in (("waiting", "e"), ("undecided", "f")):
        id_ = new(label, "review.order", tag)
        request = approvals.request(id_, run_id=id_, network=network)
        control.store.traffic.approvals.arrive([request])
    control.store.tags.add(tags, NOW)
