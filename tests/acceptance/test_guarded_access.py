"""What grants access is planted wherever a message waits, and searched for in all that lesser roles can read."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote
from zipfile import ZipFile

import pytest

from flowctl.config.settings import load
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Canvas, Step
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.messages import Outgoing
from flowctl.portable.formats.references import ids_in
from flowctl.render.basics.kinds import KINDS, plural_of
from flowctl.state.calls.outbox import put
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import encode
from tests import stores
from tests.api import Api
from tests.cluster import Cluster, until
from tests.command import Command
from tests.network_driver import Stage, stage
from tests.payload_markers import readable_columns

SECRET = "planted-s3cret-value"
PAYLOAD = "planted-payload"
CODE = """
import json, os, pathlib, time

def short(request):
    return str(request).replace("x" * 1000, "")

def keep(request):
    pathlib.Path(os.environ["JOURNAL"]).write_text(json.dumps(request) + "\\n")

def echo(request, emit):
    print(short(request), os.environ["KEY"])
    emit("data", short(request))
    return request

def fail(request):
    raise ValueError(f"{short(request)} {os.environ['KEY']}")

def values(request):
    yield request
    yield request

def block(request, emit):
    print(request, flush=True)
    emit("log", request)
    while not pathlib.Path(os.environ["JOURNAL"] + ".open").exists():
        time.sleep(0.2)

def pair(left, right):
    return left
"""
OUTPUTS = """
    status; top; tree; graph; events; history; logs --limit 0; errors ls --full; errors explain; export; why work
    queue peek idle.echo; queue peek work.fail --dead; queue trash; find CALL; db json; db dump
"""
OF_CALLS = ("show call", "show run", "trace", "result", "errors show")


@dataclass
class Vault:
    """A network with what was planted in it."""

    stage: Stage
    api: Api
    link: str
    """The random part of a link."""
    webhook: str
    value_id: str
    reference: bytes
    calls: list[str]

    def token(self, name: str, *options: str) -> str:
        return self.stage.cluster.flowctl("token", "add", name, *options).strip()


def _recipe(vault: Stage) -> tuple[dict[str, Any], list[Any]]:
    work = vault.code_processor(CODE, concurrency=3, env={"KEY": {"secret": "key"}})
    work["sockets"] = {
        "keep": "keep",
        "echo": {"task": "echo", "tags": {"link": "link"}},
        "fail": "fail",
        "retry": {"task": "fail", "retry": {"max": 1, "backoff": "1h", "cap": "1h"}},
        "stream": {"task": "values", "stream": True},
        "scatter": {"task": "values", "webhook": True},
        "limited": {"task": "block", "limit": {"by": "link", "concurrency": 1}},
        "debounced": {"task": "echo", "debounce": {"by": "link", "wait": "1h"}},
        "pair": {"task": "pair", "join": {"by": "link"}},
        "gather": "echo",
    }
    idle = vault.code_processor(CODE, enabled=False)
    idle["sockets"] = dict.fromkeys(("echo", "purged", "delayed"), "echo")
    idle["sockets"]["expired"] = {"task": "echo", "queue": {"ttl": "1s"}}
    processors = {
        "review": {"type": "approval", "sockets": {"claim": {"link": "https://a.example"}, "again": {}}},
        "work": work,
        "idle": idle,
        "chain": {"type": "pipeline", "steps": ["work.echo", "work.echo"]},
        "both": {"type": "parallel", "steps": ["work.echo", "work.fail", "idle.echo"]},
    }  # fmt: skip
    names = ("keep", "echo", "fail", "retry", "stream", "scatter")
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


def _plant(vault: Stage, api: Api) -> Vault:
    processors, plugs = _recipe(vault)
    vault.command("apply", str(vault.write(processors, plugs)), "-y")
    if vault.cluster.settings.shared:
        vault.command("secret", "new-key")
    vault.command("secret", "set", "key", "--wait", stdin=SECRET)
    vault.send("review.claim", [{"note": PAYLOAD, "scan": "x" * 1_050_000}])
    until(lambda: vault.journal.exists() and vault.journal.read_text().endswith("\n"), "a request")
    request = json.loads(vault.journal.read_text())
    short = {"link": request["link"], "note": PAYLOAD}
    for socket in ("work.limited", "work.debounced"):
        vault.send(socket, [short, short])
    store = vault.control.store
    awaited = {
        "work.echo finished", "work.fail failed", "work.retry retrying", "work.stream finished",
        "work.limited running", "work.pair waiting",
        "review.again waiting", "work.scatter finished",
    }  # fmt: skip

    def recorded() -> list[Any]:
        return store.traffic.calls.page(CallFilter(network="vault", limit=200))[0]

    def held() -> list[Any]:
        return store.traffic.held.calls(HeldQuery(network="vault"))

    def has_record(state: str) -> bool:
        return any(f"{call.socket} {call.status}" == state for call in recorded())

    for state in sorted(awaited):
        until(partial(has_record, state), state)
    until(partial(has_record, "chain.complete finished"), "a finished canvas")
    until(lambda: sum(call.socket.endswith("again") for call in held()) == 3, "three approvals")
    until(lambda: {"limit", "debounce"} <= {call.reason for call in held()}, "held calls")
    gathered = next(call for call in held() if call.message.gathers)
    vault.command("approve", gathered.message.id)
    until(lambda: store.traffic.joins.gatherings("vault"), "a gather")
    vault.command("queue", "purge", "vault.purged", "-y")
    (claim,) = [call.message for call in held() if call.socket.endswith("claim")]
    queued = until(lambda: vault.control.broker.peek("vault.idle.echo"), "a queued step")
    ids = {*(call.id for call in recorded()), *(call.message.id for call in held())}
    return Vault(
        stage=vault,
        api=api,
        link=request["link"][-32:],
        webhook=store.flows.socket("work.scatter", "vault").id,
        value_id=ids_in(claim.body)[0],
        reference=claim.body,
        calls=sorted(ids | {message.id for message in queued}),
    )


@pytest.fixture(scope="module", params=["embedded", "servers"])
def vault(request, tmp_path_factory) -> Iterator[Vault]:
    with ExitStack() as stack:
        options: dict[str, Any] = {}
        if request.param == "servers":
            rabbit = request.getfixturevalue("shared_rabbit")
            options["state"] = request.getfixturevalue("postgres_module_url")
            options["broker"] = rabbit.url
            options["env"] = {"FLOWCTL_MANAGEMENT": rabbit.manage()}
            stack.callback(rabbit.unmanage)
        cluster = Cluster(tmp_path_factory.mktemp("guarded"), slots=8, **options).start()
        stack.callback(cluster.stop)
        other = stack.enter_context(stage(cluster, "other"))
        other.apply({"gate": {"type": "gate", "sockets": {"in": {}}}})
        own = stack.enter_context(stage(cluster, "vault"))
        stack.callback(Path(f"{own.journal}.open").touch)
        api = Api(cluster)
        stack.callback(api.stop)
        yield _plant(own, api)


def places_with(found: dict[str, str], *planted: str) -> list[str]:
    """Return the places that contain one of the texts, also at any position in base64, each with an excerpt."""
    parts = (text[start : start + 12] for text in planted for start in range(3))
    forms = [*planted, *(b64encode(part.encode()).decode() for part in parts)]
    return [
        f"{place}: {text[max(0, text.index(form) - 120) :][:160]}"
        for place, text in found.items()
        for form in forms
        if form in text
    ]


def names_by_kind(vault: Vault) -> Iterator[tuple[str, list[str]]]:
    for kind in KINDS.keys() - {"call", "run", "event", "change"}:
        names = vault.stage.command("ls", plural_of(kind), "-o", "name").split()
        yield kind, names[:15]
    yield "join", ["work.pair", "work.gather"]


def read_routes(vault: Vault, token: str) -> dict[str, str]:
    paths = [
        "/openapi.json", "/metrics", "/v1/logs?limit=10000", f"/v1/logs?grep={vault.link[:8]}",
        "/v1/errors/explain", "/v1/queues/vault.idle.echo/messages", f"/v1/find?tag={vault.calls[0]}",
        *(f"/v1/{plural_of(kind)}?rows=1000" for kind in KINDS),
    ]  # fmt: skip
    for call in vault.calls:
        paths += [f"/v1/calls/{call}", f"/v1/calls/{call}/result", f"/v1/runs/{call}"]
    for kind, names in names_by_kind(vault):
        paths += [f"/v1/{plural_of(kind)}/{quote(name, safe='')}" for name in names]
    calls = vault.stage.control.store.traffic.calls.page(CallFilter(socket="work.stream"))[0]
    paths += [f"/v1/calls/{call.id}/values" for call in calls if vault.api("GET", f"/v1/calls/{call.id}", token).ok]  # fmt: skip
    answers = {path: vault.api("GET", path, token) for path in paths}
    assert not [path for path, answer in answers.items() if "internal error" in answer.text]
    return {path: answer.text for path, answer in answers.items()}


def run_commands(vault: Vault, person: Command, commands: Iterable[str]) -> dict[str, str]:
    return {
        command: str(person("-n", "vault", *command.split(), "-o", "json")) for command in commands
    }


def test_an_approval_passes_on_the_link_that_its_record_lacks(vault: Vault) -> None:
    joins = vault.stage.control.store.traffic.joins
    (gather,) = joins.gatherings("vault")
    (value,) = joins.waiting_values(gather.socket, gather.key)
    assert vault.link.encode() in value.message.body


def test_an_operator_finds_the_link_in_a_queue(vault: Vault) -> None:
    token = vault.token("operator", "--role", "operator")
    assert vault.link in vault.api("GET", "/v1/queues/vault.idle.echo/messages", token).text
    assert vault.webhook in vault.api("GET", "/v1/sockets/work.scatter", token).text


@pytest.mark.parametrize("options", [(), ("--network", "vault")])
def test_a_viewer_reads_no_link_address_or_secret(vault: Vault, options: tuple[str, ...]) -> None:
    found = read_routes(vault, vault.token(f"viewer{len(options)}", "--role", "viewer", *options))
    for kind in ("logs", "calls", "joins", "approvals", "events"):
        assert any(f"/v1/{kind}" in place for place in places_with(found, PAYLOAD)), kind
    assert places_with(found, vault.link) == []
    assert places_with(found, SECRET) == []
    assert places_with(found, vault.webhook) == []


@pytest.mark.parametrize(
    "options", [("--role", "operator", "--network", "other"), ("--socket", "other/gate.in")]
)
def test_a_token_of_another_network_reads_nothing(vault: Vault, options: tuple[str, ...]) -> None:
    token = vault.token(f"stranger{len(options)}", *options)
    found = read_routes(vault, token)
    assert places_with(found, vault.link, SECRET, vault.webhook, vault.value_id, PAYLOAD) == []
    of_calls = {path: text for path, text in found.items() if path.split("/")[-1] in vault.calls}
    assert [path for path, text in of_calls.items() if "vault" in text or "work." in text] == []
    inner = b64encode(vault.reference).decode()
    nested = {"$flowctl": "", "type": "dict", "size": 1, "data": inner}
    bodies = (
        vault.reference,
        vault.reference.replace(b"$", b"\\u0024"),
        json.dumps([nested, "x" * 1_100_000]).encode(),
    )
    for body in bodies:
        answer = vault.api("POST", "/v1/networks/other/sockets/gate.in", token, data=body)
        assert (answer.status_code, "cannot read" in answer.text) == (400, True)


def test_a_token_sends_the_reference_of_a_value_that_it_may_read(vault: Vault) -> None:
    token = vault.token("both", "--role", "operator", "--network", "other,vault")
    answer = vault.api("POST", "/v1/networks/other/sockets/gate.in", token, data=vault.reference)
    assert len(answer.json()["scan"]) == 1_050_000


@pytest.mark.parametrize("vault", ["servers"], indirect=True)
def test_a_viewer_finds_no_link_in_any_command_or_table(vault: Vault, tmp_path: Path) -> None:
    cluster, viewer = vault.stage.cluster, Command(tmp_path)
    context = cluster.flowctl("user", "add", "guarded", "--role", "viewer", "--network", "vault")
    try:
        viewer.ok("context", "import", stdin=context)
        viewer.environment["FLOWCTL_CONTEXT"] = "guarded"
        unsent = stores.message("f" * 32, body=json.dumps(f"fca_{'0' * 32}{vault.link}").encode())
        database = vault.stage.control.store._database
        outgoing = [(unsent.id, Outgoing(queue="vault.idle.echo", message=unsent))]
        database.run(lambda: put(database, outgoing), Mode.WRITE)
        step = Step(socket="idle.echo", args=unsent.body.decode())
        canvas = Canvas(id="e" * 32, run_id="e" * 32, network="vault", program=step)
        row = (canvas.id, False, encode(canvas))
        columns = ("id", "failed", "canvas")
        database.run(lambda: insert_new(database, "canvas", columns, [row]), Mode.WRITE)
        tables = readable_columns(load(viewer.environment).state)
        planted = places_with(readable_columns(cluster.settings.state), vault.link)
        assert {place.partition(":")[0] for place in planted} >= {
            "held_call.message",
            "slot.message",
            "timer.message",
            "canvas.canvas",
            "canvas_slot.body",
        }
        assert places_with(tables, vault.link, SECRET) == []
        commands = [
            *OUTPUTS.replace("\n", ";").replace("CALL", vault.calls[0]).strip("; ").split(";"),
            *(f"ls {plural_of(kind)}" for kind in KINDS),
            *(f"{command} {call}" for command in OF_CALLS[:2] for call in vault.calls),
            f"show call {unsent.id}",
            *(f"{command} {vault.calls[0]}" for command in OF_CALLS[2:]),
            *(f"show {kind} {name}" for kind, names in names_by_kind(vault) for name in names),
        ]
        found = run_commands(vault, viewer, commands)
        viewer.ok("report", "--payloads", "--out", str(tmp_path / "report.zip"))
        with ZipFile(tmp_path / "report.zip") as report:
            found["report"] = str([report.read(name) for name in report.namelist()])
        for command in ("ls approvals", "show join", "show call"):
            assert any(place.startswith(command) for place in places_with(found, PAYLOAD)), command
        assert places_with(found, vault.link, SECRET, vault.webhook) == []
        assert places_with(found, "may not read the inputs") == []
    finally:
        cluster.flowctl("user", "delete", "guarded", "-y")
