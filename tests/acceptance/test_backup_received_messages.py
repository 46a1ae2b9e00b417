"""A backup contains the messages that workers hold while RabbitMQ's queues are read, or fails.

A batch waits for minutes for its second value, so the worker holds the first without starting it.
"""

import io
from collections.abc import Callable, Iterator

import psutil
import pytest

from flowctl.broker.base import QueueSpec
from flowctl.errors import TimedOut
from flowctl.features.backup.services import backups, received_messages
from tests.acceptance.network_driver import STEPS, Stage
from tests.servers.rabbitmq import RabbitServer
from tests.support.accounts import AccountCluster
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster
from tests.support.freezing import freeze

QUEUE = "held.slow.step"


@pytest.fixture(scope="module")
def virtual_host(shared_rabbit: RabbitServer) -> Iterator[None]:
    with shared_rabbit.virtual_host():
        yield


@pytest.fixture(scope="module")
def net(request: pytest.FixtureRequest, virtual_host: None) -> Iterator[Stage]:
    """A network whose only worker, with the account of an agent, collects batches."""
    cluster = start_cluster(request, "servers", kind=AccountCluster)
    with cluster.control() as control:
        made = Stage(cluster, control, "held")
        sockets = {"step": {"task": "step", "batch": {"size": 2, "wait": "5m"}}}
        made.apply({"slow": made.code_processor(STEPS) | {"sockets": sockets}})
        made.send("slow.step", [1])
        yield made


@pytest.fixture(autouse=True)
def held(net: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "QUIET_PERIOD", 0.0)
    resume(net)


def pause(net: Stage) -> None:
    net.command("pause", "slow")
    until(lambda: net.ready("slow.step") == 1, "the worker returns the message")


def resume(net: Stage) -> None:
    # Published again, because a redelivered call would not wait for its batch.
    net.control.broker.declare([QueueSpec(name=f"{QUEUE}-aside")])
    net.control.broker.move(QUEUE, f"{QUEUE}-aside")
    net.control.broker.move(f"{QUEUE}-aside", QUEUE)
    net.command("start", "slow")
    until(lambda: net.ready("slow.step") == 0, "the worker holds the message")


def back_up(net: Stage, *steps: tuple[str, Callable[[], object]]) -> dict[str, int]:
    """Return the messages of a backup by queue; each step runs when the backup reports its words."""
    left, file = list(steps), io.BytesIO()

    def report(sentence: str) -> None:
        if left and left[0][0] in sentence:
            left.pop(0)[1]()

    backups.write(net.control, file.write, report)
    assert not left
    return backups.contents(io.BytesIO(file.getvalue()), "backup").messages


def test_backup_includes_a_message_held_throughout(net: Stage) -> None:
    assert back_up(net) == {QUEUE: 1}
    assert net.executions() == []
    assert net.control.store.traffic.outbox.list_unsent(net.control.clock.now(), 10) == []


def test_backup_includes_a_message_held_only_while_the_queue_is_read(net: Stage) -> None:
    steps = [("asking", lambda: pause(net)), ("again", lambda: resume(net))]
    assert back_up(net, *steps, ("asking", lambda: pause(net))) == {QUEUE: 1}


def test_a_worker_that_does_not_answer_fails_the_backup(
    net: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(received_messages, "ANSWER", 0.5)
    worker = psutil.Process(net.pid("slow"))
    freeze(worker.pid)
    try:
        with pytest.raises(TimedOut, match=r"incomplete: no answer .* from a1\.held\.slow\.worker"):
            back_up(net)
    finally:
        worker.resume()


def test_backup_includes_a_message_whose_worker_dies_after_the_queue_is_read(net: Stage) -> None:
    def kill() -> None:
        worker = psutil.Process(net.pid("slow"))
        freeze(worker.pid)
        net.command("pause", "slow")  # the next worker must not run the call
        worker.kill()

    steps = [("asking", lambda: pause(net)), ("again", lambda: resume(net))]
    assert back_up(net, *steps, ("asking", kill)) == {QUEUE: 1}
