"""Plugs between networks: by which names functions send over them, and what failures become."""

import socket
from dataclasses import replace
from datetime import timedelta

import pytest
from msgspec import structs

from agentd.runtime.outputs import Emitter
from agentd.runtime.values import Fault
from agentd.runtime.wire import Wire
from agentd.worker.call.builtin_processors import call_extras
from agentd.worker.call.routing import CallOutput, CallRoute, route_outcome
from agentd.worker.executors.executor import call_head
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.flow import PlugKind
from tests.support.flows import NOW, item, message, outcome, plug, route

SAVE = plug("parse.rows", "store.save")
LINK = plug("parse.rows", "billing/price.total")
RECEIPT = structs.replace(
    plug("parse.rows", "desk/receipt.line"), network="desk", name="shop.parse.rows-receipt.line"
)
"""A plug in the recipe of another network."""
ALARM = structs.replace(plug("parse.rows", "desk/alarm.note", kind=PlugKind.ERROR), network="desk")


def write(through: CallRoute, name: str) -> None:
    """Let a function of a socket write a value to `plugs[name]`."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        emitter = Emitter(Wire(ours), call_head(item(through)), {"plugs": {name: 5}}, 1000)
        emitter.finish(None, generator=False)


@pytest.fixture
def through() -> CallRoute:
    made = route(SAVE, LINK, RECEIPT)
    return replace(made, extras=call_extras(made.processor.spec, made.socket, made.outbound))


@pytest.mark.parametrize(
    ("name", "queue"),
    [
        ("billing/price.total", LINK.queue),
        ("billing/price", LINK.queue),
        (LINK.name, LINK.queue),
        ("store.save", SAVE.queue),
        ("store", SAVE.queue),
        (SAVE.name, SAVE.queue),
    ],
)
def test_a_function_sends_by_the_name_of_a_target(
    through: CallRoute, name: str, queue: str
) -> None:
    write(through, name)
    for fields in ({"outputs": [CallOutput(b"5", plug=name)]}, {"routes": [name]}):
        sent = route_outcome(through, message(), outcome(**fields), NOW, 0.5)
        assert [out.queue for out in sent.outgoing] == [queue]


@pytest.mark.parametrize("name", ["billing", "billing.price", "receipt", "desk/receipt.line"])
def test_names_that_would_lose_the_value_are_refused(through: CallRoute, name: str) -> None:
    with pytest.raises(Fault, match=f'there is no plug "{name}"'):
        write(through, name)


def test_other_network_receives_failures_and_the_message_is_kept() -> None:
    failed = outcome(failure=Failure(type="ValueError", message="boom"))
    sent = route_outcome(route(ALARM), message(), failed, NOW, 0.5)
    assert [out.queue for out in sent.outgoing] == ["desk.alarm.note", "shop.parse.rows.dead"]
    assert sent.call.outputs == 1
    failed.finished_at += timedelta(seconds=9)
    again = route_outcome(route(ALARM), message(), failed, NOW, 0.5)
    ids = [[out.message.id for out in outcome.outgoing] for outcome in (sent, again)]
    assert ids[0][0] != ids[1][0], "a call that is retried and fails again is reported again"
    assert ids[0][1] == ids[1][1] == "c1"
