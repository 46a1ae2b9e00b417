"""The sends of a program while its database or its broker refuses connections, or hangs."""

import asyncio
import hmac
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from flowctl import Flow, pipeline
from flowctl.broker.base import Broker, QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.client import values
from flowctl.client.django_tasks import DjangoTasks
from flowctl.errors import BrokerUnavailable, FlowError, PublishFailed, StateUnavailable
from flowctl.model.cluster.access import Role
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec, Source, SourceKind
from flowctl.portable.celery.names import socket_of
from flowctl.portable.django.messages import Enqueued
from flowctl.portable.formats.value_files import ValueReader
from flowctl.services.access import tokens
from flowctl.services.calls import calls
from flowctl.services.calls.known_access import KnownAccess
from flowctl.state.store import open_store
from tests.servers.postgres import PostgresServer
from tests.servers.proxy import Proxy
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.forks import fork_with_threads
from tests.support.stores import apply, migrate

RECIPE = """
network: {name}
processors:
  tasks:
    source:
      code: |
        def mail(value): pass
    sockets:
      first: mail
      other: mail
      unused: mail
      short: {{task: mail, queue: {{max_length: 1}}}}
      hook: {{task: mail, webhook: true}}
      signed: {{task: mail, webhook: {{signature: github}}}}
"""
FOR_EVER = 600.0
AT_ONCE = 25.0
"""Less than `FOR_EVER`, and than the 30 seconds after which any publish ends."""


@dataclass
class Shop:
    """A network without daemons, whose sender reaches the servers through proxies."""

    name: str
    cluster: Cluster
    flow: Flow
    database: Proxy
    rabbit: Proxy
    broker: Broker

    def queued(self, socket: str) -> set[str]:
        messages = self.broker.peek(f"{self.name}.tasks.{socket}", limit=10_000)
        return {message.id for message in messages}


def through(url: str, *proxies: Proxy) -> str:
    hosts = ",".join(f"127.0.0.1:{proxy.port}" for proxy in proxies)
    return url.replace(f"127.0.0.1:{urlsplit(url).port}", hosts)


@contextmanager
def at_once(*modules: str) -> Iterator[None]:
    """Assert that the block does not wait; waits in these modules of the database last for ever."""
    with pytest.MonkeyPatch.context() as patch:
        for module in modules:
            patch.setattr(f"flowctl.state.db.{module}.time_left", lambda _most: FOR_EVER)
        began = time.monotonic()
        yield
        assert time.monotonic() - began < AT_ONCE


def bridge(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Set how long sends wait for the broker; a short time also fails those to a slow one."""
    monkeypatch.setattr("flowctl.broker.rabbit.publish.BRIDGED", seconds)


def error_of(act: Callable[[], object]) -> FlowError:
    with pytest.raises(FlowError) as raised:
        act()
    return raised.value


def interrupt(proxy: Proxy, fault: str) -> None:
    if fault == "hangs":
        proxy.swallow()
    else:
        proxy.cut(refuse=True)


def works(act: Callable[[], object]) -> bool:
    try:
        act()
    except BrokerUnavailable, StateUnavailable:
        return False
    return True


@pytest.fixture
def shop(
    shared_postgres: PostgresServer,
    rabbit_url: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Shop]:
    monkeypatch.setattr("flowctl.client.session.FRESH", 0.0)
    bridge(monkeypatch, FOR_EVER)
    postgres_url = shared_postgres.database()
    with closing(open_store(postgres_url)) as store:
        migrate(store)
    name = f"outage_{new_id()[-8:]}"
    recipe = tmp_path / "shop.yaml"
    recipe.write_text(RECIPE.format(name=name))
    with (
        closing(Proxy(urlsplit(postgres_url).port or 0)) as database,
        closing(Proxy(urlsplit(rabbit_url).port or 0)) as rabbit,
        closing(open_broker(rabbit_url)) as broker,
    ):
        urls = {"state": through(postgres_url, database), "broker": through(rabbit_url, rabbit)}
        queues = [f"{name}.tasks.{socket}" for socket in ("first", "other", "hook", "signed")]
        broker.declare([QueueSpec(name=queue) for queue in queues])
        with Flow(name, **urls) as flow:
            flow.apply(recipe)
            until(lambda: works(lambda: flow.tasks.first.send(0)), "the first send")
            yield Shop(name, Cluster(tmp_path, **urls), flow, database, rabbit, broker)
            database.restore()
            rabbit.restore()
        broker.delete_all(queues)


@pytest.mark.parametrize("fault", ["refuses", "hangs"])
def test_plain_sends_need_no_database(
    shop: Shop, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks = shop.flow.tasks
    interrupt(shop.database, fault)
    with ThreadPoolExecutor(4) as threads:
        handles = list(threads.map(tasks.other.send, range(8)))
    for send in (
        lambda: tasks.other.send(value=1),
        lambda: tasks.other.options(tags={"order": 1}, priority="high", expires="1h").send(1),
        lambda: asyncio.run(tasks.other.asend(1)),
    ):
        with at_once("database", "outage"):
            handles.append(send())
    assert shop.queued("other") == {handle.id for handle in handles}

    for subject, send in {
        "a delay": lambda: tasks.other.send(1, delay="1h"),
        "a send with a key": lambda: tasks.other.send(1, key="a"),
        "a large value": lambda: tasks.other.send("x" * 17_000_000),
        "a composition": lambda: pipeline(tasks.first, tasks.other).send(1),
        "a call that waits for its result": lambda: tasks.other(1),
        "tasks.unused has no queue, and to create it": lambda: tasks.unused.send(1),
    }.items():
        error = error_of(send)
        assert isinstance(error, StateUnavailable)
        assert str(error).startswith(f"{subject} needs the database: ")
        assert str(error).endswith("; nothing was sent")
        assert (error.may_be_accepted, error.outcomes) == (False, ("unsent",))
    # An outage that is older than the timeout is not waited for.
    monkeypatch.setattr("flowctl.state.db.outage.DATABASE_TIMEOUT", FOR_EVER)
    shop.flow._session.control.store.timers.database._outage._since -= FOR_EVER
    with at_once("database"):
        error_of(lambda: tasks.other.send(1, delay="1h"))

    shop.database.restore()
    until(lambda: works(lambda: tasks.other.send(1, delay="1h")), "delays work again")


def test_large_bytes_are_sent_in_their_message_without_the_database(shop: Shop) -> None:
    socket = shop.flow._session.socket("tasks.other")
    shop.flow.tasks.other.send(1)
    interrupt(shop.database, "refuses")

    data = os.urandom(2_000_000)
    calls.send(shop.flow._session.control, socket, [values.arguments({"value": data})])
    body = shop.broker.peek(socket.queue, limit=10_000)[-1].body
    assert ValueReader(str).load(body) == {"value": data}


def test_a_write_that_begins_to_hang_ends_in_time(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.db.database._SEND_WRITE_TIMEOUT", 0.5)
    timers = shop.flow._session.control.store.timers
    add = timers.add

    def hang_and_add(outgoing: list[object]) -> None:
        shop.database.swallow()
        add(outgoing)

    monkeypatch.setattr(timers, "add", hang_and_add)
    began = time.monotonic()
    assert error_of(lambda: shop.flow.tasks.other.send(1, delay="1h")).outcomes == ("unconfirmed",)
    assert time.monotonic() - began < 15


def test_a_short_name_stays_known_after_a_change(shop: Shop) -> None:
    settings = shop.cluster.settings
    with Flow(state=settings.state, broker=settings.broker) as flow:
        flow["tasks.other"].send(1)
        shop.flow.replace_webhook_path("tasks.hook")
        flow["tasks.first"].send(1)
        shop.database.cut(refuse=True)
        assert flow["tasks.other"].send(2).id in shop.queued("other")


def test_django_enqueues_without_the_database(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    control, task = shop.flow._session.control, "blog.tasks.mail"
    source = Source(kind=SourceKind.PATH, path="/blog", django="blog.settings")
    socket = SocketSpec(name=socket_of("default", task).partition(".")[2], task=task)
    processor = ProcessorSpec(name="default", source=source, sockets=(socket,))
    apply(control.store, NetworkSpec(name=shop.name, processors=(processor,)))
    monkeypatch.setattr("flowctl.client.applications.FRESH", 0.0)
    monkeypatch.setattr("flowctl.client.applications.sender_settings", lambda: control.settings)
    enqueued = Enqueued("default", task, {"args": [1], "kwargs": {}}, None, "", shop.name)
    queue = f"{shop.name}.default.{socket.name}"
    with closing(DjangoTasks()) as tasks:
        ids = {tasks.enqueue(enqueued)}
        shop.database.cut(refuse=True)
        ids.add(tasks.enqueue(enqueued))
        with at_once("database", "outage"):
            ids.add(tasks.enqueue(enqueued))
    assert {message.id for message in shop.broker.peek(queue, limit=10)} == ids
    shop.broker.delete_all([queue])


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_sender_needs_no_database(shop: Shop) -> None:
    shop.database.cut(refuse=True)
    shop.flow.tasks.first.send(1)
    if (child := fork_with_threads()) == 0:
        try:
            shop.flow.tasks.other.send(1)
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    assert len(shop.queued("other")) == 1


@pytest.mark.parametrize("fault", ["refuses", "hangs"])
def test_only_the_first_send_waits_for_the_broker(
    shop: Shop, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = shop.flow.tasks.other
    bridge(monkeypatch, 2.0)
    interrupt(shop.rabbit, fault)
    first = error_of(lambda: other.send(1))
    assert isinstance(first, BrokerUnavailable)
    if fault == "hangs":
        assert str(first).endswith("; the message may have been accepted")
        assert (first.may_be_accepted, first.outcomes) == (True, ("unconfirmed",))

    publisher = shop.flow._session.control.broker._publisher
    until(lambda: publisher._link.connection is None, "the sender has given up its connection")
    assert publisher.is_down
    # The outage stays older than the bridged time, but a send that waited would now wait long.
    bridge(monkeypatch, FOR_EVER)
    publisher._down_since -= FOR_EVER
    for send in (other.send, other.options(priority="high").send, other.send):
        with at_once():
            later = error_of(lambda send=send: send(1))
        assert (str(later).endswith("; nothing was sent"), later.may_be_accepted) == (True, False)
    assert error_of(lambda: other.send_many(range(3))).outcomes == ("unsent",) * 3

    shop.rabbit.restore()
    until(lambda: works(lambda: other.send(2)), "sends work again")
    assert len(shop.queued("other")) == 1


def test_a_short_outage_of_the_broker_is_bridged(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    shop.rabbit.cut(refuse=True)
    with ThreadPoolExecutor(1) as thread:
        sent = thread.submit(shop.flow.tasks.other.send, 1)
        until(lambda: "retry in" in caplog.text, "the sender has lost its connection")
        assert not sent.done()
        shop.rabbit.restore()
        assert {sent.result().id} == shop.queued("other")


def test_a_send_leaves_a_node_that_hangs(
    shop: Shop, rabbit_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Proxy(urlsplit(rabbit_url).port or 0)) as second:
        second.cut(refuse=True)
        nodes = through(rabbit_url, shop.rabbit, second)
        with Flow(shop.name, state=shop.cluster.settings.state, broker=nodes) as flow:
            flow.tasks.first.send(1)
            bridge(monkeypatch, 20.0)  # half of it for each node
            second.restore()
            shop.rabbit.swallow()
            assert {flow.tasks.other.send(1).id} == shop.queued("other")


def test_an_error_names_the_accepted_values(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flowctl.services.calls.publishing.BATCH", 2)
    monkeypatch.setattr("flowctl.services.calls.publishing.AHEAD", 1)
    full = error_of(lambda: shop.flow.tasks.short.send_many(range(20)))
    assert isinstance(full, PublishFailed)
    assert set(full.accepted) == shop.queued("short")
    assert full.outcomes.count("accepted") + full.outcomes.count("unsent") == 20

    broker = shop.flow._session.control.broker
    publish_soon, batches = broker.publish_soon, []

    def hang_after_one_batch(batch: list[object]) -> object:
        if batches:
            bridge(monkeypatch, 2.0)
            shop.rabbit.swallow()
        batches.append(batch)
        return publish_soon(batch)

    monkeypatch.setattr(broker, "publish_soon", hang_after_one_batch)
    error = error_of(lambda: shop.flow.tasks.other.send_many(range(5)))
    assert error.outcomes == ("accepted", "accepted", "unconfirmed", "unconfirmed", "unsent")
    assert str(error).endswith("of 5 messages, 2 accepted, 2 may have been accepted, 1 not sent")
    assert set(error.accepted) == shop.queued("other")


def test_the_api_accepts_sends_without_the_database(shop: Shop) -> None:
    flowctl = shop.cluster.flowctl
    shop.cluster.settings.paths.make()
    valid = flowctl("token", "add", "web", "--role", "operator").strip()
    hook = flowctl("show", "socket", "tasks.hook").partition("POST ")[2].split()[0]
    flowctl("secret", "new-key")
    flowctl("secret", "set", f"{shop.name}/github-webhook", stdin="signing")
    signed = shop.flow.webhook_path("tasks.signed")
    signature = {"X-Hub-Signature-256": "sha256=" + hmac.digest(b"signing", b"1", "sha256").hex()}
    path = f"/v1/networks/{shop.name}/sockets/tasks."
    plain = {"json": 1, "headers": {"Prefer": "respond-async"}}
    api = Api(shop.cluster)
    try:
        shop.database.cut(refuse=True)
        answer = api("POST", path + "other", valid, **plain)
        assert {answer.headers["flowctl-call"]} == shop.queued("other")
        assert {api("POST", hook, json=1).headers["flowctl-call"]} == shop.queued("hook")
        assert api("POST", signed, data=b"2", headers=signature).status_code == 401
        answer = api("POST", signed, data=b"1", headers=signature)
        assert {answer.headers["flowctl-call"]} == shop.queued("signed")
        awaited = api("POST", path + "other", valid, json=1)
        assert (awaited.status_code, awaited.json()["may_be_accepted"]) == (503, False)
    finally:
        api.stop()


def test_a_revoked_token_does_not_return_in_an_outage(shop: Shop) -> None:
    control = shop.flow._session.control
    known = KnownAccess()
    _, kept = tokens.add(control, "kept", Role.OPERATOR)
    _, revoked = tokens.add(control, "revoked", Role.OPERATOR)
    known.token(control, revoked)
    tokens.delete(control, "revoked")
    known.renew(control)
    shop.database.cut(refuse=True)
    assert known.token(control, kept).name == "kept"
    assert isinstance(error_of(lambda: known.token(control, revoked)), StateUnavailable)
