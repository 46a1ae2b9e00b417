"""A resource alarm of RabbitMQ stops all senders: everybody is told, and no timeout is overrun."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from flowctl.base.clock import within
from flowctl.base.config.settings import load
from flowctl.errors import BrokerUnavailable
from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.services import doctor, overview, status
from flowctl.model.networks.flow import Socket
from flowctl.services.calls import calls, canvases, publishing
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.command import Command
from tests.support.inbox import TIMEOUT, until

FOR_EVER = 10 * TIMEOUT


@pytest.fixture
def home(rabbit_server: RabbitServer, tmp_path: Path) -> Iterator[Control]:
    """A control over that broker, whose network has its queues."""
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": rabbit_server.url})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        stores.apply(control.store, stores.shop())
        flows = control.store.flows
        queues.declare(control, queues.specs_of(flows.sockets(), flows.plugs()))
        yield control


@pytest.fixture
def alarm(home: Control, rabbit_server: RabbitServer) -> Iterator[None]:
    """The server is low on memory."""
    rabbit_server.limit_memory("10MB")
    until(home.broker.block_reason)
    yield
    rabbit_server.limit_memory("1GB")


@pytest.fixture
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a deadline of the caller ends a wait for the broker."""
    monkeypatch.setattr("flowctl.broker.rabbit.broker.PUBLISH", FOR_EVER)
    monkeypatch.setattr(publishing, "PUBLISH_TIMEOUT", FOR_EVER)


def save(control: Control) -> Socket:
    return sockets.find(control, "shop/store.save")


@pytest.mark.usefixtures("alarm")
def test_alarm_is_shown_in_every_view(home: Control) -> None:
    expected = "the broker accepts no messages: low on memory"
    assert any(expected in problem for problem in status.read(home).problems)
    assert [finding.text for finding in doctor.examine(home) if finding.grade == "fail"] == [
        expected
    ]
    assert expected in [finding.text for finding in overview.read(home).findings]
    term = home.store.scheduling.acquire("test", 1e6).term
    AlertMonitor(home, SnapshotReader(home, FlowCache(home)), Adaptors(home, term), term).run(
        home.clock.now()
    )
    raised = next(alert for alert in alerts.list_alerts(home) if alert.rule == "broker-blocked")
    assert raised.sentence.endswith("low on memory")


@pytest.mark.usefixtures("alarm")
def test_status_and_doctor_exit_with_8(home: Control) -> None:
    command = Command(home.settings.paths.config.parent)
    for words in (["status"], ["doctor"]):
        answer = command(*words, FLOWCTL_BROKER=home.settings.broker)
        assert (answer.code, "low on memory" in answer.out) == (8, True), answer


@pytest.mark.usefixtures("long_timeout")
def test_a_send_ends_at_its_deadline_and_does_not_arrive_after_the_alarm(
    home: Control, rabbit_server: RabbitServer
) -> None:
    def send() -> None:
        # In this time, it must connect and learn of the alarm.
        with open_control(home.settings, name="sender") as control, within(10.0):
            calls.send(control, save(control), [calls.json_payload('"refused"')])

    rabbit_server.limit_memory("10MB")
    try:
        until(home.broker.block_reason)
        with ThreadPoolExecutor(1) as pool, pytest.raises(BrokerUnavailable, match="memory"):
            pool.submit(send).result(TIMEOUT)
    finally:
        rabbit_server.limit_memory("1GB")
    until(lambda: not home.broker.block_reason())
    calls.send(home, save(home), [calls.json_payload('"accepted"')])
    assert [message.body for message in queues.peek(home, save(home).queue)] == [b'"accepted"']


@pytest.mark.usefixtures("alarm", "long_timeout")
def test_a_canvas_is_on_record_at_its_deadline(home: Control) -> None:
    def send() -> list[str]:
        with within(0.5):
            return canvases.send(
                home,
                canvases.read("store.save | store.save"),
                [calls.json_payload("1")],
                network="shop",
            )

    with ThreadPoolExecutor(1) as pool:
        (sent,) = pool.submit(send).result(TIMEOUT)
    assert home.store.traffic.calls.get(sent).status == "waiting"
