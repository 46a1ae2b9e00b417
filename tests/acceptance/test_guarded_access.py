"""All that is private is planted in a network, and searched for in all that lesser roles can read."""

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.output.render.basics.kinds import KINDS, plural_of
from tests.acceptance.network_driver import stage
from tests.acceptance.payload_markers import (
    Names,
    Places,
    command_line,
    leaks,
    log_files,
    read_all,
    read_routes,
    readable_columns,
    revealing,
    route_paths,
    try_commands,
)
from tests.acceptance.planted_network import Vault, plant
from tests.support.api import Api
from tests.support.cluster_fixtures import BACKENDS, start_cluster
from tests.support.command import Command

WITHOUT_PAYLOADS = {"error", "code", "tag", "key", "comment"}
OF_READERS = {*WITHOUT_PAYLOADS, "payload", "printed", "value"}
ROLES = {
    "viewer": ("--role viewer --network vault", OF_READERS),
    "approver": ("--role approver", {*OF_READERS, "deleted"}),
    "hidden": (
        "--role operator --network vault --payloads hidden",
        {*WITHOUT_PAYLOADS, "address", "value"},
    ),
    "stranger": ("--role developer --network other", set()),
    "partner": ("--socket other/gate.in", set()),
    "caller": ("--socket vault/work.pair", {"code"}),
    "metrics": ("--role metrics", set()),
}
"""The options of an account or token, and the only marks that it may find."""
ON_SERVERS = pytest.mark.parametrize("vault", ["servers"], indirect=True)


@pytest.fixture(scope="module", params=BACKENDS)
def vault(request) -> Iterator[Vault]:
    env = {}
    if request.param == "servers":
        env["FLOWCTL_MANAGEMENT"] = request.getfixturevalue("management_url")
    cluster = start_cluster(request, request.param, slots=8, env=env)
    with ExitStack() as stack:
        other = stack.enter_context(stage(cluster, "other"))
        other.apply({"gate": {"type": "gate", "sockets": {"in": {}}}})
        own = stack.enter_context(stage(cluster, "vault"))
        stack.callback(Path(f"{own.journal}.open").touch)
        api = Api(cluster)
        stack.callback(api.stop)
        yield plant(own, api)


@pytest.fixture(scope="module")
def names(vault: Vault) -> Names:
    """The objects to ask for: all kinds of calls, and some objects of each other kind."""
    listed = {
        kind: vault.stage.command("ls", plural_of(kind), "-o", "name").split()[:1] for kind in KINDS
    }
    return listed | {
        "network": ["vault"],
        "processor": ["work", "review"],
        "socket": ["tasks.receive", "work.pair", "work.limited"],
        "queue": ["vault.idle.echo", "vault.work.fail.dead"],
        "join": ["work.pair", "work.gather"],
        "version": ["vault@1", "vault@3"],
        "change": ["1", "2", *listed["change"]],
        "call": vault.calls,
    }


@pytest.fixture(scope="module")
def routes(vault: Vault, names: Names) -> Places:
    """The answers with a mark that an administrator gets."""
    token = vault.token("admin", "--role", "admin")
    answers = read_routes(vault.api, token, route_paths(vault.api, names))
    return revealing(answers, vault.marks)


@pytest.fixture(scope="module")
def commands(vault: Vault, names: Names) -> Places:
    """The outputs with a mark that the owner gets."""
    environment = vault.stage.cluster.env | {"FLOWCTL_NETWORK": "vault"}
    return revealing(try_commands(environment, names), vault.marks)


@contextmanager
def account(vault: Vault, home: Path, name: str, options: str) -> Iterator[Command]:
    """Add an account, and yield the command line of its user on another machine."""
    cluster, person = vault.stage.cluster, Command(home)
    context = cluster.flowctl("user", "add", name, *options.split())
    try:
        person.ok("context", "import", stdin=context)
        person.environment |= {"FLOWCTL_CONTEXT": name, "FLOWCTL_NETWORK": "vault"}
        yield person
    finally:
        cluster.flowctl("user", "delete", name, "-y")


def marks_in(vault: Vault, places: Places) -> set[str]:
    return {leak.partition(" ")[0] for leak in leaks(places, vault.marks)}


def forbidden(vault: Vault, role: str) -> dict[str, str]:
    return {name: mark for name, mark in vault.marks.items() if name not in ROLES[role][1]}


def test_an_approval_passes_on_the_link_that_its_record_lacks(vault: Vault) -> None:
    joins = vault.stage.control.store.traffic.joins
    (gather,) = joins.gatherings("vault")
    (value,) = joins.waiting_values(gather.socket, gather.key)
    assert vault.marks["link"].encode() in value.message.body


def test_an_administrator_finds_the_marks_in_routes(vault: Vault, routes: Places) -> None:
    assert marks_in(vault, routes) >= vault.marks.keys() - {"secret", "key"}
    assert "secret" not in marks_in(vault, routes)


@ON_SERVERS
def test_an_administrator_finds_the_marks_in_columns_and_commands(
    vault: Vault, commands: Places, tmp_path: Path
) -> None:
    with account(vault, tmp_path, "guarded-all", "--role admin") as administrator:
        columns = readable_columns(load(administrator.environment).state)
    for places in (columns, commands):
        assert marks_in(vault, places) >= vault.marks.keys() - {"secret", "key"}
        assert "secret" not in marks_in(vault, places)
    with_links = "held_call.message slot.message timer.message canvas.canvas canvas_slot.body"
    with_payloads = "call.input call.failure result.body event.note canvas_failure.failure"
    expected = {f"link in {column}" for column in (*with_links.split(), "value_chunk.content")}
    expected |= {f"payload in {column}" for column in with_payloads.split()}
    assert set(leaks(columns, vault.marks)) >= expected


def test_no_log_has_what_grants_access(vault: Vault, routes: Places) -> None:
    logs = log_files(vault.stage.cluster.settings.paths.logs)
    assert "printed" in marks_in(vault, logs)
    assert leaks(logs, {name: vault.marks[name] for name in ("secret", "link", "address")}) == []


@pytest.mark.parametrize("role", [role for role in ROLES if role != "hidden"])
def test_a_token_finds_only_the_marks_of_its_role(vault: Vault, routes: Places, role: str) -> None:
    answers = read_routes(vault.api, vault.token(role, *ROLES[role][0].split()), routes)
    assert leaks(answers, forbidden(vault, role)) == []
    assert ("payload" in marks_in(vault, answers)) >= (role in ("viewer", "approver"))
    if "other" in ROLES[role][0]:
        of_calls = [text for path, text in answers.items() if path.split("/")[-1] in vault.calls]
        assert [text for text in of_calls if "vault" in text or "work." in text] == []


@ON_SERVERS
@pytest.mark.parametrize("role", ROLES)
def test_an_account_finds_only_the_marks_of_its_role(
    vault: Vault, commands: Places, role: str, tmp_path: Path
) -> None:
    with account(vault, tmp_path, f"guarded-{role}", ROLES[role][0]) as person:
        columns = readable_columns(load(person.environment).state)
        with command_line(person.environment) as run:
            outputs = read_all(lambda line: run(line).text, commands)
    assert leaks(columns | outputs, forbidden(vault, role)) == []
    if role in ("viewer", "approver"):
        assert marks_in(vault, outputs) >= OF_READERS - {"key"}
        reads = ("ls approvals", "show ", "result ", "trace ")
        refused = [line for line, text in outputs.items() if "may not read the inputs" in text]
        assert [line for line in refused if line.startswith(reads)] == []


def test_a_token_cannot_send_the_reference_of_another_network(vault: Vault) -> None:
    inner = b64encode(vault.reference).decode()
    nested = {"$flowctl": "", "type": "dict", "size": 1, "data": inner}
    bodies = (
        vault.reference,
        vault.reference.replace(b"$", b"\\u0024"),
        json.dumps([nested, "x" * 1_100_000]).encode(),
    )
    tokens = (
        vault.token("sender", "--role", "operator", "--network", "other"),
        vault.token("gate", "--socket", "other/gate.in"),
    )
    for token in tokens:
        for body in bodies:
            answer = vault.api("POST", "/v1/networks/other/sockets/gate.in", token, data=body)
            assert (answer.status_code, "cannot read" in answer.text) == (400, True)


def test_a_token_sends_the_reference_of_a_value_that_it_may_read(vault: Vault) -> None:
    token = vault.token("both", "--role", "operator", "--network", "other,vault")
    answer = vault.api("POST", "/v1/networks/other/sockets/gate.in", token, data=vault.reference)
    assert len(answer.json()["scan"]) == 1_050_000


@ON_SERVERS
def test_an_account_with_hidden_payloads_operates(vault: Vault, tmp_path: Path) -> None:
    """The last test, because it changes the network."""
    options = "--role admin --payloads hidden"
    with account(vault, tmp_path, "guarded-admin", options) as hidden:
        for command in ("ls calls", "errors ls --full"):
            assert vault.marks["error"] in hidden.ok(*command.split(), "-o", "json").out
        assert "inputs were not compared" in str(hidden("errors", "explain"))
        with command_line(hidden.environment) as run:
            for line in ("db json", "db dump", "report --payloads"):
                assert vault.marks["payload"] not in run(line).text
        canvas = "tasks.store | [tasks.store, tasks.store]"
        vault.stage.wait_for_end(hidden.ok("send", canvas, "{}").out.split())
        hidden.ok("queue", "purge", "idle.echo", "-y")
        hidden.ok("undo")
        hidden.ok("cancel", "--run", hidden.ok("send", "idle.echo | idle.echo", "1").out.strip())
        vault.stage.cluster.flowctl("user", "update", "guarded-admin", "--payloads", "visible")
        assert vault.marks["payload"] in hidden.ok("ls", "approvals", "-o", "json").out
