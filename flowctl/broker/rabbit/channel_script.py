"""Scripts: dialogues with the broker on a separate channel, written as generators.

A script yields steps and receives the answers of the broker. RabbitMQ reports an error by closing
the channel: the script then gets the exception at its `yield`, and continues with a new channel. So
a failed request never affects other channels.
"""

from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future
from typing import Any

from pika.exceptions import AMQPError, ChannelClosedByBroker
from pika.frame import Method
from pika.spec import Basic, Queue

from flowctl.broker.rabbit.arguments import permission_error
from flowctl.broker.rabbit.connection import RabbitConnection, refusal_of
from flowctl.broker.rabbit.loop import Loop, wait_for
from flowctl.errors import BrokerUnavailable

Step = Callable[[Any, Callable[..., None]], None]
"""Sends a request on a channel and passes the answer to a callback."""
type Script[T] = Generator[Step, Any, T]


class ScriptRunner:
    """Runs one script in the loop's thread and passes its result or exception to `done`."""

    def __init__(
        self, connection: Any, script: Script[Any], done: Callable[[Any, Exception | None], None]
    ) -> None:
        self._connection = connection
        self._script = script
        self._done = done
        self._channel: Any = None
        self._left: list[Any] = []
        self._waiting = False
        self._ended = False
        self._go(lambda: next(script))

    def _go(self, resume: Callable[[], Step]) -> None:
        """Resume the script and send its next request, or end it with its result or error."""
        self._waiting = False
        try:
            self._request(resume())
        except StopIteration as end:
            self._end(end.value, None)
        except Exception as error:  # noqa: BLE001 - handed to whoever waits
            self._end(None, error)

    def _request(self, step: Step) -> None:
        self._waiting = True
        if step is leave_channel:
            self._left.append(self._channel)
            self._channel = None

        if self._channel is not None and self._channel.is_open:
            step(self._channel, self._on_answer)
            return
        self._channel = self._connection.channel(
            on_open_callback=lambda channel: self._on_opened(channel, step)
        )
        self._channel.add_on_close_callback(self._on_closed)

    def _on_opened(self, channel: Any, step: Step) -> None:
        try:
            step(channel, self._on_answer)
        except AMQPError as error:
            self._throw(error)

    def _on_answer(self, *answer: Any) -> None:
        if self._waiting:
            self._go(lambda: self._script.send(answer))

    def _on_closed(self, channel: Any, error: Exception) -> None:
        if channel is self._channel and self._waiting:
            self._channel = None
            self._throw(error)

    def _throw(self, error: Exception) -> None:
        if isinstance(error, ChannelClosedByBroker) and self._connection.is_open:
            self._go(lambda: self._script.throw(error))
        else:
            self._script.close()
            self._end(None, BrokerUnavailable(f"the connection was lost: {error}"))

    def _end(self, value: Any, error: Exception | None) -> None:
        if self._ended:
            return
        self._ended = True
        for channel in (*self._left, self._channel):
            if channel is not None and channel.is_open and self._connection.is_open:
                channel.close()
        self._done(value, error)


def run[T](loop: Loop, link: RabbitConnection, script: Script[T], timeout: float) -> T:
    """Run a script to its end; call it from any thread but the loop's.

    Raises:
        BrokerUnavailable: there is no connection, or no answer within `timeout`.
    """
    link.wait(timeout)
    answer: Future[T] = Future()

    def on_done(value: T, error: Exception | None) -> None:
        if error is not None:
            answer.set_exception(translate_error(error))
        else:
            answer.set_result(value)

    def begin() -> None:
        if link.connection is None:
            answer.set_exception(link.error())
        else:
            ScriptRunner(link.connection, script, on_done)

    loop.call(begin)
    return wait_for(answer, timeout)


def together[T](scripts: Sequence[Script[T]]) -> Script[list[T]]:
    """Run one or more scripts at once, on separate channels; return the results in any order.

    When all have ended, the first error is raised.
    """
    ends: list[tuple[T, Exception | None]] = []

    def start(channel: Any, callback: Callable[..., None]) -> None:
        def on_done(value: T, error: Exception | None) -> None:
            ends.append((value, error))
            if len(ends) == len(scripts):
                callback()

        for script in scripts:
            ScriptRunner(channel.connection, script, on_done)

    yield start
    for _, error in ends:
        if error is not None:
            raise error
    return [value for value, _ in ends]


def translate_error(error: Exception) -> Exception:
    """Return the error for callers: exceptions of pika stay in this package."""
    if not isinstance(error, AMQPError):
        return error
    if refusal := refusal_of(error):
        return permission_error(refusal)
    unavailable = BrokerUnavailable(f"the broker refused the operation: {error}")
    unavailable.__cause__ = error
    return unavailable


def leave_channel(_channel: Any, callback: Callable[..., None]) -> None:
    """Continue on a new channel; the present one stays open until `close` or the script's end."""
    callback()


def close(left: Any) -> Step:
    """Close a channel that the script has left, which returns its deliveries."""

    def send(_channel: Any, callback: Callable[..., None]) -> None:
        left.add_on_close_callback(callback)
        left.close()

    return send


def consume(queue: str, tag: str, prefetch: int) -> Step:
    """Start a consumer and answer with its channel; that is closed with 403 without permission.

    pika must not know the consumer: it would cancel it before it closes the channel.
    """

    def send(channel: Any, callback: Callable[..., None]) -> None:
        channel.add_callback(lambda _: None, [Basic.QosOk])
        channel.add_callback(lambda _: callback(channel), [Basic.ConsumeOk])

        methods = Basic.Qos(prefetch_count=prefetch), Basic.Consume(queue=queue, consumer_tag=tag)
        frames = (Method(channel.channel_number, method).marshal() for method in methods)
        channel.connection.emit(b"".join(frames))

    return send


def ignore_delivery(*_delivery: Any) -> None:
    """Do nothing: deliveries of the channel are read from its connection."""


def passive(queue: str) -> Step:
    """Return the counts of a queue; the channel is closed with 404 if it is missing."""
    return lambda channel, callback: channel.queue_declare(queue, passive=True, callback=callback)


def passives(queues: Sequence[str], on_counts: Callable[[Any], None]) -> Step:
    """Send `passive` for several queues in one write, and pass on each answer in their order.

    pika would wait for each answer, which costs both sides a wake-up. RabbitMQ handles the requests
    of a channel in order, and ignores those after an error.
    """

    def send(channel: Any, callback: Callable[..., None]) -> None:
        number = channel.channel_number
        unanswered = len(queues)

        def on_answer(frame: Any) -> None:
            nonlocal unanswered
            on_counts(frame)
            unanswered -= 1
            if not unanswered:
                channel.callbacks.remove(number, Queue.DeclareOk, on_answer)
                callback()

        requests = [Method(number, Queue.Declare(queue=queue, passive=True)) for queue in queues]
        frames = b"".join(request.marshal() for request in requests)
        channel.add_callback(on_answer, [Queue.DeclareOk], one_shot=False)
        channel.connection.emit(frames)

    return send


def declare_queue(queue: str, arguments: dict[str, Any]) -> Step:
    """Declare a durable queue; the channel is closed with 406 if it exists with other arguments."""
    return lambda channel, callback: channel.queue_declare(
        queue, durable=True, arguments=arguments, callback=callback
    )


def pause(seconds: float) -> Step:
    """Wait for `seconds`."""
    return lambda channel, callback: channel.connection.ioloop.call_later(seconds, callback)


def declare_exchange(name: str, kind: str, arguments: dict[str, Any] | None = None) -> Step:
    """Declare a durable exchange."""
    return lambda channel, callback: channel.exchange_declare(
        name, kind, durable=True, arguments=arguments, callback=callback
    )


def bind(queue: str, exchange: str, routing_key: str) -> Step:
    """Bind a queue to an exchange; the channel is closed with 404 if either is not there."""
    return lambda channel, callback: channel.queue_bind(
        queue, exchange, routing_key=routing_key, callback=callback
    )
