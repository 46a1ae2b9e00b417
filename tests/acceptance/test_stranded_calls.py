"""`status` names the messages that the death of a RabbitMQ node has stranded; its remedy works."""

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pika
import psutil
import pytest

from flowctl.features.monitoring.services import overview
from tests.acceptance.network_driver import STEPS, stage
from tests.servers import rabbitmq
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.needs import SERVERS, need

pytestmark = pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")


@pytest.fixture
def nodes() -> Iterator[list[RabbitServer]]:
    need(rabbitmq.is_installed(), "RabbitMQ", SERVERS)
    with ExitStack() as stack:
        started: list[RabbitServer] = []
        for _ in range(3):
            node = stack.enter_context(closing(RabbitServer(seed=started[0] if started else None)))
            node.start()
            started.append(node)
        yield started


@pytest.fixture
def cluster(nodes: list[RabbitServer], tmp_path: Path) -> Iterator[Cluster]:
    """A cluster that uses only the first two nodes."""
    first, second, _ = nodes
    broker = first.url.replace(f":{first.port}/", f":{first.port},127.0.0.1:{second.port}/")
    env = {"FLOWCTL_MANAGEMENT": first.manage(), "FLOWCTL_TIME_SCALE": "0.1"}
    started = Cluster(tmp_path, broker=broker, env=env).start()
    yield started
    started.stop()


def strand(node: RabbitServer, queues: list[str]) -> None:
    """Keep a message of each queue in a cancelled consumer, and kill the node of that consumer."""
    connection = pika.BlockingConnection(pika.URLParameters(f"{node.url}%2F?heartbeat=0"))
    channel = connection.channel()
    for queue in queues:
        delivery, _, _ = next(channel.consume(queue, inactivity_timeout=TIMEOUT))
        assert delivery
        channel.cancel()

    node.kill()
    with suppress(pika.exceptions.AMQPError):
        connection.close()


def test_stranded_messages_are_named_and_run_after_the_remedy(
    cluster: Cluster, nodes: list[RabbitServer]
) -> None:
    with stage(cluster, "shop") as net:
        processor = net.code_processor(STEPS, "gated")
        net.apply({"begun": processor, "fetched": processor})
        (begun,) = net.send("begun.gated", [1])
        until(lambda: (call := net.call(begun)) and call.started_at, "the call is on record")
        worker = psutil.Process(net.pid("begun"))

        net.command("pause", "begun")
        net.command("pause", "fetched", "--wait")
        worker.kill()
        (fetched,) = net.send("fetched.gated", [2])
        strand(nodes[2], ["shop.begun.gated", "shop.fetched.gated"])

        net.open_gate()
        net.command("resume", "begun", "fetched")

        of_call = f"RabbitMQ has not returned 1 interrupted call of shop/begun: {begun[:12]}; "
        of_message = "no worker holds 1 unacknowledged message of shop.fetched.gated: "

        def named() -> str:
            text = cluster.invoke("status").stdout
            return text if f"! {of_call}" in text and f"- {of_message}" in text else ""

        # While the node is away: on its return it may win an election, which frees a message too.
        status = until(named, "status names both")
        assert net.executions() == ["1"]
        assert of_call in net.command("why", "begun")
        assert of_message in net.command("why", "fetched")
        in_cockpit = "\n".join(finding.text for finding in overview.read(net.control).findings)
        assert of_call in in_cockpit
        assert of_message in in_cockpit

        nodes[2].start()
        until(lambda: nodes[0].running_nodes() == 3, "the node has joined")
        (remedy,) = set(re.findall(r"on one after the other: (.*)", status))
        for node in nodes:
            for command in remedy.split(" && "):
                node.run(*command.split())

        assert net.values([begun, fetched]) == [1, 2]
        until(lambda: remedy not in cluster.invoke("status").stdout, "status names neither")
