"""One of three nodes of RabbitMQ dies or is cut off, whatever its workers are doing.

Each test has a worker in each state on that node, because a node takes long to start again.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import product

import pytest

from flowctl.base.clock import OutageWait, during_outage
from flowctl.broker.base import QueueSpec, Window
from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.arguments import MAJORITY
from flowctl.broker.rabbit.management.permissions import NOTHING
from tests.servers import rabbitmq
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import POLICY_FOR_ALL, RabbitServer
from tests.servers.rabbitmq_nodes import await_all, three_nodes, url_of
from tests.support.cluster import until
from tests.support.inbox import consume_into_inbox, publish
from tests.support.ledger_site import HELD, LedgerSite, Processor, kill_together, open_ledger_site
from tests.support.needs import SERVERS, need

pytestmark = pytest.mark.slow("outages")

LEAVES_WITHIN = 30
RETURNED = ("returned_1", "returned_2", "returned_3")
PROCESSORS = {
    "idle": Processor(1, ["of_idle"]),
    "full": Processor(2, ["of_full"]),
    "returning": Processor(1, ["of_returning", *RETURNED]),
    "paused": Processor(2, ["of_paused"]),
    "stopping": Processor(2, ["of_stopping"]),
    "half": Processor(2, ["of_half"]),
}
"""Named after the state of their worker at the fault; `half` runs a call beside a free executor."""


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RabbitServer]]:
    need(rabbitmq.is_installed(), "RabbitMQ", SERVERS)
    with three_nodes() as started:
        yield started


@pytest.fixture(scope="module")
def site(
    nodes: list[RabbitServer],
    shared_postgres: PostgresServer,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[LedgerSite]:
    home = tmp_path_factory.mktemp("home")
    with open_ledger_site(home, nodes, shared_postgres, PROCESSORS) as opened:
        yield opened


@pytest.fixture(autouse=True)
def _all_nodes_run(nodes: list[RabbitServer]) -> None:
    """Start the node that the previous test has ended; after the last test, nobody waits for that."""
    for node in nodes:
        if not node.is_running:
            node.start()
    await_all(nodes)


def gather_workers(site: LedgerSite, node: RabbitServer) -> None:
    """Leave the workers only one node, until each of them has run a call from there."""
    with ExitStack() as stack:
        for other in set(site.nodes) - {node}:
            stack.enter_context(other.without_clients())

        until(lambda: len(site.workers_on(node)) == len(PROCESSORS), "all workers use the node")
        for name in PROCESSORS:
            site.send(f"of_{name}")
        site.await_all_calls(node)


@contextmanager
def workers_in_each_state(site: LedgerSite, node: RabbitServer) -> Iterator[None]:
    """Keep the workers on a node in their states during a `with` block; then all calls must end."""
    site.accepted.clear()  # a call that an earlier test has lost must not fail this one
    gather_workers(site, node)

    with site.holding():
        names = ("full", "full", "returning", "paused", "stopping", "half")
        held = {site.send(f"of_{name}", HELD) for name in names}
        until(lambda: held <= set(site.noted("began")), "the held calls run")

        (stopping,) = site.workers("processor = 'stopping'")
        stopping.terminate()
        site.cluster.flowctl("pause", "paused")
        try:
            for _ in range(5):
                site.send("of_full")
            states = "status IN ('paused', 'draining')"
            until(lambda: len(site.workers(states)) == 2, "the workers pause and stop")

            # Last, so that the worker is still returning some of these at the fault.
            for task in ("of_paused", "of_stopping", *RETURNED) * 3:
                site.send(task)
            yield
        finally:
            site.cluster.flowctl("resume", "paused")

    for name in PROCESSORS:
        site.send(f"of_{name}")
    site.await_all_calls(next(other for other in site.nodes if other is not node))


def test_a_node_dies_with_its_workers(site: LedgerSite) -> None:
    node = site.nodes[0]
    with workers_in_each_state(site, node):
        kill_together(site.workers(), node)


def test_a_node_dies_without_its_workers(site: LedgerSite) -> None:
    node = site.nodes[1]
    with workers_in_each_state(site, node):
        node.kill()


def test_the_planned_stop_of_a_node_disconnects_no_busy_worker_of_another(
    nodes: Sequence[RabbitServer],
) -> None:
    queues = [f"turns.{number}" for number in range(3)]
    with closing(open_broker(nodes[2].url)) as of_leader:
        of_leader.declare(QueueSpec(name=queue) for queue in queues)
        for queue in queues:
            publish(of_leader, queue, 12)
    assert all(map(nodes[2].leads, queues))

    with (
        closing(open_broker(nodes[0].url)) as worker,
        consume_into_inbox(worker, *queues, prefetch=0) as inbox,
    ):
        inbox.subscription.window(Window(1, is_busy=True, singly=True))
        for number in range(1, 37):
            running = inbox.wait(number)[-1]
            if number == 18:  # each channel has learned the leaders
                nodes[2].drain()
                until(lambda: not any(map(nodes[2].leads, queues)), "the leaders move")
                nodes[2].stop()
            inbox.subscription.ack([running.tag])

        assert not inbox.states
        assert len({delivery.message.id for delivery in inbox.all}) == 36
        worker.delete_all(queues)


def cut_off_for_long(site: LedgerSite, node: RabbitServer, cleanup: ExitStack) -> None:
    node.cut_off()
    cleanup.callback(node.rejoin)
    until(lambda: not site.workers_on(node), "the workers leave the node", timeout=LEAVES_WITHIN)


def cut_off_briefly(site: LedgerSite, node: RabbitServer, _cleanup: ExitStack) -> None:
    """The channels survive, and get the messages of running calls again; then the workers die."""
    other = next(other for other in site.nodes if other is not node)

    def ready() -> int:
        return other.queue_lengths()["ledger.half.of_half"][0]

    node.cut_off()
    try:
        until(ready, "the majority takes the message of a running call back")
    finally:
        node.rejoin()
    until(lambda: not ready(), "the worker gets the message again")

    # The worker has dealt with that message when it has run the next one.
    later = site.send("of_half")
    until(lambda: later not in site.missing(), "a later call ends")
    kill_together(site.workers())


# Before release 4, a node pauses in even the shortest partition.
@pytest.mark.parametrize(
    "fault", [cut_off_for_long, *([cut_off_briefly] if rabbitmq.has_khepri() else [])]
)
def test_a_node_is_cut_off(
    site: LedgerSite, fault: Callable[[LedgerSite, RabbitServer, ExitStack], None]
) -> None:
    node = site.nodes[2]
    with ExitStack() as cleanup, workers_in_each_state(site, node):
        fault(site, node, cleanup)


def test_all_kinds_of_clients_leave_a_node_that_is_cut_off_and_does_not_pause(
    nodes: Sequence[RabbitServer],
) -> None:
    """Release 3 is told to behave as Khepri does. Its node then has to restart, so this test is last."""
    node, queue = nodes[0], "clients.work"
    node.never_pause()
    node.set_policy(POLICY_FOR_ALL)
    limits = {"configure": NOTHING, "read": NOTHING}
    by_default = node.permit("sender", write=r"^amq\.default$", **limits)
    by_network = node.permit("person", write=r"^flowctl\.(probe|network\.clients)$", **limits)
    worker_url = node.permit("worker", configure=".*", write=".*", read=".*")
    sender_urls = [url_of(nodes, url) for url in (by_default, f"{by_network}?exchange=network")]

    def send_once(url: str, wait: OutageWait) -> None:
        with during_outage(wait), closing(open_broker(url)) as sender:
            publish(sender, queue, 1)

    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        with nodes[1].without_clients(), nodes[2].without_clients():
            worker, *senders = (
                stack.enter_context(closing(open_broker(url)))
                for url in (url_of(nodes, worker_url), *sender_urls)
            )
            worker.declare([QueueSpec(name=queue)])
            inbox = stack.enter_context(consume_into_inbox(worker, queue, ack=True))
            for sender in senders:
                publish(sender, queue, 1)
            inbox.wait(len(senders))
        until(lambda: node.queue_lengths().get(MAJORITY) == (0, 0), "the queue for probes exists")

        node.cut_off()
        deadline = time.monotonic() + LEAVES_WITHIN
        # A program waits only ten seconds, which need not be enough for the election too.
        until(lambda: nodes[1].leads(queue) or nodes[2].leads(queue), "an election")
        of_programs_and_daemons = product(sender_urls, (OutageWait.NONE, OutageWait.FULL))
        short_lived = [pool.submit(send_once, *case) for case in of_programs_and_daemons]

        def have_left() -> bool:
            worker.check()  # keeps the connection for administration open
            return not any(map(node.connections, ("worker", "sender", "person")))

        until(have_left, "all clients leave the node", timeout=deadline - time.monotonic(), pause=1)
        for sent in short_lived:
            sent.result()
        inbox.wait(len(senders) + len(short_lived))
