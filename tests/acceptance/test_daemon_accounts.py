"""Daemons with accounts of their own run flows: their roles include every right that they need."""

import copy
import hmac
import json
import os
import signal
from collections.abc import Iterator
from contextlib import closing
from threading import Timer

import pika
import psycopg2
import pytest
from pika.exceptions import ChannelClosedByBroker

from flowctl.base.config.settings import load
from flowctl.base.exit_codes import DENIED, NOT_FOUND
from flowctl.model.ids import CallId
from flowctl.services.networks import webhook_addresses
from flowctl.services.runs.run_progress import RunProgress
from tests.acceptance.idle import PIDS, until_idle, until_spare
from tests.acceptance.network_driver import Stage, stage
from tests.servers.postgres import PostgresServer
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

ROLES = {"agentd": "agent", "schedulerd": "scheduler", "flowapi": "api"}
CODE = """
import os

def total(count):
    return 4 * count

def receipt(amount):
    return f"{amount} EUR"

def key_length(_):
    return len(os.environ["API_KEY"])
"""


class DaemonAccountCluster(Cluster):
    """A cluster whose daemons have only what `flowctl user add` printed for them."""

    def env_of(self, module: str) -> dict[str, str]:
        """Return the environment of a daemon, with the URLs of a new account."""
        given = json.loads(
            self.flowctl("user", "add", module, "--role", ROLES[module], "-o", "json")
        )
        assert given["environment"].keys() == {"FLOWCTL_STATE", "FLOWCTL_BROKER"}
        return self.env | given["environment"]

    def stop(self) -> None:
        """Stop everything, and delete the accounts: other modules use the same servers."""
        super().stop()
        self.invoke("user", "delete", *ROLES, "-y")


@pytest.fixture(scope="module")
def shop(request: pytest.FixtureRequest, management_url: str) -> Iterator[Stage]:
    cluster = start_cluster(
        request,
        "servers",
        kind=DaemonAccountCluster,
        env={"FLOWCTL_MANAGEMENT": management_url},
    )
    with stage(cluster, "shop") as net:
        yield net


def test_daemons_with_accounts_run_and_scale_flows(
    shop: Stage, shared_postgres: PostgresServer
) -> None:
    env = {"API_KEY": {"secret": "api-key"}}
    price = shop.code_processor(CODE, "total", "key_length", env=env)
    till = shop.code_processor(CODE, "receipt")
    file = shop.write({"price": price, "till": till}, ["price.total -> till.receipt"])
    shop.cluster.flowctl("apply", str(file), "-y")
    shop.cluster.flowctl("secret", "new-key")
    shop.cluster.flowctl("secret", "set", "shop/api-key", "--wait", stdin="sk_live\n")
    assert shop.command("call", "price.key_length", "null") == "7\n"
    assert shop.command("call", "price.total", "2") == "8\n"
    shop.send("price.total", [3], "--delay", "1s")  # the scheduler sends it
    receipts = {shop.value(call.id) for call in shop.wait_for_finished("till.receipt", 2)}
    assert receipts == {"8 EUR", "12 EUR"}
    shop.command("scale", "price=2", "--wait", "--timeout", "180s")
    assert len(shop.executors("price")) == 2
    database = shop.cluster.settings.state.rpartition("/")[2]
    users = shared_postgres.query(
        f"SELECT DISTINCT usename FROM pg_stat_activity WHERE datname = '{database}'"
    )
    assert {"agentd", "schedulerd"} <= set(users.split())


def test_a_spare_worker_uses_the_account_of_its_agent(shop: Stage) -> None:
    file = shop.write({"a": shop.code_processor(PIDS, "pids", idle_after="1s") | {"env": {}}})
    shop.cluster.flowctl("apply", str(file), "-y", "--wait")
    until_idle(shop)
    pids = [process.pid for process in until_spare(shop.cluster)]
    assert json.loads(shop.command("call", "a.pids", "1")) == pids


def test_limited_accounts_wait_for_runs_and_retry_failures(shop: Stage) -> None:
    processors = {
        "price": shop.code_processor(CODE, "total"),
        "till": shop.code_processor(CODE, "receipt"),
    }
    file = shop.write(processors, ["price.total -> till.receipt"])
    shop.cluster.flowctl("apply", str(file), "-y", "--wait")
    people = {role: copy.copy(shop.cluster) for role in ("viewer", "operator")}
    try:
        for role, cluster in people.items():
            given = shop.cluster.json("user", "add", f"shop-{role}", "--role", role)
            urls = next(iter(given["contexts"].values()))
            cluster.env = cluster.env | {
                "FLOWCTL_STATE": urls["state"],
                "FLOWCTL_BROKER": urls["broker"],
            }
            cluster.settings = load(cluster.env)
            assert f"shop-{role}" in cluster.settings.state
        shop.command("stop", "till", "--wait")
        run, failed = shop.send("price.total", [2, None])
        shop.wait_for_end([run, failed])
        with people["viewer"].control() as control:
            progress = RunProgress(control, run)
            for _ in range(2):  # the second check reads the outbox and the queue
                assert progress.check().sentence == "1 call not started"
        retried = people["operator"].flowctl("-n", "shop", "errors", "retry", failed)
        assert retried.split() == [failed]
        # Neither this account nor that of the agent may declare the queues for a priority.
        urgent = ("-n", "shop", "call", "price.total", "5", "--priority", "high", "--expires", "1h")
        assert people["operator"].flowctl(*urgent) == "20\n"
        peek = ("-n", "shop", "queue", "peek", "price.total-till.receipt")
        until(lambda: len(people["operator"].json(*peek)["items"]) == 2, "its output waits")
        assert [item["body"] for item in people["operator"].json(*peek)["items"]] == [20, 8]
    finally:
        shop.cluster.invoke("user", "delete", "shop-viewer", "shop-operator", "-y")
        shop.command("start", "till", "--wait")


def test_the_http_api_needs_no_administrator(shop: Stage) -> None:
    price = shop.code_processor(CODE, "total")
    price["sockets"]["signed"] = {"task": "total", "webhook": "github"}
    shop.cluster.flowctl("apply", str(shop.write({"price": price})), "-y")
    shop.cluster.flowctl("secret", "new-key")
    shop.cluster.flowctl("secret", "set", "shop/github-webhook", stdin="It's a Secret to Everybody")
    cluster = copy.copy(shop.cluster)
    cluster.env = shop.cluster.env_of("flowapi")
    for command in ("user add x", "user update agentd --role admin", "token add x", "db migrate"):
        assert cluster.invoke(*command.split()).returncode == DENIED, command
    tokens = {
        role: shop.cluster.flowctl("token", "add", role, "--role", role).strip()
        for role in ("viewer", "operator", "developer", "admin")
    }
    plurals = [kind["also"][0] for kind in cluster.json("explain", "kinds")["items"]]
    socket, later = "/v1/networks/shop/sockets/price.total", {"Prefer": "respond-async"}
    api = Api(cluster)
    try:
        for role, token in tokens.items():
            answer = api("POST", socket, token, json=2)
            assert answer.status_code == (403 if role == "viewer" else 200), answer.text
            for place in (*plurals, "logs", "processors/price", "queues/shop.price.total"):
                answer = api("GET", f"/v1/{place}", token)
                assert answer.status_code == 200, answer.text
            answer = api("GET", "/v1/queues/shop.price.total/messages", token)
            assert answer.status_code == (403 if role == "viewer" else 200), answer.text
        result = api("POST", socket, token, json=3, headers=later).headers["location"]
        until(lambda: api("GET", result, token).status_code == 200, "the call ends")
        assert api("GET", result, token).json() == 12
        hook = webhook_addresses.paths(shop.control, "shop")["price.signed"]
        signature = "sha256=" + hmac.digest(b"It's a Secret to Everybody", b"5", "sha256").hex()
        accepted = api("POST", hook, data=b"5", headers={"X-Hub-Signature-256": signature})
        assert shop.values([CallId(accepted.headers["flowctl-call"])]) == [20]

        def is_refusal_recorded() -> bool:  # the server gives the record only one second
            assert api("POST", hook, data=b"5").status_code == 401
            return "refused" in shop.command("events", "socket", "price.signed")

        until(is_refusal_recorded, "a refusal is recorded", pause=1.0)
        shop.command("pause", "price", "--wait")
        call = api("POST", socket, token, json=4, headers=later).headers["location"].split("/")[3]
        waiting = api("GET", "/v1/queues/shop.price.total/messages", token).json()["items"]
        assert [message["id"] for message in waiting] == [call]
        assert api("DELETE", f"/v1/calls/{call}", token).status_code == 204
        (entry,) = shop.control.store.journal.entries(limit=1)
        assert (entry.who, entry.action) == ("admin (token)", "cancel")
        assert api("GET", "/health").status_code == 200
    finally:
        api.stop()


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_a_caller_reaches_only_its_sockets(shop: Stage) -> None:
    cluster, price = shop.cluster, shop.code_processor(CODE, "total", "receipt")
    cluster.invoke("-n", "shop", "resume", "price")  # another test pauses it
    shop.apply({"price": price})
    given = json.loads(shop.command("user", "add", "till", "--socket", "price.total", "-o", "json"))
    (urls,) = given["contexts"].values()
    env = cluster.env | {"FLOWCTL_STATE": urls["state"], "FLOWCTL_BROKER": urls["broker"]}

    def run(*words: str) -> str:
        done = cluster.invoke("-n", "shop", *words, env=env)
        return done.stdout.strip() if done.returncode == 0 else f"{done.returncode}: {done.stderr}"

    try:
        (other,) = shop.send("price.receipt", [1])
        assert shop.values([other]) == ["1 EUR"]
        large = json.dumps("x" * 2_000_000)
        shop.command("call", "price.receipt", "-", stdin=large)
        own = cluster.invoke("-n", "shop", "call", "price.total", "-", stdin=large, env=env)
        assert len(own.stdout) > 8_000_000, own.stderr
        assert run("call", "price.total", "2", "--key", "a") == "8"
        assert run("result", run("send", "price.total", "3", "--delay", "1s"), "--wait") == "12"
        (foreign,) = shop.send("price.total", [5])
        assert shop.values([foreign]) == [20]
        shop.command("call", "price.total", "6", "--key", "shared")
        assert run("result", run("send", "price.total", "6", "--key", "shared"), "--wait") == "24"
        for words in (("call", "price.receipt", "1"), ("result", other), ("result", foreign)):
            assert run(*words).startswith(f"{NOT_FOUND}: "), words
        assert "cannot set a priority" in run("send", "price.total", "1", "--priority", "high")
        assert run("stop", "price").startswith(f"{DENIED}: ")
        with closing(psycopg2.connect(urls["state"])) as database, database.cursor() as cursor:
            cursor.execute("SELECT DISTINCT socket FROM result LEFT JOIN call ON id = call_id")
            assert cursor.fetchall() == [("price.total",)]
            cursor.execute("SELECT input FROM call WHERE length(input) = 1 ORDER BY input")
            assert cursor.fetchall() == [("2",), ("3",), ("6",)]
            cursor.execute("SELECT count(DISTINCT value_id) FROM value_chunk")
            assert cursor.fetchall() == [(2,)]  # its input and its result
        with pika.BlockingConnection(pika.URLParameters(urls["broker"].partition("?")[0])) as link:
            for exchange in ("", "flowctl.network.shop"):
                channel = link.channel()
                channel.confirm_delivery()
                with pytest.raises(ChannelClosedByBroker, match="ACCESS_REFUSED"):
                    channel.basic_publish(exchange, "shop.price.total", b"1")
        price["sockets"]["total"] = {"task": "total", "queue": {"max_length": 50}}  # a new queue
        shop.apply({"price": price})
        assert run("call", "price.total", "4") == "16"

        # The caller sends before the scheduler has created the queue of the new name.
        scheduler = cluster.daemons["s1"].process.pid
        os.kill(scheduler, signal.SIGSTOP)
        Timer(4.0, os.kill, (scheduler, signal.SIGCONT)).start()
        shop.command("rename", "processor", "price", "cost")
        assert run("call", "cost.total", "5") == "20"
    finally:
        cluster.flowctl("user", "delete", "till", "-y")
