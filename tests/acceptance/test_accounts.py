"""Accounts: RabbitMQ and Postgres enforce what each person may do, with and without flowctl."""

import json
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import pika
import psycopg2
import pytest
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPError, ChannelClosedByBroker, ProbableAuthenticationError

from flowctl.base.config.settings import load
from flowctl.base.exit_codes import CONFLICT, DENIED, NOT_FOUND
from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.model.cluster.access import RIGHTS, Role
from flowctl.model.states import AgentStatus, Desired
from flowctl.services.access import accounts
from flowctl.services.control import Control
from flowctl.state.db.fields import encode
from flowctl.state.store import open_store
from tests.acceptance import account_commands
from tests.acceptance.account_commands import EVERYWHERE, IN_NETWORK, OWNER, READ
from tests.acceptance.network_driver import Stage, stage
from tests.servers.ports import free_port
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.command import Answer, Command
from tests.support.inbox import outgoing

pytestmark = [
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]  # fmt: skip

CODE = """
def echo(value):
    return value

def fail(value):
    raise ValueError(value)
"""
HOURS = count(10, 10)
"""Beginnings of backfills that do not overlap."""
SPARE = ("shop.spare.queue", "orders.spare.queue")
"""Queues without a consumer."""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, management_url: str) -> Iterator[Cluster]:
    made = start_cluster(
        request,
        "servers",
        slots=16,
        env={
            "FLOWCTL_MANAGEMENT": management_url,
            "FLOWCTL_ADAPTORS": "socket:orders/price.echo#wait=1d",
        },
    )
    with stage(made, "orders") as orders, stage(made, "shop") as shop:
        rates = {"type": "data", "source": {"code": "EURO = 1.1"}, "sockets": {"euro": "EURO"}}
        for net in (orders, shop):
            net.apply(
                {
                    "price": net.code_processor(CODE, "echo", "fail", concurrency=1),
                    "rates": rates,
                }
            )
        prepare(shop)
        shop.control.broker.declare([QueueSpec(name=name) for name in SPARE])
        yield made


def prepare(shop: Stage) -> None:
    """Add the objects that accounts without the right try to change."""
    recipe = json.loads((shop.cluster.home / "shop.yaml").read_text())["processors"]
    idle = shop.code_processor(CODE, "echo", "fail", "kept", "held", description="none")
    idle["sockets"] |= {"kept": "echo", "held": {"task": "echo", "every": "1h", "paused": True}}
    gate = {"type": "gate", "sockets": {"in": {}}}
    recipe["review"] = {"type": "approval", "sockets": {"in": {}}}
    shop.apply(recipe | {"idle": idle, "valve": gate, "shut": gate, "guarded": gate})
    for command in account_commands.PREPARED.strip().splitlines():
        shop.command(*command.split(), stdin='"value"')


class Person(Command):
    """Somebody with an account, on a machine of their own."""

    def __init__(self, cluster: Cluster, home: Path, name: str, *options: str) -> None:
        super().__init__(home)
        self.environment["FLOWCTL_MANAGEMENT"] = cluster.env["FLOWCTL_MANAGEMENT"]
        self.name, self.cluster = name, cluster
        self.given = cluster.flowctl("user", "add", name, *options)
        self.ok("context", "import", stdin=self.given)
        self.environment["FLOWCTL_CONTEXT"] = name

    @property
    def broker(self) -> str:
        """The URL of the account at RabbitMQ."""
        return load(self.environment).broker

    def channel(self) -> BlockingChannel:
        """Connect to RabbitMQ without flowctl."""
        parameters = pika.URLParameters(self.broker.partition("?")[0])
        channel = pika.BlockingConnection(parameters).channel()
        channel.confirm_delivery()
        return channel


@pytest.fixture(scope="module")
def people(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Person]:
    """One account for each role, limited to `shop`, and the other team."""
    home = tmp_path_factory.mktemp("people")
    options = {
        "viewer": ("--role", "viewer", "--network", "shop"),
        "operator": ("--role", "operator", "--network", "shop"),
        "developer": ("--role", "developer", "--network", "shop"),
        "admin": ("--role", "admin"),
        "rival": ("--role", "developer", "--network", "orders"),
        "blind": ("--role", "operator", "--network", "shop", "--payloads", "hidden"),
    }
    return {name: Person(cluster, home / name, name, *words) for name, words in options.items()}


def test_the_table_contains_every_command() -> None:
    assert account_commands.USED == account_commands.LEAVES


def prepare_objects(cluster: Cluster, person: Person, tmp_path: Path) -> tuple[dict[str, str], str]:
    """Make what the commands of the table use; return the names in them, and a changed recipe."""
    sent = {
        "call": "price.echo",
        "failed": "price.fail",
        "gone": "price.fail",
        "waiting": "idle.echo",
        "queued": "idle.echo",
        "approved": "review.in",
        "rejected": "review.in",
    }
    names = {
        name: cluster.flowctl("-n", "shop", "send", socket, "1", "--tag", "order=4711").strip()
        for name, socket in sent.items()
    }
    for name in ("call", "failed", "gone"):
        until(lambda: cluster.invoke("result", names[name]).returncode != NOT_FOUND, f"{name} ends")  # noqa: B023
    until(
        lambda: names["rejected"] in cluster.flowctl("ls", "approvals", "-o", "name"),
        "they are held",
    )
    history = json.loads(cluster.flowctl("-n", "shop", "history", "-o", "json"))["items"]
    history = [entry for entry in history if "network/shop" not in entry["objects"]]  # its lock
    workers = json.loads(cluster.flowctl("-n", "shop", "ls", "workers", "-o", "json"))["items"]
    names |= {
        "worker": next(item["name"] for item in workers if item["processor"] == "price"),
        "change": str(history[0]["id"]), "undone": str(history[2]["id"]),
        "new": f"new-{person.name}", "me": person.name,
        "start": f"{(hours := next(HOURS))}h", "end": f"{hours - 2}h",
    }  # fmt: skip
    editor = tmp_path / "editor"
    editor.write_text(account_commands.EDITOR)
    editor.chmod(0o755)
    person.environment["EDITOR"] = str(editor)
    recipe = json.loads((cluster.home / "shop.yaml").read_text())
    recipe["processors"]["till"] = {"source": {"code": CODE}, "sockets": {"echo": "echo"}}
    return names, json.dumps(recipe)


def test_a_lock_prevents_each_command_that_changes_its_network(
    cluster: Cluster, people: dict[str, Person], tmp_path: Path
) -> None:
    person = people["developer"]
    names, recipe = prepare_objects(cluster, person, tmp_path)
    names["new"] = "locked"
    cluster.flowctl("lock", "network", "shop", "--reason", "audit")
    wrong = []
    try:
        for right in RIGHTS[Role.DEVELOPER] & IN_NETWORK.keys():
            for line in account_commands.lines(IN_NETWORK[right]):
                for command in account_commands.refused_commands(line):
                    if account_commands.leaf(command) not in account_commands.UNLOCKED:
                        done = person(
                            "-n", "shop", *command.format_map(names).split(), stdin=recipe
                        )
                        if done.code != CONFLICT or "audit" not in done.err:
                            wrong.append(f"{command}: {done}")
    finally:
        cluster.flowctl("undo")
        with cluster.control() as control:  # for the test of the roles
            control.broker.purge("shop.idle.echo")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("role", [Role.VIEWER, Role.OPERATOR, Role.DEVELOPER, Role.ADMIN])
def test_each_role_may_use_its_commands(
    cluster: Cluster, people: dict[str, Person], role: Role, tmp_path: Path
) -> None:
    person = people[role]
    names, text = prepare_objects(cluster, person, tmp_path)
    # Every role includes what a viewer may do.
    wrong = attempt(person, READ, names, text, is_permitted=True) if role is Role.VIEWER else []
    for right, lines in IN_NETWORK.items():
        wrong += attempt(person, lines, names, text, is_permitted=right in RIGHTS[role])
    assert not wrong, "\n".join(wrong)
    with cluster.control() as control:
        entries = control.store.journal.entries(who=str(role), limit=500)
    assert bool(entries) is (role is not Role.VIEWER)
    assert not [entry for entry in entries if entry.interface == "sql"], (
        "flowctl records its own changes"
    )


def attempt(
    person: Person, text: str, names: dict[str, str], stdin: str = "", *, is_permitted: bool
) -> list[str]:
    """Run commands of the table; return those that should have succeeded, been refused, or been recorded."""
    wrong = []
    with person.cluster.control() as control:
        for line in account_commands.lines(text):
            for command in line if is_permitted else account_commands.refused_commands(line):
                leaf = account_commands.leaf(command)
                given = account_commands.STDIN.get(leaf, stdin)
                last = last_change(control, person)
                is_for_all = leaf in ("alerts set", "store set", "db drop")
                selected = () if is_for_all else ("-n", "shop")
                done = person(*selected, *command.format_map(names).split(), stdin=given)
                codes = {account_commands.CODES.get(leaf, DENIED)}
                if "network" in command:  # others are hidden from accounts that are limited to some
                    codes.add(NOT_FOUND)
                if done.code not in ({0} if is_permitted else codes):
                    wrong.append(f"{person.name}: {command}: {done}")
                is_change = (
                    is_permitted and text != READ and leaf not in account_commands.UNRECORDED
                )
                if is_change and last_change(control, person) == last:
                    wrong.append(f"{person.name}: {command} is not in the history")
    return wrong


def last_change(control: Control, person: Person) -> list[int]:
    return [entry.id for entry in control.store.journal.entries(who=person.name, limit=1)]


@pytest.mark.parametrize("role", [Role.VIEWER, Role.OPERATOR, Role.DEVELOPER, Role.ADMIN])
def test_global_changes_require_an_account_for_all_networks(
    cluster: Cluster, people: dict[str, Person], tmp_path: Path, role: Role
) -> None:
    names = {"old": f"old-{role}", "new": f"all-{role}"}
    with cluster.control() as control:
        for name in (names["old"], "paused"):
            stores.beat(control.store, name, slots=0, status=AgentStatus.STOPPED)
        control.store.fleet.request_agent("paused", Desired.PAUSED)
    person = Person(cluster, tmp_path, f"all-{role}", "--role", role)
    keys = load(person.environment).secret_keys
    keys.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(cluster.settings.secret_keys, keys)
    wrong = []
    for right, text in EVERYWHERE.items():
        if role is not Role.ADMIN:
            wrong += attempt(people[role], text, names, is_permitted=False)
        wrong += attempt(person, text, names, is_permitted=right in RIGHTS[role])
    assert not wrong, "\n".join(wrong)
    known = [
        item["name"] for item in json.loads(cluster.flowctl("ls", "agents", "-o", "json"))["items"]
    ]
    assert (names["old"] in known) is (role is Role.VIEWER)


def test_only_the_owner_changes_tables(cluster: Cluster, people: dict[str, Person]) -> None:
    dump = cluster.flowctl("db", "dump")
    assert not attempt(people["admin"], OWNER, {}, dump, is_permitted=False)


def rejects(act: Callable[[], Any]) -> bool:
    """Return whether RabbitMQ closes the channel for a missing permission."""
    try:
        act()
    except ChannelClosedByBroker as error:
        return bool(error.reply_code == 403)
    return False


@pytest.mark.parametrize("command", ["call", "send"])
def test_error_names_the_missing_send_permission(people: dict[str, Person], command: str) -> None:
    refused = people["viewer"](command, "price.echo", "1")
    assert refused.code == DENIED
    assert 'viewer lacks the right "send"' in refused.err


def test_another_client_is_refused_as_well(cluster: Cluster, people: dict[str, Person]) -> None:
    own, other = SPARE
    acts: dict[str, Callable[[BlockingChannel], Any]] = {
        "send": lambda channel: channel.basic_publish("flowctl.network.shop", own, b"1", mandatory=True),
        "read": lambda channel: channel.basic_get(own, auto_ack=False),
        "purge": lambda channel: channel.queue_purge(own),
        "default exchange": lambda channel: channel.basic_publish("", own, b"1"),
        "other network": lambda channel: channel.basic_publish("flowctl.network.orders", other, b"1"),
        "exchange of delays": lambda channel: channel.basic_publish("flowctl.due", other, b"1"),
        "read other": lambda channel: channel.basic_get(other),
        "delete other": lambda channel: channel.queue_delete(other),
        "bind own queue to other network": lambda channel: channel.queue_bind(own, "flowctl.network.orders", other),
        "create": lambda channel: channel.queue_declare("shop.made", durable=True),
        "delete": lambda channel: channel.queue_delete("shop.made"),
        "empty trash": lambda channel: channel.queue_delete(f"{own}.trash.0123abcd"),
        "dead letters to other queues": lambda channel: channel.queue_declare(
            "shop.trap", arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": other}
        ),
    }  # fmt: skip
    permitted = {
        "viewer": set(), "blind": {"send"}, "operator": {"send"}, "developer": {"send"},
        "admin": set(acts) - {"delete other"},
    }  # fmt: skip
    for name, expected in permitted.items():
        for act, attempt in acts.items():
            if (name, act) == ("admin", "delete other"):
                continue
            channel = people[name].channel()
            with closing(channel.connection):
                assert rejects(lambda: attempt(channel)) == (act not in expected), f"{name}: {act}"  # noqa: B023


def test_further_routing_keys_do_not_leave_the_network(
    cluster: Cluster, people: dict[str, Person]
) -> None:
    own, other = SPARE
    with cluster.control() as control:
        control.broker.purge(own)
        control.broker.purge(other)
        channel = people["operator"].channel()
        with closing(channel.connection):
            copies = pika.BasicProperties(headers={"CC": [other], "BCC": [other]})
            channel.basic_publish("flowctl.network.shop", own, b"1", copies, mandatory=True)
        assert {name: depth.ready for name, depth in control.broker.depth(SPARE).items()} == {
            own: 1,
            other: 0,
        }


def test_daemons_enforce_the_permissions_of_the_sender(
    cluster: Cluster, people: dict[str, Person]
) -> None:
    """Delayed messages are sent by the scheduler, which may send everywhere."""
    own, other = SPARE
    settings = load(people["operator"].environment)
    sent = outgoing(other)
    row = (sent.message.id, 1, "", own, 0, encode(sent))
    with cluster.control() as control:
        control.broker.purge(own)
        control.broker.purge(other)
        with (
            closing(psycopg2.connect(settings.state)) as database,
            database,
            database.cursor() as cursor,
        ):
            cursor.execute("INSERT INTO outbox VALUES (%s, %s, %s, %s, %s, %s)", row)
        until(lambda: control.broker.peek(own), "the scheduler sends it")
        assert not control.broker.peek(other)


def test_delayed_messages_follow_the_rights_to_queues(people: dict[str, Person]) -> None:
    operator, blind = people["operator"], people["blind"]
    sent = blind.ok("send", "price.echo", '"secret"', "--delay", "60d").out.strip()

    def count_delayed() -> int:
        shown = people["viewer"].ok("ls", "queues", "-o", "json").out
        return {row["name"]: row["delayed"] for row in json.loads(shown)["items"]}[
            "shop.price.echo"
        ]

    for person in (blind, people["viewer"]):
        shown = person.ok("show", "call", sent).out
        assert "delayed until" in shown
        assert "secret" not in shown
    assert "secret" in operator.ok("queue", "peek", "price.echo").out
    for person, statement in (
        (blind, "SELECT message FROM timer"),
        (people["viewer"], "SELECT message FROM timer"),
        (operator, "DELETE FROM timer"),
    ):
        with (
            closing(psycopg2.connect(load(person.environment).state)) as database,
            pytest.raises(psycopg2.errors.InsufficientPrivilege),
        ):
            database.cursor().execute(statement)
    with closing(open_store(load(people["rival"].environment).state)) as rivals:
        assert rivals.timers.find(sent) is None
    assert count_delayed() == 1
    operator.ok("queue", "rm", "price.echo", sent)
    assert count_delayed() == 0
    operator.ok("undo")
    assert count_delayed() == 1
    operator.ok("queue", "purge", "price.echo", "--for-good", "-y")
    assert count_delayed() == 0


def complete_logs(person: Person) -> Answer:
    """Return logs that include those of the agent, for which the command waits only five seconds."""

    def read() -> Answer | None:
        done = person.ok("logs", "--limit", "0")
        # The other agents of these tests are only records, and never respond.
        return None if "agent a1 " in done.err else done

    found = until(read, "the agent sends its logs")
    assert found is not None
    return found


def test_two_teams_do_not_see_each_other(people: dict[str, Person]) -> None:
    ana, rival = people["developer"], people["rival"]
    for person, own, other in ((ana, "shop", "orders"), (rival, "orders", "shop")):
        for kind in ("networks", "processors", "queues", "calls", "events", "agents"):
            output = person.ok("ls", kind, "-o", "json").out
            assert f'"{other}' not in output, kind
        # The agent has logged the start of the workers of both.
        started = "worker a1.{}.price.worker.1 started"
        assert started.format(other) in complete_logs(people["admin"]).out
        assert other not in complete_logs(person).out
        assert f'"{own}"' in person.ok("ls", "networks", "-o", "json").out
        assert person("-n", other, "call", "price.echo", "1").code
        assert person("-n", own, "call", "price.echo", "1").out == "1\n"


def test_a_context_is_stored_privately(cluster: Cluster, people: dict[str, Person]) -> None:
    person = people["viewer"]
    config = person.home / "config.toml"
    assert stat.S_IMODE(config.stat().st_mode) == 0o600
    identity = person.ok("whoami", "-o", "json").json
    assert (identity["name"], identity["role"], identity["networks"]) == (
        "viewer",
        "viewer",
        ["shop"],
    )
    password = person.broker.split("viewer:")[1].partition("@")[0]
    assert password in person.given
    known = cluster.flowctl("history", "-o", "json") + cluster.flowctl("db", "json")
    assert password not in known
    assert "user/viewer" in known
    assert "user/viewer" not in person.ok("history", "-o", "json").out


def test_a_deleted_account_has_no_access_at_once(cluster: Cluster, tmp_path: Path) -> None:
    person = Person(cluster, tmp_path, "gone", "--role", "operator", "--network", "shop")
    channel = person.channel()
    cluster.flowctl("user", "delete", "gone", "-y")
    with pytest.raises(AMQPError):
        until(lambda: channel.connection.process_data_events(0.1), "the connection is closed")
    with pytest.raises(ProbableAuthenticationError):
        person.channel()
    assert person("ls", "processors").code


def test_a_new_password_replaces_the_old_one(cluster: Cluster, tmp_path: Path) -> None:
    person = Person(cluster, tmp_path / "home", "changed", "--network", "shop")
    file = tmp_path / "new.toml"
    cluster.flowctl("user", "passwd", "changed", "--out", str(file))
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    with pytest.raises(ProbableAuthenticationError):
        person.channel()
    person.ok("context", "import", str(file), "--replace")
    person.channel().connection.close()
    cluster.flowctl("user", "update", "changed", "--role", "operator")
    assert person.ok("-n", "shop", "call", "price.echo", "2").out == "2\n"


def test_single_rights_are_granted_and_revoked(cluster: Cluster, tmp_path: Path) -> None:
    options = ("--role", "operator", "--grant", "develop", "--revoke", "send")
    person = Person(cluster, tmp_path, "special", *options)
    describe = ("update", "processor", "shop/idle", "--description")
    assert person("send", "shop/price.echo", "1").code == DENIED
    person.ok(*describe, "none")
    cluster.flowctl("user", "update", "special", "--grant", "send", "--revoke", "develop")
    person.ok("call", "shop/price.echo", "1")
    assert person(*describe, "other").code == DENIED

    refused = cluster.invoke(
        "user", "update", "special", "--grant", "develop", "--revoke", "operate"
    )
    assert '"develop" needs "operate"' in refused.stderr


def test_failed_creation_leaves_no_partial_account(
    cluster: Cluster, shared_rabbit: RabbitServer, shared_postgres: PostgresServer
) -> None:
    users = RabbitAccounts(shared_rabbit.url, shared_rabbit.manage())
    shared_postgres.query("CREATE ROLE taken")
    assert "role taken" in cluster.invoke("user", "add", "taken").stderr
    assert users.save("taken") is None
    shared_postgres.query("DROP ROLE taken")
    # After a crash between the two servers, the same command completes the account.
    with cluster.control() as control:
        users.put(accounts.new(control, "taken", Role.ADMIN), "secret")
    cluster.flowctl("user", "add", "taken", "--role", "viewer")
    saved = users.save("taken")
    assert saved is not None
    assert saved.user["tags"] == ["flowctl"]
    cluster.flowctl("user", "delete", "taken", "-y")
    assert users.save("taken") is None


def test_other_users_of_rabbitmq_are_not_changed(
    cluster: Cluster, shared_rabbit: RabbitServer
) -> None:
    foreign = shared_rabbit.permit("foreign", configure="", write="", read="")
    done = cluster.invoke("user", "add", "foreign")
    assert (done.returncode, "flowctl did not create" in done.stderr) == (5, True)
    pika.BlockingConnection(pika.URLParameters(foreign)).close()


def test_missing_prerequisite_is_reported_before_any_change(
    cluster: Cluster, shared_rabbit: RabbitServer
) -> None:
    closed = f"http://127.0.0.1:{free_port()}"
    done = cluster.invoke("user", "add", "early", "--management", closed)
    assert "rabbitmq-plugins enable rabbitmq_management" in done.stderr
    assert closed.removeprefix("http://") in cluster.invoke("doctor", "--management", closed).stdout
    plain = shared_rabbit.permit("plain", configure=".*", write=".*", read=".*")
    done = cluster.invoke("user", "add", "early", env=cluster.env | {"FLOWCTL_BROKER": plain})
    assert "rabbitmqctl set_user_tags plain administrator" in done.stderr
    assert "early" not in cluster.flowctl("user", "ls")
