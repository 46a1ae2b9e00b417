"""A private RabbitMQ cluster of three nodes, configured as docs/reference/servers.md recommends."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager

from flowctl.base.config.addresses import with_hosts
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

_SETTINGS = "cluster_partition_handling = pause_minority\nnet_ticktime = 20\n"


@contextmanager
def three_nodes(address: str = "127.0.0.1") -> Iterator[list[RabbitServer]]:
    """Yield the running nodes."""
    nodes: list[RabbitServer] = []
    with ExitStack() as stack:
        for _ in range(3):
            node = RabbitServer(address=address, seed=next(iter(nodes), None), settings=_SETTINGS)
            nodes.append(stack.enter_context(closing(node)))
            node.start()

        await_all(nodes)
        yield nodes


def await_all(nodes: Sequence[RabbitServer]) -> None:
    """Wait until each node serves, and sees all others."""
    until(
        lambda: all(node.is_serving() and node.running_nodes() == len(nodes) for node in nodes),
        "all nodes have joined",
    )


def url_of(nodes: Sequence[RabbitServer], url: str = "") -> str:
    """Return a URL that lists these nodes in this order, with the account and options of `url`."""
    return with_hosts(url or nodes[0].url, ",".join(f"127.0.0.1:{node.port}" for node in nodes))
