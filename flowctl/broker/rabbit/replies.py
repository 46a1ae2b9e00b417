"""Replies over RabbitMQ: sent directly to the requesting channel, without queue or confirm.

They use a separate channel, because an invalid address in a message closes it, which must not
affect publishing.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from flowctl.broker.properties import to_properties
from flowctl.broker.rabbit.amqp.codec import encode_publish, encode_route
from flowctl.broker.rabbit.amqp.wire import header_of
from flowctl.broker.rabbit.connection import RabbitConnection
from flowctl.broker.rabbit.loop import Loop
from flowctl.errors import FlowError
from flowctl.model.calls.messages import Message, Outgoing

ADDRESS = "amq.rabbitmq.reply-to"
NOWHERE = "_no-such-queue"
"""The queue, in any network, of the message that comes back with its sender's reply address.

No plug can have this name.
"""
MAX_WAITING = 1000
"""Maximum replies that wait for a connection; older ones are dropped."""

OnAnswers = Callable[[Sequence[Message]], None]
_EncodedReply = tuple[str, bytes, bytes]


class ReplySender:
    """Sends replies over a connection."""

    def __init__(self, loop: Loop, link: RabbitConnection) -> None:
        self._loop = loop
        self._link = link
        self._waiting: deque[_EncodedReply] = deque(maxlen=MAX_WAITING)
        self._channel: Any = None
        self._opening = False
        link.on_up.append(lambda _connection: self._pump())
        link.on_down.append(lambda _why: self._lose())

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Send replies soon; thread-safe."""
        replies = [reply for answer in answers if (reply := _encode_reply(answer))]
        self._loop.call(lambda: self._accept(replies))

    def _accept(self, replies: Sequence[_EncodedReply]) -> None:
        self._waiting.extend(replies)
        self._link.open()
        self._pump()

    def _pump(self) -> None:
        connection = self._link.connection
        if not self._waiting or connection is None or not connection.is_open:
            return

        if self._link.blocked:
            self._waiting.clear()
        elif self._channel is not None:
            replies = list(self._waiting)
            number = self._channel.channel_number
            self._waiting.clear()
            connection.emit(
                b"".join(_encode_frames(number, reply, connection) for reply in replies)
            )
        elif not self._opening:
            self._opening = True
            connection.channel(on_open_callback=self._on_opened)

    def _on_opened(self, channel: Any) -> None:
        self._opening = False
        self._channel = channel
        channel.add_on_close_callback(self._on_closed)
        self._pump()

    def _on_closed(self, channel: Any, _error: Exception) -> None:
        if channel is self._channel:
            self._lose()

    def _lose(self) -> None:
        self._channel = None
        self._opening = False


def _encode_reply(answer: Outgoing) -> _EncodedReply | None:
    try:
        header = header_of(to_properties(answer.message), mode=1)
    except FlowError:
        return None
    return answer.queue, header, answer.message.body


def _encode_frames(channel: int, reply: _EncodedReply, connection: Any) -> bytes:
    address, header, body = reply
    route = encode_route(channel, "", address, mandatory=False)
    return encode_publish(channel, route, header, body, connection.body_limit)
