"""An agent notices messages for idle deployments, and leaves them to the workers that it starts."""

import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import nullcontext
from queue import Empty, SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.machine.inputs import Key, MessageArrived
from agentd.supervisor.idle_queues import IdleQueues
from flowctl.broker.base import Broker, QueueSpec
from tests.support.inbox import TIMEOUT, consume_into_inbox, depth, publish, until, until_ready

Name = Callable[[str], str]
DIES = """
import os, signal, sys, threading
from contextlib import nullcontext
from queue import SimpleQueue
from types import SimpleNamespace
from agentd.supervisor.idle_queues import IdleQueues
from agentd.machine.inputs import Key
from flowctl.broker.connect import open_broker

IdleQueues._return = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
control = SimpleNamespace(broker=open_broker(sys.argv[1], name="dies"))
queues = IdleQueues(lambda: nullcontext(control), SimpleQueue(), "dies")
queues.watch(Key("shop", "parse.deploy1"), frozenset(sys.argv[2:]))
threading.Event().wait()
"""
ONE, TWO = Key("shop", "parse.deploy1"), Key("shop", "parse.deploy2")


class Agent:
    """An agent's watch on its own connection."""

    def __init__(self, broker: Broker) -> None:
        self.reports: SimpleQueue[Any] = SimpleQueue()
        control: Any = SimpleNamespace(broker=broker)
        self.queues = IdleQueues(lambda: nullcontext(control), self.reports, "agentd h1")

    def watch(self, broker: Broker, key: Key, *names: str) -> None:
        """Watch these queues, and return when the broker knows it."""
        self.queues.watch(key, frozenset(names))
        for name in names:
            until(lambda name=name: depth(broker, name).consumers, f"{name} is watched")

    def next(self) -> Key:
        """Return the deployment that is reported next."""
        found = self.reports.get(timeout=TIMEOUT)
        assert isinstance(found, MessageArrived)
        return found.key


@pytest.fixture
def agent(connect: Callable[[], Broker]) -> Agent:
    return Agent(connect())


def test_the_first_message_is_reported_once_and_all_stay_in_order(
    agent: Agent, broker: Broker, queue: str
) -> None:
    agent.watch(broker, ONE, queue)
    bodies = publish(broker, queue, 5)
    assert agent.next() == ONE
    until_ready(broker, queue, 5)
    bodies += publish(broker, queue, 5, start=5)
    until_ready(broker, queue, 10)
    with consume_into_inbox(broker, queue, ack=True) as inbox:
        inbox.wait(10)
        assert inbox.bodies() == bodies
    with pytest.raises(Empty):
        agent.reports.get_nowait()


def test_messages_that_waited_before_are_reported(agent: Agent, broker: Broker, queue: str) -> None:
    publish(broker, queue, 3)
    agent.queues.watch(ONE, frozenset([queue]))
    assert agent.next() == ONE
    until_ready(broker, queue, 3)


@pytest.mark.slow
def test_many_deployments_are_reported_each(agent: Agent, broker: Broker, name: Name) -> None:
    names = {Key("shop", f"p{n}.deploy1"): name(f"q{n}") for n in range(30)}
    broker.declare([QueueSpec(name=queue) for queue in names.values()])
    for key, queue in names.items():
        agent.watch(broker, key, queue)
    for queue in names.values():
        publish(broker, queue, 2)
    assert {agent.next() for _ in names} == set(names)
    for queue in names.values():
        until_ready(broker, queue, 2)


def test_a_deployment_that_is_idle_again_is_reported_again(
    agent: Agent, broker: Broker, queue: str
) -> None:
    for number in range(3):
        agent.watch(broker, ONE, queue)
        publish(broker, queue, 1, start=number)
        assert agent.next() == ONE
        until_ready(broker, queue, 1)
        with consume_into_inbox(broker, queue, ack=True) as inbox:
            inbox.wait(1)


def test_unwatched_queue_is_left_to_other_consumers(
    agent: Agent, broker: Broker, name: Name
) -> None:
    broker.declare([QueueSpec(name=name("a")), QueueSpec(name=name("b"))])
    agent.watch(broker, ONE, name("a"))
    agent.watch(broker, TWO, name("a"), name("b"))
    agent.queues.watch(ONE, frozenset())
    agent.queues.watch(TWO, frozenset([name("b")]))
    until(lambda: not depth(broker, name("a")).consumers, "it is watched no longer")
    publish(broker, name("a"), 1)
    publish(broker, name("b"), 1)
    assert agent.next() == TWO
    with pytest.raises(Empty):
        agent.reports.get_nowait()


def test_deployments_that_share_a_queue_start_together(
    agent: Agent, broker: Broker, queue: str
) -> None:
    agent.watch(broker, ONE, queue)
    agent.queues.watch(TWO, frozenset([queue]))
    agent.queues.watch(TWO, frozenset())
    agent.watch(broker, TWO, queue)
    publish(broker, queue, 1)
    assert agent.next() in (ONE, TWO)
    until_ready(broker, queue, 1)


@pytest.mark.slow
def test_a_message_survives_an_agent_that_dies_before_it_returns_it(
    agent: Agent, broker: Broker, broker_url: str, queue: str
) -> None:
    bodies = publish(broker, queue, 3)
    with subprocess.Popen([sys.executable, "-c", DIES, broker_url, queue]) as dying:
        assert dying.wait(TIMEOUT) == -signal.SIGKILL
    until_ready(broker, queue, 3)
    agent.queues.watch(ONE, frozenset([queue]))
    assert agent.next() == ONE
    with consume_into_inbox(broker, queue, ack=True) as inbox:
        inbox.wait(3)
        assert inbox.bodies() == bodies
