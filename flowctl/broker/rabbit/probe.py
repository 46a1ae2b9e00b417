"""Checks whether RabbitMQ accepts messages: a resource alarm (memory, disk) blocks publishers.

The server announces an alarm (`connection.blocked`) only to publishing connections. So one byte is
published to a missing queue, which drops it. During an alarm the server stops reading after the
header of that message, and announces the alarm instead of confirming.

`refusals` finds the permissions that an account lacks, by trying each operation. `by_network` means
that the account may use only the exchanges of networks, not the default exchange. Its byte goes to
the exchange `PROBE`. If that is missing, the error "not found" takes the place of the confirmation.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any

from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.arguments import PROBE, permission_error
from flowctl.broker.rabbit.channel_script import (
    Script,
    ScriptRunner,
    close,
    consume,
    leave_channel,
    translate_error,
)
from flowctl.broker.rabbit.connection import RabbitConnection, is_missing, refusal_of
from flowctl.broker.rabbit.loop import Loop, wait_for
from flowctl.broker.rabbit.topology import declare
from flowctl.errors import BrokerDenied, QueueMismatch


def publish_probe(*, by_network: bool = False) -> Script[None]:
    """Publish a byte and wait until it is confirmed."""
    try:
        yield partial(_publish, PROBE if by_network else "")
    except ChannelClosedByBroker as error:
        # "Not found" is a success: the broker has processed the message.
        if not is_missing(error):
            raise


def refusals(queues: Sequence[QueueSpec], *, by_network: bool) -> Script[list[BrokerDenied]]:
    """Check each permission that flowctl needs; return the refusals."""
    denials: dict[str, BrokerDenied] = {}
    # One script for each queue, so that a refusal hides no other. The empty list declares only
    # what all queues share, such as `flowctl.due`.
    specs = [[], *([queue] for queue in queues)]
    scripts = [
        publish_probe(by_network=by_network),
        *(declare(selected, by_network=by_network) for selected in specs),
    ]

    for script in [*scripts, *(_try_consuming(queue.name) for queue in queues)]:
        try:
            yield from script
        except ChannelClosedByBroker as error:
            if refusal := refusal_of(error):
                denials[refusal] = permission_error(refusal)
        except BrokerDenied as error:
            denials[error.message] = error
        except QueueMismatch:
            continue  # it exists, and may be declared

    return list(denials.values())


def _try_consuming(queue: str) -> Script[None]:
    (channel,) = yield consume(queue, "probe", 1)
    yield leave_channel
    yield close(channel)


def _publish(exchange: str, channel: Any, callback: Callable[..., None]) -> None:
    channel.confirm_delivery(callback)
    channel.basic_publish(exchange, PROBE, b"?")


def block_reason(loop: Loop, link: RabbitConnection, timeout: float, *, by_network: bool) -> str:
    """Return why the broker accepts no messages, as reported by it; empty if it accepts them.

    Raises:
        BrokerUnavailable: there is no connection, or no answer within `timeout`.
        BrokerDenied: this user may not publish to queues.
    """
    link.wait(timeout)
    answer: Future[str] = Future()

    def on_done(_value: Any = None, error: Exception | None = None) -> None:
        if answer.done():
            return
        if error is not None:
            answer.set_exception(translate_error(error))
        else:
            answer.set_result(link.blocked)

    def begin() -> None:
        if link.connection is None:
            on_done(error=link.error())
        elif link.blocked:
            on_done()
        else:
            link.on_blocked.append(on_done)
            ScriptRunner(link.connection, publish_probe(by_network=by_network), on_done)

    loop.call(begin)
    try:
        return wait_for(answer, timeout)
    finally:
        loop.call(lambda: link.on_blocked.remove(on_done) if on_done in link.on_blocked else None)
