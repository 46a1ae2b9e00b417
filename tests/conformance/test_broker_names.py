"""The longest names that flowctl allows, in every place where a broker has a limit of its own."""

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from flowctl.broker.base import Broker, QueueSpec
from flowctl.errors import PublishFailed
from flowctl.model.addresses import aside_queue, dead_queue, socket_queue
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.naming import plug_queue
from flowctl.recipe.load.wiring import LONGEST_QUEUE
from tests.support.inbox import Inbox, message

SIZES = st.integers(10, 63) | st.just(63)
IDS = st.integers(1, 255) | st.just(255)


def queue_of(sizes: list[int], plug_size: int) -> str:
    """Return the queue of a socket, or of a plug where it has a size, in a network of its own."""
    network, processor, socket = (new_id()[:8].ljust(size, "n") for size in sizes)
    if not plug_size:
        return socket_queue(network, processor, socket)
    plug = PlugSpec(source="a.b", target="c.d", name="p" * plug_size)
    return plug_queue(network, plug)


@pytest.mark.slow
@seed(11)
@settings(
    max_examples=12, database=None, phases=[Phase.generate], report_multiple_bugs=False,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)  # fmt: skip
@given(
    sizes=st.lists(SIZES, min_size=3, max_size=3),
    plug_size=st.sampled_from([0, 1, LONGEST_QUEUE - 64]),
    id_size=IDS,
    header_size=IDS,
)
def test_the_longest_names_work(
    broker: Broker, sizes: list[int], plug_size: int, id_size: int, header_size: int
) -> None:
    queue = queue_of(sizes, plug_size)
    names = [queue, dead_queue(queue), aside_queue(queue)]
    worker = ".".join(["h" * 63, *("w" * size for size in sizes[:2]), "worker.100"])
    broker.declare([QueueSpec(name=name) for name in names])
    inbox = Inbox(ack=True)
    inbox.attach(
        broker.consume(
            names, prefetch=2, name=worker, on_delivery=inbox.on_delivery, on_state=inbox.on_state
        )
    )
    id_, header = "i" * id_size, "h" * header_size
    one = message(id=id_, origin=names[1], plug=queue, parent=id_, extra={header: "x"})
    broker.publish([Outgoing(queue=name, message=one) for name in names])
    found = inbox.wait(3)
    assert sorted(delivery.queue for delivery in found) == sorted(names)
    assert {(delivery.message.id, *delivery.message.extra) for delivery in found} == {(id_, header)}
    inbox.subscription_when_ready().close()
    for name in names:
        assert broker.delete(name, if_empty=False)
    assert inbox.states == []


LONG = "x" * 256


@pytest.mark.parametrize(
    "bad",
    [message(id="a"), message(id=LONG), message(id="a", extra={LONG: "x"})],
    ids=["queue", "id", "header"],
)
def test_a_longer_name_is_refused_and_stops_no_other_message(
    broker: Broker, queue: str, bad: Message
) -> None:
    good = Outgoing(queue=queue, message=message(id="b"))
    target = LONG if bad.id == "a" and not bad.extra else queue
    with pytest.raises(PublishFailed) as failed:
        broker.publish([Outgoing(queue=target, message=bad), good])
    assert list(failed.value.reasons) == [bad.id]
    assert [item.id for item in broker.peek(queue)] == ["b"]
