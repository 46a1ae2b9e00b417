"""A RabbitMQ as providers host it: the default limits of Amazon MQ, and a policy for all queues."""

import warnings
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import pika
import pytest

from flowctl import Flow, pipeline
from flowctl.base.config.addresses import with_hosts
from flowctl.broker.base import QueueSpec, Window
from flowctl.broker.rabbit import majority, queue_reader
from flowctl.broker.rabbit.arguments import MAJORITY, MAJORITY_ARGUMENTS
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.errors import PublishFailed
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import new_id
from tests.servers import rabbitmq
from tests.servers.locations import new_rabbitmq_prefix
from tests.servers.rabbitmq import POLICY_FOR_ALL, RabbitServer
from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.inbox import consume_into_inbox, outgoing, publish
from tests.support.needs import need

MAX_MESSAGE = 512 << 10
LIMITS = f"""\
consumer_max_per_channel = 10
max_message_size = {MAX_MESSAGE}
channel_max_per_node = 500
"""
REFUSED = 700_000
"""Bytes of a value that the broker refuses, and that its sender does not find large."""
TASKS = 100
CHANNELS = 80
"""Fewer than the tasks, but enough for the 32 further channels that a worker may open under load."""
RECIPE = f"""network: hosted
processors:
  p:
    concurrency: 2
    source:
      code: |
        def make(count): return "x" * count
        def blob(count): return b"x" * count
        def size(value): return len(value)
        def pair(left, right): return [len(left), len(right)]
        def refuse(value): raise ValueError("refused")
        def rescue(failure): return len(failure["input"])
        def many(count): yield from ["x"] * count
    sockets:
      make: make
      blob: blob
      source: {{task: make}}
      size: size
      pair: pair
      refuse: refuse
      rescue: rescue
      z_full: {{task: size}}
      a_fill: {{task: many}}
      a_next: {{task: size}}
      a_paused: {{task: size}}
{"\n".join(f"      t{number}: {{task: size}}" for number in range(TASKS))}
plugs:
  - p.source -> p.size
  - {{from: p.a_fill, to: p.z_full, name: z, queue: {{max_length: 2}}}}
  - {{from: p.refuse, to: p.rescue, on: error}}
"""


@pytest.fixture(scope="module")
def hosted() -> Iterator[RabbitServer]:
    prefix = new_rabbitmq_prefix()
    need(rabbitmq.is_installed(prefix), "RabbitMQ 4")
    with (
        closing(RabbitServer(settings=LIMITS, prefix=prefix)) as server,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr("flowctl.broker.rabbit.topology.REGISTERED_AFTER", 0.0)
        server.start()
        server.set_policy(POLICY_FOR_ALL)
        yield server


@pytest.fixture
def broker(hosted: RabbitServer) -> Iterator[RabbitBroker]:
    with closing(RabbitBroker(hosted.url)) as opened:
        yield opened


@pytest.fixture
def queue(broker: RabbitBroker) -> str:
    broker.declare([QueueSpec(name=(name := f"test.{new_id()}"))])
    return name


@pytest.fixture
def other(hosted: RabbitServer) -> Iterator[Any]:
    """The channel of another application."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        connection = pika.BlockingConnection(pika.URLParameters(hosted.url))
    with closing(connection):
        yield connection.channel()


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, hosted: RabbitServer) -> Cluster:
    url = hosted.permit("cluster", configure=".*", write=".*", read=".*")
    hosted.limit_user("cluster", f'{{"max-channels": {CHANNELS}}}')
    state = request.getfixturevalue("postgres_module_url")
    started = start_cluster(request, state=state, broker=url)
    started.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return started


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("hosted", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def test_a_queue_is_read_in_more_portions_than_a_channel_may_have_consumers(
    broker: RabbitBroker, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queue_reader, "MAX_FETCHED", 4)
    bodies = publish(broker, queue, 100)

    copies: list[Outgoing] = []
    broker.export([queue], copies.extend)
    assert [copy.message.body.decode() for copy in copies] == bodies
    assert [message.body.decode() for message in broker.peek(queue, limit=3)] == bodies[:3]


@pytest.mark.parametrize("slots", [40, 200])
def test_a_worker_stays_within_a_limit_that_it_has_met(
    hosted: RabbitServer, broker: RabbitBroker, queue: str, slots: int
) -> None:
    user = f"limited{slots}"
    url = hosted.permit(user, configure=".*", write=".*", read=".*")
    hosted.limit_user(user, '{"max-channels": 20}')

    with (
        closing(RabbitBroker(url)) as worker,
        consume_into_inbox(worker, queue, prefetch=0) as inbox,
    ):
        inbox.subscription.window(Window(slots, is_busy=True, singly=True))
        publish(broker, queue, 2 * slots)
        assert "maximum allowed user limit" in inbox.wait_state(False)
        inbox.wait_state(True)

        def received() -> int:
            return len({delivery.message.id for delivery in inbox.all})

        until(lambda: received() >= slots, "all slots are filled")
        until(lambda: inbox.ack_all() or received() == 2 * slots, "the rest arrives")
        assert [connected for connected, _ in inbox.states] == [False, True]


def test_hundreds_of_running_calls_meet_no_limit(
    hosted: RabbitServer, broker: RabbitBroker, queue: str
) -> None:
    publish(broker, queue, 500)
    with ExitStack() as stack:
        inboxes = []
        for _ in range(4):
            worker = stack.enter_context(closing(RabbitBroker(hosted.url)))
            inboxes.append(stack.enter_context(consume_into_inbox(worker, queue, prefetch=0)))
            inboxes[-1].subscription.window(Window(125, is_busy=True, singly=True))

        for inbox in inboxes:
            inbox.wait(125)
        assert hosted.channels("flow") < 200
        assert not any(inbox.states for inbox in inboxes)


def test_a_refused_message_keeps_its_place(hosted: RabbitServer, queue: str) -> None:
    def shrink(sent: Outgoing, limit: int) -> Any:
        if sent.message.body.startswith(b"!"):
            raise OSError("the store is full")
        return type(sent.message).first(sent.message.id, outgoing(queue, str(limit)).message)

    bodies = [b"1", b"x" * REFUSED, b"3", b"!" * REFUSED, b"5"]
    messages = [outgoing(queue, body) for body in bodies]
    with closing(RabbitBroker(hosted.url, shrink=shrink)) as broker:
        with pytest.raises(PublishFailed) as refusal:
            broker.publish(messages)

        assert refusal.value.reasons == {messages[3].message.id: "too large"}
        assert not refusal.value.unconfirmed
        arrived = dict.fromkeys(message.body for message in broker.peek(queue))
        assert list(arrived) == [b"1", b"%d" % MAX_MESSAGE, b"3", b"5"]


def test_probes_are_confirmed_and_leave_no_dead_letters(
    hosted: RabbitServer, other: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The queue for probes is that of release 0.9.0 at first."""
    other.queue_declare("letters", durable=True)
    other.queue_bind("letters", "amq.fanout")
    earlier = {"x-queue-type": "quorum", "x-max-length": 0, "x-overflow": "drop-head"}
    other.queue_declare(MAJORITY, durable=True, arguments=earlier)

    answers: list[Any] = []
    on_answer = majority.MajorityWatch._on_answer

    def note_answer(watch: Any, node: int, connection: Any, answer: Any, error: Any) -> None:
        answers.append(answer)
        on_answer(watch, node, connection, answer, error)

    monkeypatch.setattr(majority.MajorityWatch, "_on_answer", note_answer)
    monkeypatch.setattr(majority, "ROUND", 0.1)
    monkeypatch.setattr(majority, "INTERVAL", 0.3)

    url = with_hosts(hosted.url, ",".join([f"127.0.0.1:{hosted.port}"] * 2))
    with closing(RabbitBroker(url)) as broker:
        broker.declare([QueueSpec(name="test.any")])
        publish(broker, "test.any", 1)
        confirmed = [majority._Answer.CONFIRMED] * 4
        until(lambda: answers[-4:] == confirmed, "probes are confirmed")

    def probes() -> Any:
        return other.queue_declare(MAJORITY, durable=True, arguments=MAJORITY_ARGUMENTS).method

    until(lambda: probes().message_count == 0, "the probes expire")
    assert other.queue_declare("letters", passive=True).method.message_count == 0


def test_a_call_that_waits_for_a_full_queue_holds_up_no_task_of_its_channel(
    cluster: Cluster, flow: Flow
) -> None:
    cluster.flowctl("pause", "hosted/p.z_full", "--wait")
    flow.p.a_fill.send(2000)
    until(lambda: "is full" in cluster.flowctl("ls", "queues"), "the queue is full")

    cluster.flowctl("pause", "hosted/p.a_paused", "--wait")  # the channel must close
    assert flow.p.a_next("abc", timeout=15) == 3
    cluster.flowctl("resume", "hosted/p.a_paused")


def test_a_worker_with_more_tasks_than_channels_runs_them_all(cluster: Cluster, flow: Flow) -> None:
    for number in range(TASKS):
        assert getattr(flow.p, f"t{number}")("abc", timeout=TIMEOUT) == 3

    logs = cluster.settings.paths.logs.rglob("*.log")
    assert not any("error 530" in log.read_text() for log in logs)


def test_a_value_that_the_broker_refuses_goes_to_the_store(flow: Flow) -> None:
    p, text = flow.p, "x" * REFUSED
    assert p.size(text, timeout=TIMEOUT) == REFUSED
    assert p.size(text.encode(), timeout=TIMEOUT) == REFUSED
    assert p.pair(left=text, right="ab", timeout=TIMEOUT) == [REFUSED, 2]

    for _ in range(2):
        assert p.size.send(text, key="once").result(TIMEOUT) == REFUSED
    assert p.size.send(text, delay=0.1).result(TIMEOUT) == REFUSED

    for first in (p.make, p.blob):
        assert pipeline(first, p.pair.s(right="ab"))(REFUSED, timeout=TIMEOUT) == [REFUSED, 2]


@pytest.mark.parametrize(
    ("first", "value", "last"),
    [("source", REFUSED, "p.size"), ("refuse", "x" * (MAX_MESSAGE - 10), "p.rescue")],
    ids=["result", "failure"],
)
def test_a_refused_output_reaches_the_next_task_at_once(
    flow: Flow, first: str, value: Any, last: str
) -> None:
    handle = getattr(flow.p, first).send(value)

    def ended() -> list[str]:
        calls = handle.trace() if handle.done else ()
        return [call.id for call in calls if (call.socket, call.status) == (last, "finished")]

    (call,) = until(ended, "the next task has run", timeout=20)
    assert flow.handle(call).result(TIMEOUT) in (REFUSED, MAX_MESSAGE - 10)
