"""A pika connection whose message contents bypass pika, and that can be aborted.

pika exchanges bytes through an interface for I/O services (`pika.adapters.utils.nbio_interface`). A
`Stream` between it and the socket extracts deliveries and returned messages, and adds publishes. So
neither an unusual header nor a delivery to a cancelled consumer can get lost in pika, and a content
costs a tenth of the CPU time.
"""

import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from pika import BasicProperties, SelectConnection, URLParameters
from pika.adapters.utils.nbio_interface import AbstractStreamProtocol
from pika.adapters.utils.selector_ioloop_adapter import SelectorIOServicesAdapter
from pika.exceptions import AMQPConnectionError

from flowctl.broker.rabbit.amqp.channel_limits import ChannelLimits
from flowctl.broker.rabbit.amqp.codec import (
    Confirm,
    Contents,
    Delivered,
    Returned,
    decode_confirm,
    decode_delivery,
    encode_properties,
    frame_end,
)

PERSISTENT = 2
"""The delivery mode of durable messages."""
_CHUNK = 100_000
"""Maximum bytes of one read; for more, `recv` may map and unmap memory at each call."""
OnContent = Callable[[Delivered | Returned], None]
OnConfirm = Callable[[Confirm], None]


class Connection(SelectConnection):
    """A connection to RabbitMQ; contents are passed to the reader of their channel."""

    def __init__(
        self, parameters: URLParameters, io: Any, limits: ChannelLimits, **callbacks: Any
    ) -> None:
        self.limits = limits
        self.granted_channels = 0
        """How many channels were open at the last request for one."""
        self.readers: dict[int, OnContent] = {}
        """Reader of the contents by channel; those of other channels are dropped."""
        self.confirmed: dict[int, OnConfirm] = {}
        """Reader of the confirms by channel; pika gets those of other channels."""
        self.services = Services(io, self.readers, self.confirmed, self._count_received)
        super().__init__(parameters, custom_ioloop=self.services, **callbacks)

    def channel(self, channel_number: int | None = None, on_open_callback: Any = None) -> Any:
        """Open a channel."""
        self.granted_channels = sum(channel.is_open for channel in self._channels.values())
        return super().channel(channel_number, on_open_callback)

    def read(
        self, channel: Any, on_content: OnContent, on_confirm: OnConfirm | None = None
    ) -> None:
        """Pass the contents, and perhaps the confirms, received on a channel until it is closed."""
        number = channel.channel_number
        if number not in self.readers:
            channel.add_on_close_callback(lambda *_: self._ignore(number))
        self.readers[number] = on_content
        if on_confirm is not None:
            self.confirmed[number] = on_confirm

    def _ignore(self, number: int) -> None:
        self.readers.pop(number, None)
        self.confirmed.pop(number, None)

    def emit(self, frames: bytes) -> None:
        """Send complete frames; only while the connection is open."""
        self.services.stream.write(frames)

    @property
    def body_limit(self) -> int:
        """Maximum bytes of a body in one frame."""
        return int(self.params.frame_max) - 8

    @property
    def usable_channels(self) -> int:
        """How many channels to use; the rest of the server's limit is for those that close."""
        return min(3 * int(self.params.channel_max) // 4, self.limits.channels)

    @property
    def is_short_of_channels(self) -> bool:
        """Whether all usable channels are in use."""
        return len(self._channels) >= self.usable_channels

    def abort(self, why: str) -> None:
        """Close the connection without notifying the broker."""
        self.services.stream.abort(why)

    def _count_received(self, size: int) -> None:
        """Count received bytes: pika closes a connection that seems silent, and sees only some."""
        self.bytes_received += size


class Stream(AbstractStreamProtocol):
    """Passes everything but contents and confirms to pika."""

    def __init__(
        self,
        readers: Mapping[int, OnContent],
        confirmed: Mapping[int, OnConfirm],
        on_received: Callable[[int], None],
    ) -> None:
        self.pika: Any = None
        self.transport: Any = None
        self.socket: socket.socket | None = None
        """The socket if it is not encrypted: then `read` and `write` use it directly."""
        self._readers = readers
        self._confirmed = confirmed
        self._count_received = on_received
        self._contents = Contents()
        self._came = b""
        """Received but unprocessed data: the start of a frame or of a short delivery."""
        self._why: Exception | None = None

    def abort(self, why: str) -> None:
        """Close the connection; pika sees a lost one."""
        self._end(AMQPConnectionError(why))

    def _end(self, error: Exception) -> None:
        self.socket = None
        if self.transport is not None:
            self._why = error
            self.transport.abort()

    def connection_made(self, transport: Any) -> None:
        """Store the transport."""
        self.transport = transport
        self.pika.connection_made(transport)

    def connection_lost(self, error: BaseException | None) -> None:
        """Report the error to pika."""
        self.transport = self.socket = None
        self.pika.connection_lost(error or self._why)

    def write(self, frames: bytes) -> None:
        """Send frames now as far as the socket accepts them, and the rest as soon as it does.

        pika first waits until the socket is writable, which delays each message by one pass of the
        loop.
        """
        if self.socket is not None and not self.transport.get_write_buffer_size():
            try:
                frames = frames[self.socket.send(frames) :]
            except OSError as error:  # full, or broken: then pika gets the same error
                if error.errno is None:  # of a signal handler: they may have been sent
                    raise
        if frames:
            self.transport.write(frames)
            if not self.transport.get_write_buffer_size():
                # The connection is ending, and nothing may follow a part of a frame.
                self.socket = None

    def read(self, by_pika: Callable[[], object]) -> None:
        """Receive what the socket has; `by_pika` does it for encrypted ones, and at their end.

        pika reads until the socket is empty. A thread that was woken by a content would run during
        that last call, and find the loop busy.
        """
        try:
            if self.socket is not None and (data := self.socket.recv(_CHUNK)):
                self.data_received(data)
                return
        except BlockingIOError:
            return
        except Exception as error:  # noqa: BLE001 - it ends the connection, as in pika
            self._end(error)
            return
        by_pika()

    def eof_received(self) -> Any:
        """Let pika decide."""
        return self.pika.eof_received()

    def pause_writing(self) -> None:
        """Tell pika that the send buffer is full."""
        self.pika.pause_writing()

    def resume_writing(self) -> None:
        """Tell pika that the send buffer has room."""
        self.pika.resume_writing()

    def data_received(self, data: bytes) -> None:
        """Extract the contents, and pass the frames between them to pika, in order."""
        self._count_received(len(data))
        data = self._came + data if self._came else data

        # `at` is the next frame; the bytes from `done` to `at` are frames that pika has yet to get.
        at = done = 0
        try:
            while at < len(data) and (decoded := self._next(data, at)):
                content, end = decoded
                if content is not False:
                    start = done
                    done = end
                    if start < at:
                        self.pika.data_received(data[start:at])
                    if isinstance(content, Confirm):
                        if on_confirm := self._confirmed.get(content.channel):
                            on_confirm(content)
                    elif content is not True and (reader := self._readers.get(content.channel)):
                        reader(content)
                at = end

            start = done
            done = at
            if start < at:
                self.pika.data_received(data[start:at])
        finally:
            self._came = data[done:]

    def _next(
        self, data: bytes, at: int
    ) -> tuple[Delivered | Returned | Confirm | bool, int] | None:
        """Return the content or confirm at an offset, and its end; None if it is incomplete.

        Instead of a content, True is a part of one, and False a frame for pika.
        """
        whole = decode_delivery(data, at)
        if isinstance(whole, tuple):
            return whole
        if whole or not (end := frame_end(data, at)):
            return None
        confirm = decode_confirm(data, at)
        if confirm is not None and confirm.channel in self._confirmed:
            return confirm, end
        return self._contents.take(data, at, end), end


class Services(SelectorIOServicesAdapter):
    """The I/O services of pika, with a `Stream` between pika and its socket."""

    def __init__(
        self,
        io: Any,
        readers: Mapping[int, OnContent],
        confirmed: Mapping[int, OnConfirm],
        on_received: Callable[[int], None],
    ) -> None:
        super().__init__(io)
        self._made_with = readers, confirmed, on_received
        self.stream = Stream(*self._made_with)

    def set_reader(self, fd: int, on_readable: Callable[[], object]) -> None:
        """Let the stream receive from a socket when it is readable."""
        super().set_reader(fd, partial(self.stream.read, on_readable))

    def create_streaming_connection(
        self,
        protocol_factory: Callable[[], Any],
        sock: Any,
        on_done: Callable[[Any], None],
        ssl_context: Any = None,
        server_hostname: str | None = None,
    ) -> Any:
        """Connect pika to an open socket."""

        def between() -> Stream:
            self.stream = Stream(*self._made_with)
            self.stream.pika = protocol_factory()
            self.stream.socket = None if ssl_context else sock
            return self.stream

        def on_result(result: Any) -> None:
            # The caller expects the protocol that it created.
            failed = isinstance(result, BaseException)
            on_done(result if failed else (result[0], result[1].pika))

        return super().create_streaming_connection(
            between, sock, on_result, ssl_context=ssl_context, server_hostname=server_hostname
        )


def header_of(properties: BasicProperties | dict[str, Any], mode: int = PERSISTENT) -> bytes:
    """Encode the properties of a message."""
    if isinstance(properties, dict):
        try:
            return encode_properties(properties, mode)
        except TypeError:
            properties = BasicProperties(delivery_mode=mode, **properties)
    return b"".join(properties.encode())
