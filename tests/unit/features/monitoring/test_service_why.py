"""`why` names what holds a processor's messages up, and advises more cpus only where they would help."""

import threading

import pytest

from flowctl.features.monitoring.services.why import why
from flowctl.model.cluster.alerts import Alert
from flowctl.model.networks.flow import NetworkSpec, SocketSpec, Source, SourceKind
from flowctl.model.networks.limits import Rate
from flowctl.services.control import Control
from flowctl.services.queues import queues
from tests.support import stores
from tests.unit.services.test_service_blocked_messages import QUEUE, declare, look, serve

CODE = Source(kind=SourceKind.CODE, code="def do(x): return x")


@pytest.fixture
def waiting(control: Control) -> Control:
    """A processor whose executor is busy, with a message in its queue."""
    declare(control, source=CODE)
    serve(control, busy=1)
    control.broker.publish([stores.outgoing("a", QUEUE)])
    return control


def remedies(control: Control) -> dict[str, str]:
    look(control)
    return {finding.text: finding.remedy for finding in why(control, "shop/p")[1]}


def test_scaling_up_is_advised_for_a_healthy_processor(waiting: Control) -> None:
    advice = {text: remedy for text, remedy in remedies(waiting).items() if remedy}
    assert advice == {f"1 message waiting in {QUEUE}: all executors are busy": "flowctl scale p=+1"}


def test_scaling_up_is_not_advised_while_all_executors_are_idle(control: Control) -> None:
    declare(control, source=CODE)
    serve(control, busy=0)
    control.broker.publish([stores.outgoing("a", QUEUE)])
    assert remedies(control) == {f"1 message waiting in {QUEUE}: no consumer": ""}


def test_an_empty_queue_is_not_reported_as_full_while_its_alert_lasts(waiting: Control) -> None:
    alert = Alert(
        rule="queue-full",
        kind="queue",
        network="shop",
        object=QUEUE,
        severity="critical",
        at=waiting.clock.now(),
        value=0.0,
        sentence=f"{QUEUE} is full",
    )
    waiting.store.alerts.change([alert], [], term=waiting.store.scheduling.acquire("me", 60).term)
    assert alert.sentence in remedies(waiting)

    queues.purge(waiting, QUEUE)
    assert alert.sentence not in remedies(waiting)


def test_scaling_up_is_not_advised_for_a_rate_limit(waiting: Control) -> None:
    declare(waiting, source=CODE, rate=Rate(calls=1))
    found = remedies(waiting)
    assert found["the rate limit of p allows 1/s"].startswith("raise `rate`")
    assert not any("scale" in remedy for remedy in found.values())


def test_a_rate_limit_is_not_named_while_nothing_waits(control: Control) -> None:
    declare(control, source=CODE, rate=Rate(calls=1))
    serve(control)
    assert "p is running" in next(iter(remedies(control)))


def test_the_rate_limit_of_a_socket_is_named_and_scaling_is_not_advised(waiting: Control) -> None:
    declare(waiting, source=CODE, sockets=(SocketSpec(name="do", task="do", rate=Rate(calls=1)),))
    found = remedies(waiting)
    assert found["the rate limit of p.do allows 1/s"].startswith("raise `rate`")
    assert f"1 message waiting in {QUEUE}: the rate limit of p.do allows 1/s" in found
    assert not any("scale" in remedy for remedy in found.values())


@pytest.mark.parametrize("busy", [0, 1])
def test_message_of_a_running_call_does_not_count_as_waiting(control: Control, busy: int) -> None:
    declare(control, source=CODE)
    serve(control, busy)
    control.broker.publish([stores.outgoing("a", QUEUE)])
    received = threading.Event()
    control.broker.consume([QUEUE], prefetch=1, on_delivery=lambda _: received.set())
    assert received.wait(60)
    assert (f"1 message waiting in {QUEUE}" in remedies(control)) == (not busy)


def test_a_task_is_explained_without_the_dead_letters_of_others(control: Control) -> None:
    stores.apply(
        control.store, NetworkSpec(name="shop", processors=(stores.processor("p", "a", "b"),))
    )
    queues.ensure(control, ["shop.p.b.dead"])
    stores.enqueue(control, [stores.outgoing("x", "shop.p.b.dead")])
    for name, is_named in (("p", True), ("p.b", True), ("p.a", False)):
        texts = [finding.text for finding in why(control, f"shop/{name}")[1]]
        assert ("1 dead letter in shop.p.b.dead" in texts) is is_named


def test_scaling_up_is_not_advised_without_an_agent(
    waiting: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    (agent,) = waiting.store.fleet.agents()
    monkeypatch.setattr("flowctl.planning.liveness._LATE", -agent.resources.heartbeat_interval - 1)
    found = remedies(waiting)
    assert not any("scale" in remedy for remedy in found.values())
    assert any(agent.name in text for text in found)
    assert any("scheduler" in text for text in found)
