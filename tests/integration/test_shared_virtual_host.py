"""Accounts and the queues of other applications: flowctl names what they can use, and a virtual host protects it."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import ChannelClosedByBroker, ProbableAccessDeniedError

from flowctl.broker.base import QueueSpec
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster
from tests.support.stores import apply, migrate, shop

pytestmark = [
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]  # fmt: skip


@pytest.fixture
def cluster(
    shared_rabbit: RabbitServer, shared_postgres: PostgresServer, tmp_path: Path
) -> Iterator[Cluster]:
    """A cluster without daemons in a new virtual host, with queues of a present and of a deleted network."""
    with shared_rabbit.virtual_host():
        made = Cluster(
            tmp_path, state=shared_postgres.database(), broker=shared_rabbit.url,
            env={"FLOWCTL_MANAGEMENT": shared_rabbit.manage()},
        )  # fmt: skip
        with made.control() as control:
            migrate(control.store)
            apply(control.store, shop())
            control.broker.declare([QueueSpec(name="shop.parse.rows"), QueueSpec(name="gone.fee")])
            try:
                yield made
            finally:
                for account in control.store.accounts.list_accounts():
                    made.flowctl("user", "delete", account.name, "-y")
                shared_rabbit.unmanage()


@contextmanager
def channel_of(url: str) -> Iterator[BlockingChannel]:
    with closing(pika.BlockingConnection(pika.URLParameters(url.partition("?")[0]))) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def add(cluster: Cluster, name: str, *options: str) -> tuple[str, str]:
    """Add an account; return its URL of the broker, and the messages of the command."""
    done = cluster.invoke("user", "add", name, *options)
    assert done.returncode == 0, done.stderr
    (url,) = (
        word
        for word in done.stdout.replace("'", '"').replace("R=", '"').split('"')
        if "amqp:" in word
    )
    return url.strip(), done.stderr


def isolation(cluster: Cluster) -> list[tuple[str, str]]:
    items = json.loads(cluster.invoke("doctor", "-o", "json").stdout)["items"]
    return [(item["grade"], item["said"]) for item in items if item["check"] == "isolation"]


def test_foreign_resources_accessible_to_accounts_are_listed(cluster: Cluster) -> None:
    assert isolation(cluster) == []
    agent, output = add(cluster, "shared_host", "--role", "agent")
    assert "warning" not in output
    assert [grade for grade, _ in isolation(cluster)] == ["ok"]
    # The remedy: the account cannot enter the virtual host of another application.
    with pytest.raises(ProbableAccessDeniedError), channel_of(agent.rpartition("/")[0] + "/%2F"):
        pass

    with channel_of(cluster.settings.broker) as other:
        other.queue_declare("billing.invoices")
        other.queue_declare("celery")
        other.exchange_declare("billing.events")
    with channel_of(agent) as channel:
        channel.basic_publish("", "celery", b"x", mandatory=True)
        channel.basic_publish("billing.events", "", b"x")
        channel.basic_get("billing.invoices")
    everything = "other applications: billing.events, billing.invoices, celery"
    assert isolation(cluster) == [
        (
            "warn",
            f"the virtual host is shared: account shared_host can use queues or exchanges of {everything}",
        )
    ]
    assert everything in add(cluster, "shared_lead", "--role", "scheduler")[1]

    person, output = add(cluster, "shared_ana", "--role", "developer", "--network", "shop")
    assert "warning" not in output
    for exchange in ("", "billing.events"):
        with channel_of(person) as channel, pytest.raises(ChannelClosedByBroker, match="403"):
            channel.basic_publish(exchange, "celery", b"x")
    output = cluster.invoke("user", "update", "shared_ana", "--all-networks").stderr
    assert "other applications: billing.events\n" in output
    with channel_of(person) as channel:
        channel.basic_publish("billing.events", "", b"x")
        with pytest.raises(ChannelClosedByBroker, match="403"):
            channel.basic_get("billing.invoices")
