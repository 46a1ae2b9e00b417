"""Moves connections away from a node that is cut off from the majority of its cluster.

With Khepri such a node keeps its connections and its heartbeats, but delivers and confirms nothing.
So each node in use regularly gets an empty message for `MAJORITY`, a quorum queue in which it
expires at once. Only a node of the majority can confirm that message.

A move makes running calls run again, so silence alone is no reason for one: the cluster may be
slow, or have no majority at all. A silent node is only a suspect. All nodes then get a message in
each round, and the suspect is left when others have confirmed in `OUTVOTED` rounds in a row.

A `basic.get` would not do as the probe. Senders may read no queue, and a node without a majority
answers it by closing the whole connection.
"""

import logging
from collections.abc import Callable, Iterable
from enum import Enum, auto
from functools import partial
from typing import Any

from pika.exceptions import ChannelClosedByBroker
from pika.spec import Basic

from flowctl.broker.rabbit.arguments import MAJORITY, MAJORITY_ARGUMENTS, PROBE
from flowctl.broker.rabbit.channel_script import (
    Script,
    ScriptRunner,
    bind,
    declare_exchange,
    declare_queue,
)
from flowctl.broker.rabbit.connection import RabbitConnection, is_other, refusal_of
from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.topology import Topology

INTERVAL = 10.0
"""Seconds between checks, and for which a probe waits for its confirm."""
ROUND = 2.0
"""Seconds between probes while a node is suspect."""
OUTVOTED = 3
QUICK_ROUNDS = 15
"""Rounds after which a cluster that confirms nothing is probed only once in `INTERVAL`."""

_log = logging.getLogger(__name__)


class _Answer(Enum):
    CONFIRMED = auto()
    NO_QUEUE = auto()
    NONE = auto()


class MajorityWatch:
    """Watches the nodes of the connections of one broker object; for the loop's thread only.

    Nodes are numbered as in the URL, and `order` is the list in which all connections try them.
    Probes use the connection for `publishing`, because an alarm would block any other. For further
    nodes, `connect` returns a separate connection. A process that has declared other queues also
    makes sure that the queue for probes has its arguments.
    """

    def __init__(
        self,
        loop: Loop,
        order: list[int],
        *,
        links: Callable[[], Iterable[RabbitConnection]],
        publishing: RabbitConnection,
        connect: Callable[[int], RabbitConnection],
        topology: Topology,
    ) -> None:
        self._loop = loop
        self._order = order
        self._links = links
        self._publishing = publishing
        self._connect = connect
        self._topology = topology
        self._exchange = PROBE if topology.by_network else ""
        self._may_declare = not topology.by_network
        self._has_declared = False
        self.separate: dict[int, RabbitConnection] = {}
        """Its own connections by node; the broker object closes them after `stop`."""
        self._suspects: set[int] = set()
        self._confirming: set[int] = set()
        """The nodes that have confirmed a probe in this round."""
        self._timer: Any = None

    def start(self) -> None:
        """Begin to watch, after a time in which most commands and short-lived senders end."""
        self._timer = self._loop.later(ROUND, self._check)

    def stop(self) -> None:
        """Begin no further round."""
        self._loop.forget(self._timer)

    def _used_nodes(self) -> set[int]:
        return {link.node for link in self._links() if link.node is not None}

    def _check(self) -> None:
        self._suspects = self._used_nodes()
        self._begin_round(self._used_nodes(), rounds=0, outvoted=0)

    def _begin_round(self, nodes: Iterable[int], *, rounds: int, outvoted: int) -> None:
        pause = ROUND if outvoted or rounds < QUICK_ROUNDS else INTERVAL
        self._timer = self._loop.later(pause, lambda: self._end_round(rounds + 1, outvoted))

        self._confirming = set()
        for node in nodes:
            self._probe(node)

    def _end_round(self, rounds: int, outvoted: int) -> None:
        self._suspects &= self._used_nodes()
        outvoted = outvoted + 1 if self._confirming else 0
        if self._suspects and outvoted < OUTVOTED:
            self._begin_round(self._order, rounds=rounds, outvoted=outvoted)
            return

        self._timer = self._loop.later(INTERVAL, self._check)
        if self._suspects:
            self._leave_suspects()
        self._close_separate(keep=self._used_nodes() - self._suspects - {self._publishing.node})

    def _leave_suspects(self) -> None:
        self._order.sort(key=lambda node: node not in self._confirming)
        for link in self._links():
            if link.node in self._suspects:
                link.drop("the node is cut off from the majority of the cluster")

    def _probe(self, node: int) -> None:
        link = self._publishing if node == self._publishing.node else self.separate.get(node)
        if link is None:
            link = self.separate[node] = self._connect(node)
            link.on_up.append(lambda _connection: self._probe(node))
            link.open()
        elif link.blocked or link.denied:
            # Its silence has another reason.
            self._suspects.discard(node)
        elif link.connection is not None and link.connection.is_open:
            on_done = partial(self._on_answer, node, link.connection)
            ScriptRunner(link.connection, _probe(self._exchange), on_done)

    def _on_answer(
        self, node: int, connection: Any, answer: _Answer | None, error: Exception | None
    ) -> None:
        is_missing = answer is _Answer.NO_QUEUE or isinstance(error, ChannelClosedByBroker)
        if answer is _Answer.CONFIRMED:
            self._confirming.add(node)
            self._suspects.discard(node)
        elif error is not None and refusal_of(error):
            # This account sends nothing, and the broker would log each further refusal.
            self.stop()
            self._close_separate(keep=set())
            return
        elif is_missing and not self._may_declare:
            self._suspects.discard(node)

        # A node that is cut off cannot declare the queue, so it stays a suspect meanwhile.
        is_unchecked = bool(self._topology.specs) and not self._has_declared
        if (is_missing or is_unchecked) and self._may_declare and connection.is_open:
            self._has_declared = True
            ScriptRunner(connection, _declare(), partial(self._on_declared, node))

    def _on_declared(self, node: int, _value: None, error: Exception | None) -> None:
        if error is None:
            return

        _log.debug("cannot declare %s: %s", MAJORITY, error)
        self._has_declared = False
        self._may_declare = not refusal_of(error)
        if isinstance(error, ChannelClosedByBroker):  # such as for the limit of queues
            self._suspects.discard(node)

    def _close_separate(self, keep: set[int]) -> None:
        for node in self.separate.keys() - keep:
            link = self.separate.pop(node)
            link.on_up.clear()
            self._loop.on_crash.remove(link.drop)
            link.close(lambda: None)


def _probe(exchange: str) -> Script[_Answer]:
    """Publish an empty message; a new channel is needed, as an old one may keep a dead leader."""

    def publish(channel: Any, callback: Callable[[_Answer], None]) -> None:
        def on_confirm(frame: Any) -> None:
            callback(_Answer.CONFIRMED if isinstance(frame.method, Basic.Ack) else _Answer.NONE)

        channel.connection.read(channel, lambda _returned: callback(_Answer.NO_QUEUE))
        channel.connection.ioloop.call_later(INTERVAL, lambda: callback(_Answer.NONE))
        channel.confirm_delivery(on_confirm)
        channel.basic_publish(exchange, MAJORITY, b"", mandatory=True)

    (answer,) = yield publish
    return _Answer(answer)


def _declare() -> Script[None]:
    yield declare_exchange(PROBE, "direct")
    try:
        yield declare_queue(MAJORITY, MAJORITY_ARGUMENTS)
    except ChannelClosedByBroker as error:
        if not is_other(error):
            raise
        # That of release 0.9.0 drops by an overflow, which a policy can override.
        yield lambda channel, callback: channel.queue_delete(MAJORITY, callback=callback)
        yield declare_queue(MAJORITY, MAJORITY_ARGUMENTS)
    yield bind(MAJORITY, PROBE, MAJORITY)
