"""A RabbitMQ that others administer and use: limits, foreign queues and a private authority."""

import http.server
import ssl
import threading
import warnings
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pika
import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import BrokerUnavailable, Denied, ForeignQueue, QueueMismatch
from flowctl.model.ids import new_id
from flowctl.services.cluster import connections
from flowctl.services.control import open_control
from flowctl.services.networks import recipe_reading, recipes
from tests.servers.authority import Authority
from tests.servers.rabbitmq import PASSWORD, RabbitServer
from tests.support import stores
from tests.support.cluster import until

QUORUM = {"x-queue-type": "quorum"}


@pytest.fixture
def other(rabbit_url: str) -> Iterator[Any]:
    """The channel of another application."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        connection = pika.BlockingConnection(pika.URLParameters(rabbit_url))
    with closing(connection):
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def test_limits_of_the_virtual_host_are_named(shared_rabbit: RabbitServer, tmp_path: Path) -> None:
    with shared_rabbit.virtual_host():
        shared_rabbit.limit_host('{"max-connections": 0}')
        with closing(open_broker(shared_rabbit.url, connect_timeout=0.2)) as broker:

            def refusal() -> BrokerUnavailable | None:
                with pytest.raises(BrokerUnavailable) as caught:
                    broker.check()
                return caught.value if "connection limit" in caught.value.message else None

            error = until(refusal, "the broker has answered")
        assert error is not None
        assert not isinstance(error, Denied)
        assert "set_vhost_limits" in error.remedy
        for most in (0, 1):
            shared_rabbit.limit_host(f'{{"max-queues": {most}, "max-connections": 50}}')
            with (
                closing(open_broker(shared_rabbit.url)) as broker,
                pytest.raises(BrokerUnavailable, match=rf"queue limit .* \({most}\) is reached"),
            ):
                broker.declare([QueueSpec(name="shop.till")])
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": shared_rabbit.url})
        with open_control(settings) as control, shared_rabbit.administrator("limits") as url:
            stores.migrate(control.store)
            stores.apply(control.store, stores.shop())
            address = shared_rabbit.manage().replace("//", f"//limits:{PASSWORD}@")
            enough, lacking = connections.at_broker(control, address)

            shared_rabbit.limit_user("limits", '{"max-channels": 5}')
            limited = replace(control, settings=replace(settings, broker=url))
            *_, channels = connections.at_broker(limited, address)
    assert channels.text == "at least 8 channels are needed at RabbitMQ; max-channels allows 5"
    assert "set_user_limits" in channels.remedy
    assert enough.text == "up to 12 connections are needed at RabbitMQ; max-connections allows 50"
    assert not enough.remedy
    assert lacking.text == "up to 8 queues are needed at RabbitMQ; max-queues allows 1"
    assert lacking.remedy


@pytest.mark.parametrize(
    "arguments", [{}, {"x-message-ttl": 600_000}, QUORUM | {"x-expires": 600_000}]
)
def test_a_queue_of_another_application_is_neither_used_nor_deleted(
    rabbit_url: str, other: Any, arguments: dict[str, Any]
) -> None:
    name, beside = (f"shop.{new_id()[:8]}" for _ in range(2))
    other.queue_declare(name, durable=True, arguments=arguments)
    other.basic_publish("", name, b"theirs")
    with closing(open_broker(rabbit_url)) as broker:
        with pytest.raises(ForeignQueue, match=name):
            broker.declare(
                [QueueSpec(name=name, ttl=5.0, dead_letter=beside), QueueSpec(name=beside)]
            )
        assert broker.delete_all([name, beside]) == 1
    assert other.basic_get(name, auto_ack=True)[2] == b"theirs"
    other.queue_delete(name)


@pytest.mark.parametrize("length", [8, 200])
def test_an_own_queue_with_other_settings_is_not_foreign(rabbit_url: str, length: int) -> None:
    name = f"shop.{new_id()[:8]}".ljust(length, "x")
    with closing(open_broker(rabbit_url)) as broker:
        broker.declare([QueueSpec(name=name, ttl=5.0, max_length=3, dead_letter=f"{name}.dead")])
        with pytest.raises(QueueMismatch):
            broker.declare([QueueSpec(name=name)])
        assert broker.delete(name, if_empty=False)


class _NoLimits(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        pass


def test_a_plain_authority_is_trusted_if_the_url_names_it(
    shared_rabbit: RabbitServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, stranger = (Authority(tmp_path / name, is_plain=True) for name in ("own", "other"))
    server, (own, key) = authority.issue("server"), authority.issue("client")
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(stranger.certificate))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*server)
    with (
        shared_rabbit.tls(authority.certificate, *server) as port,
        http.server.HTTPServer(("127.0.0.1", 0), _NoLimits) as web,
    ):
        url = f"amqps://flow:{PASSWORD}@127.0.0.1:{port}/?certfile={own}&keyfile={key}&cacertfile="
        with closing(open_broker(f"{url}{authority.certificate}")) as broker:
            assert broker.check()
        web.socket = context.wrap_socket(web.socket, server_side=True)
        address = f"https://127.0.0.1:{web.server_port}"
        threading.Thread(target=web.serve_forever, args=(0.01,), daemon=True).start()
        try:
            assert RabbitAccounts(f"{url}{authority.certificate}", address).limits() == {}
            with pytest.raises(BrokerUnavailable, match="certificate verify failed"):
                RabbitAccounts(f"{url}{stranger.certificate}", address).limits()
        finally:
            web.shutdown()


def test_a_network_cannot_take_the_queue_of_another_application(
    rabbit_url: str, other: Any, tmp_path: Path
) -> None:
    network = f"shop{new_id()[:8]}"
    other.queue_declare(f"{network}.store.save", durable=True)
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_url})
    with open_control(settings) as control:
        stores.migrate(control.store)
        control.broker.check()
        planned = recipes.plan(
            control, recipe_reading.Recipe(spec=stores.shop(name=network), source="")
        )
        with pytest.raises(ForeignQueue, match=f"{network}.store.save"):
            recipes.apply(control, planned)
        assert control.store.flows.networks() == []
    other.queue_delete(f"{network}.store.save")
