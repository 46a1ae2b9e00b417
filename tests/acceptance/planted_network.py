"""The network `vault`, which uses every feature, with the marks of `payload_markers.py` in all that is private."""

import json
import re
from dataclasses import dataclass
from functools import partial
from typing import Any

from flowctl import Flow, parallel
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Canvas, Step
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.messages import Outgoing
from flowctl.portable.formats.references import ids_in
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import encode
from tests.acceptance.network_driver import Stage
from tests.acceptance.payload_markers import MARKS
from tests.support import stores
from tests.support.api import Api
from tests.support.cluster import until

CODE = """
# %(code)s
import json, os, pathlib, time

def short(request):
    return str(request).replace("x" * 1000, "")

def keep(request):
    pathlib.Path(os.environ["JOURNAL"]).write_text(json.dumps(request) + "\\n")

def echo(request, emit):
    print("%(printed)s".swapcase(), short(request), os.environ["KEY"])
    emit("data", short(request))
    return request

def fail(request, extra=None):
    raise ValueError(" ".join(("%(error)s".swapcase(), request["link"], os.environ["KEY"])))

def values(request):
    yield request
    yield request

def mail(request):
    return "x" * 1_050_000 + " " + request["link"]

def many(requests):
    return requests

def block(request, emit):
    print("%(printed)s".swapcase(), request["link"], os.environ["KEY"], flush=True)
    emit("log", request)
    while not pathlib.Path(os.environ["JOURNAL"] + ".open").exists():
        time.sleep(0.2)

def pair(left, right):
    return left
""" % {"code": MARKS["code"], **{name: MARKS[name].swapcase() for name in ("printed", "error")}}  # noqa: UP031
"""Every reader sees the code, so it has the marks of output in another form."""
_APP_CODE = """
from flowctl import App, Composition

app = App("vault")

@app.task
def store(request: dict) -> dict:
    return request

@app.task
def receive(request: dict) -> Composition[dict]:
    store.send(request)
    return store.s(request)
"""
_FORMER_CODE = f"""
def echo(value, emit):
    print("{MARKS["deleted"]}", flush=True)
    emit("data", value)
    return value

def fail(value):
    raise ValueError(value)
"""


@dataclass
class Vault:
    """The network with what was planted in it."""

    stage: Stage
    api: Api
    marks: dict[str, str]
    """`MARKS`, and the marks that flowctl has made up."""
    reference: bytes
    """The reference to a large value."""
    calls: list[str]
    """A call of each socket and status, and messages without a record."""

    def token(self, name: str, *options: str) -> str:
        """Add a token and return it."""
        return self.stage.cluster.flowctl("token", "add", name, *options).strip()


def plant(vault: Stage, api: Api) -> Vault:
    """Run and delete a network, and run another one of the same name until calls wait everywhere."""
    former_calls = _run_and_delete(vault)
    processors, plugs = _recipe(vault)
    vault.command("apply", str(vault.write(processors, plugs)), "-y")
    if vault.cluster.settings.shared:
        vault.command("secret", "new-key")
    vault.command("secret", "set", "key", "--wait", stdin=MARKS["secret"])
    claim = {"note": MARKS["payload"], "scan": "x" * 1_050_000, "end": "\0"}
    vault.send("review.claim", [claim], "--tag", f"customer={MARKS['tag']}")
    until(lambda: vault.journal.exists() and vault.journal.read_text().endswith("\n"), "a request")
    link = json.loads(vault.journal.read_text())["link"]
    short = {"link": link, "note": MARKS["payload"]}
    address = re.findall(r"POST /hooks/(\w+)", vault.command("show", "socket", "tasks.receive"))[0]
    api("POST", f"/hooks/{address}", json=short).raise_for_status()
    _send_directly(vault, short)
    calls = _await_calls(vault)
    held = vault.control.store.traffic.held.calls(HeldQuery(network="vault"))
    (request,) = [call.message for call in held if call.socket.endswith("claim")]
    marks = {"link": link[-32:], "address": address, "value": ids_in(request.body)[0]}
    calls += [*former_calls, _leave_unsent(vault, link)]
    return Vault(vault, api, MARKS | marks, request.body, calls)


def _run_and_delete(vault: Stage) -> list[str]:
    """Leave the records of a deleted network, and return its calls."""
    mark = MARKS["deleted"]
    vault.apply({"former": vault.code_processor(_FORMER_CODE, "echo", "fail")})
    ids: list[Any] = vault.send("former.echo", [mark], "--tag", f"customer={mark}")
    settings = vault.cluster.settings
    with Flow("vault", state=settings.state, broker=settings.broker) as flow:
        ids.append(parallel(flow.former.echo, flow.former.fail).send(mark).id)
    vault.wait_for_end(ids)
    until(lambda: vault.ready("former.fail.dead"), "a dead letter")
    vault.command("queue", "purge", "former.fail", "--dead", "-y")
    vault.command("queue", "trash", "--empty", "-y")
    vault.command("delete", "network", "vault", "-y", "--force")
    return ids


def _recipe(vault: Stage) -> tuple[dict[str, Any], list[Any]]:
    work = vault.code_processor(CODE, concurrency=3, env={"KEY": {"secret": "key"}})
    work["sockets"] = {
        "keep": "keep",
        "echo": {"task": "echo", "tags": {"link": "link", "note": "note"}},
        "fail": "fail",
        "retry": {"task": "fail", "retry": {"max": 1, "backoff": "1h", "cap": "1h"}},
        "stream": {"task": "values", "stream": True},
        "scatter": {"task": "values", "webhook": True},
        "limited": {"task": "block", "limit": {"by": "link", "concurrency": 1}},
        "debounced": {"task": "echo", "debounce": {"by": "link", "wait": "1h"}},
        "pair": {"task": "pair", "join": {"by": "link"}},
        "gather": "echo",
        "mail": "mail",
        "batch": {"task": "many", "batch": {"size": 2, "wait": "10ms"}},
    }
    idle = vault.code_processor(CODE, enabled=False)
    idle["sockets"] = dict.fromkeys(("echo", "purged", "delayed"), "echo")
    idle["sockets"]["expired"] = {"task": "echo", "queue": {"ttl": "1s"}}
    tasks = vault.code_processor(_APP_CODE, "store")
    tasks["sockets"]["receive"] = {"task": "receive", "webhook": True}
    processors = {
        "tasks": tasks,
        "review": {"type": "approval", "sockets": {"claim": {"link": "https://a.example"}, "again": {}}},
        "work": work,
        "idle": idle,
        "chain": {"type": "pipeline", "steps": ["work.echo", "work.echo"]},
        "both": {"type": "parallel", "steps": ["work.echo", "work.fail", "idle.echo"]},
    }  # fmt: skip
    names = ("keep", "echo", "fail", "retry", "stream", "scatter", "batch", "mail")
    targets = [*(f"work.{name}" for name in names), "review.again", "idle.echo"]
    targets += ["both.start", "chain.start"]
    requests: list[dict[str, str]] = [
        *({"to": target} for target in targets),
        {"to": "work.pair", "argument": "left"},
        {"to": "idle.delayed", "delay": "1h"},
        {"to": "idle.purged", "name": "purged"},
        {"to": "idle.expired"},
    ]
    plugs = [
        *({"from": "review.claim", "on": "request", **request} for request in requests),
        {"from": "idle.purged", "to": "work.pair", "argument": "right"},
        {"from": "work.fail", "to": "idle.echo", "on": "error"},
        {"from": "work.scatter", "to": "review.again"},
        {"from": "review.again", "to": "work.gather", "gather": "work.scatter"},
    ]
    return processors, plugs


def _send_directly(vault: Stage, short: dict[str, str]) -> None:
    """Send what no plug can: keys, delays, bound arguments, and the input of a retry."""
    for socket in ("work.limited", "work.debounced"):
        vault.send(socket, [short, short])
    vault.send("idle.echo", [short], "--key", MARKS["key"])
    vault.send("idle.echo", [short], "--delay", "1h")
    settings = vault.cluster.settings
    with Flow("vault", state=settings.state, broker=settings.broker) as flow:
        parallel(flow.work.fail, flow.idle.echo.s(extra=MARKS["payload"])).send(short)
    failed = vault.send("work.fail", [short], "--key", MARKS["key"])
    vault.wait_for_end(failed)
    vault.command("errors", "retry", failed[0], "--input", json.dumps(short))


def _await_calls(vault: Stage) -> list[str]:
    """Wait until the calls are in all states, and return one of each."""
    store = vault.control.store
    awaited = (
        "work.echo finished", "work.fail failed", "work.retry retrying", "work.stream finished",
        "work.limited running", "work.pair waiting", "review.again waiting", "work.batch finished",
        "work.scatter finished", "tasks.receive finished", "chain.complete finished",
        "work.mail finished",
    )  # fmt: skip

    def recorded() -> dict[str, str]:
        calls = store.traffic.calls.page(CallFilter(network="vault", limit=200))[0]
        return {f"{call.socket} {call.status}": call.id for call in calls}

    def held() -> list[Any]:
        return store.traffic.held.calls(HeldQuery(network="vault"))

    def has_record(state: str) -> bool:
        return state in recorded()

    for state in awaited:
        until(partial(has_record, state), state)
    until(lambda: sum(call.socket.endswith("again") for call in held()) == 3, "three approvals")
    until(lambda: {"limit", "debounce"} <= {call.reason for call in held()}, "held calls")
    gathered = next(call for call in held() if call.message.gathers)
    vault.command("approve", gathered.message.id, "-m", MARKS["comment"])
    until(lambda: store.traffic.joins.gatherings("vault"), "a gather")
    vault.command("queue", "purge", "vault.purged", "-y")
    until(store.learned_sends.read, "a send that the scheduler has learned")
    queued = until(lambda: vault.control.broker.peek("vault.idle.echo"), "a queued step")
    waiting = {call.socket: call.message.id for call in held()}
    return sorted({*recorded().values(), *waiting.values(), queued[0].id})


def _leave_unsent(vault: Stage, link: str) -> str:
    """Store a link in the rows that exist only for moments, and return the ID of that message."""
    unsent = stores.message("f" * 32, body=json.dumps(link).encode())
    database = vault.control.store._database
    outgoing = [(unsent.id, Outgoing(queue="vault.idle.echo", message=unsent))]
    database.run(lambda: put(database, outgoing), Mode.WRITE)
    step = Step(socket="idle.echo", args=unsent.body.decode())
    canvas = Canvas(id="e" * 32, run_id="e" * 32, network="vault", program=step)
    row = (canvas.id, False, encode(canvas))
    columns = ("id", "failed", "canvas")
    database.run(lambda: insert_new(database, "canvas", columns, [row]), Mode.WRITE)
    return unsent.id
