"""mypy refuses one kind of address where another is expected; each ignore must be needed."""

from typing import assert_type

from flowctl.broker.base import Broker, Depth
from flowctl.model.addresses import (
    Address,
    QueueName,
    SocketName,
    dead_queue,
    network_in,
    network_of,
    processor_of,
    queue_of,
    split_queue,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.networks.flow import Plug, PlugSpec, Socket
from flowctl.model.summaries import QueueRow
from flowctl.state.store import Store


def fields_have_their_kinds(socket: Socket, plug: Plug, call: Call, held: HeldCall) -> None:
    assert_type(socket.name, SocketName)
    assert_type(socket.address, Address)
    assert_type(socket.queue, QueueName)
    assert_type(plug.queue, QueueName)
    assert_type(plug.spec.target, SocketName | Address)
    assert_type(call.socket, SocketName)
    assert_type(split_queue(held.socket), tuple[str, SocketName])


def splitting_another_kind_is_refused(socket: Socket, call: Call, held: HeldCall) -> None:
    processor_of(held.socket)  # type: ignore[arg-type]
    network_of(call.socket)  # type: ignore[arg-type]
    network_of(socket.address)  # type: ignore[arg-type]
    network_in(socket.queue)  # type: ignore[arg-type]
    network_of("shop.price.total")  # type: ignore[arg-type]


def building_from_another_kind_is_refused(socket: Socket, plug: Plug, message: Message) -> None:
    queue_of(socket.network, socket.queue)  # type: ignore[arg-type]
    queue_of(plug.network, plug.spec.target)  # type: ignore[arg-type]
    dead_queue(socket.name)  # type: ignore[arg-type]
    Outgoing(queue=socket.address, message=message)  # type: ignore[arg-type]
    PlugSpec(source=socket.name, target=socket.queue)  # type: ignore[arg-type]


def the_broker_takes_only_queues(broker: Broker, socket: Socket, row: QueueRow) -> None:
    assert_type(broker.depth([row.name]), dict[QueueName, Depth])
    broker.peek(socket.name)  # type: ignore[arg-type]
    broker.move(socket.queue, socket.address)  # type: ignore[arg-type]
    broker.purge("shop.price.total")  # type: ignore[arg-type]


def repositories_take_their_kinds(store: Store, socket: Socket) -> None:
    store.timers.remove(socket.address)  # type: ignore[arg-type]
    store.traffic.joins.piles(socket=socket.name)  # type: ignore[arg-type]
    store.call_samples.longest(socket.network, socket.queue)  # type: ignore[arg-type]
    store.renaming.users(socket.queue)  # type: ignore[arg-type]
    store.scheduling.last_fire(socket.name)  # type: ignore[arg-type]
