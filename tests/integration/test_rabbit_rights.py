"""A right that RabbitMQ refuses is reported at once, with the name of the resource and the user."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.broker import RabbitBroker
from flowctl.errors import BrokerDenied
from flowctl.features.monitoring.services import doctor
from flowctl.model.calls.messages import Message
from flowctl.model.ids import new_id
from flowctl.services.control import open_control
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.inbox import Inbox, outgoing, until, until_ready

ALL = ".*"


@pytest.fixture
def queue(shared_rabbit: RabbitServer) -> Iterator[str]:
    owner = RabbitBroker(shared_rabbit.url)
    name = f"web.{new_id()[:10]}"
    owner.declare([QueueSpec(name=name)])
    yield name
    owner.delete(name, if_empty=False)
    owner.close()


@pytest.fixture
def user(shared_rabbit: RabbitServer) -> Iterator[Callable[..., RabbitBroker]]:
    """Connects a user who may do what the patterns allow."""
    brokers: list[RabbitBroker] = []

    def connect(name: str = "", **rights: str) -> RabbitBroker:
        name = name or f"user-{new_id()[:8]}"
        patterns = {"configure": ALL, "write": ALL, "read": ALL} | rights
        brokers.append(RabbitBroker(shared_rabbit.permit(name, **patterns), name=name))
        return brokers[-1]

    yield connect
    for broker in brokers:
        broker.close()


ACTS: dict[str, Callable[[RabbitBroker, str], object]] = {
    "publish": lambda broker, queue: broker.publish([outgoing(queue)]),
    "declare": lambda broker, queue: broker.declare([QueueSpec(name=queue)]),
    "delete": lambda broker, queue: broker.delete(queue, if_empty=False),
    "purge": lambda broker, queue: broker.purge(queue),
    "peek": lambda broker, queue: broker.peek(queue),
    "move": lambda broker, queue: broker.move(queue, "web.other"),
    "remove": lambda broker, queue: broker.remove(queue, "x"),
}


@pytest.mark.parametrize(
    ("rights", "resource", "acts"),
    [
        ({"write": "^(web|flowctl).*"}, "exchange 'amq.default'", ["publish"]),
        ({"write": "^(web|amq).*"}, "'flowctl.", ["declare"]),
        ({"configure": "^web.*"}, "'flowctl.", ["declare"]),
        ({"configure": "^flowctl.*"}, "queue 'web.", ["declare", "delete"]),
        ({"read": "^flowctl.*"}, "queue 'web.", ["purge", "peek", "move", "remove"]),
    ],
    ids=["default exchange", "write", "configure", "configure queue", "read queue"],
)
def test_each_operation_names_the_missing_permission(
    user: Callable[..., RabbitBroker], shared_rabbit: RabbitServer, queue: str,
    rights: dict[str, str], resource: str, acts: list[str],
) -> None:  # fmt: skip
    owner = RabbitBroker(shared_rabbit.url)
    owner.publish([outgoing(queue)])
    owner.close()
    broker = user(**rights)
    for act in acts:
        with pytest.raises(BrokerDenied) as refused:
            ACTS[act](broker, queue)
        assert resource in refused.value.message
        assert "refused for user 'user-" in refused.value.message
        assert "set_permissions -p / user-" in refused.value.remedy
    until_ready(broker, queue, 1)


def test_the_documented_rights_suffice(user: Callable[..., RabbitBroker], queue: str) -> None:
    sender = user(configure="^$", write=r"^amq\\.default$", read="^$")
    sender.publish([outgoing(queue)])
    own = r"web\\.|flowctl\\."
    server = user(configure=f"^({own})", write=rf"^({own}|amq\\.default$)", read=f"^({own})")
    assert server.refusals([QueueSpec(name=queue)]) == []
    server.publish([outgoing(queue)])
    until_ready(server, queue, 2)


def test_a_consumer_reports_the_queue_that_it_may_not_read_until_it_may(
    user: Callable[..., RabbitBroker], shared_rabbit: RabbitServer, queue: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    monkeypatch.setattr("flowctl.broker.rabbit.queue_lookups.REFUSED_PAUSE", 0.2)
    owner = RabbitBroker(shared_rabbit.url)
    other = f"open.{new_id()[:8]}"
    owner.declare([QueueSpec(name=other)])
    broker, inbox = user("reader", read="^open.*"), Inbox(ack=True)
    inbox.attach(
        broker.consume(
            [queue, other], prefetch=4, on_delivery=inbox.on_delivery, on_state=inbox.on_state
        )
    )
    assert f"access to queue '{queue}'" in inbox.wait_state(False)
    owner.publish([outgoing(other, "1"), outgoing(queue, "2")])
    inbox.wait_body("1")
    assert inbox.states[-1][0] is False
    shared_rabbit.permit("reader", configure=ALL, write=ALL, read=ALL)
    inbox.wait_body("2")
    until(lambda: inbox.states[-1][0])
    owner.delete(other, if_empty=False)
    owner.close()


def test_all_missing_rights_are_found_at_once(
    user: Callable[..., RabbitBroker], queue: str
) -> None:
    specs = [QueueSpec(name=queue)]
    assert user().refusals(specs) == []
    found = user(configure="^$", write="^$", read="^$").refusals(specs)
    for resource in ("exchange 'amq.default'", "exchange 'flowctl.due'", f"queue '{queue}'"):
        assert any(resource in denied.message for denied in found)


def test_doctor_names_missing_rights(shared_rabbit: RabbitServer, tmp_path: Path) -> None:
    url = shared_rabbit.permit("web", configure=ALL, write="^(shop|flowctl).*", read=ALL)
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        stores.apply(control.store, stores.shop())
        (found,) = [finding for finding in doctor.examine(control) if finding.check == "rights"]
    assert found.grade == "fail"
    assert "exchange 'amq.default' in vhost '/' refused for user 'web'" in found.text
    assert "set_permissions -p / web" in found.remedy


def test_a_sender_of_one_network_gets_results_of_canvases(
    shared_rabbit: RabbitServer, queue: str
) -> None:
    """The address is stored with the canvas, and another user sends the result to it."""
    rights = {"configure": "^$", "write": r"^flowctl\.network\.web$", "read": "^$"}
    url = f"{shared_rabbit.permit(f'user-{new_id()[:8]}', **rights)}?exchange=network"
    sender, worker = RabbitBroker(url), RabbitBroker(shared_rabbit.url)
    replies: list[Message] = []
    try:
        sender.listen(replies.extend)
        address = sender.reply_address(queue.partition(".")[0])
        worker.send_replies([outgoing(address)])
        until(lambda: len(replies) == 1)
    finally:
        sender.close()
        worker.close()
