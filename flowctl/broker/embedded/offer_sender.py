"""Offers a message directly to the only consumer of its queue, and waits for the answer.

A short call then needs no transaction of the broker. The sender stays responsible until the
consumer answers: with the reply, with a confirm, or with a refusal. `offer_receiver` is the other
end.
"""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.base.clock import Clock, until_deadline
from flowctl.broker.embedded import sessions
from flowctl.broker.embedded.file import pack, unpack
from flowctl.broker.embedded.reader import Reader
from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing

CONFIRMED, DECLINED = b"confirmed", b"declined"
"""Answers of the consumer; any other answer is the reply."""
WRITING = b"writing"
"""Precedes the answer while the consumer writes the message, which may be as slow as a publish."""
MAX_OFFERED = 64 * 1024
"""Maximum bytes of an offer."""
OFFER_TIMEOUT = 0.5
"""Seconds that the consumer has for its answer."""
BUSY_PAUSE = 0.05
"""Seconds without offers after one was declined."""
CACHED_FOR = 1.0
"""Seconds for which a queue's consumer is remembered, or that it has none that accepts offers."""
MAX_IDLE = 16
"""Unused connections that are kept open."""
_MAX_ANSWER = 4 * MAX_OFFERED
_REPLY = decoding.msgpack_decoder(tuple[bytes, bytes])


class _OfferConnection:
    """A connection to a session, for one offer at a time."""

    def __init__(self, path: Path, session: int) -> None:
        self.session = session
        self._buffer = memoryview(bytearray(_MAX_ANSWER))
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.socket.settimeout(OFFER_TIMEOUT)
        try:
            with sessions.offer_address(path, session) as address:
                self.socket.connect(address)
        except OSError:
            self.socket.close()
            raise

    def answer(self) -> bytes:
        """Return the answer of the consumer; empty if it ended or did not answer in time."""
        if (answer := self._receive()) == WRITING:
            # Half of the time is left for publishing the message.
            self.socket.settimeout(max(OFFER_TIMEOUT, min(sessions.LEASE, until_deadline() / 2)))
            answer = self._receive()
            self.socket.settimeout(OFFER_TIMEOUT)
        return answer

    def _receive(self) -> bytes:
        try:
            return bytes(self._buffer[: self.socket.recv_into(self._buffer)])
        except OSError:
            return b""


class OfferSender:
    """Used by any number of threads."""

    def __init__(self, path: Path, reader: Reader, clock: Clock) -> None:
        self._path = path
        self._reader = reader
        self._clock = clock
        self._consumers: dict[QueueName, tuple[int, float]] = {}
        """By queue: the session that gets offers, or 0, and the time until which that holds."""
        self._idle: list[_OfferConnection] = []
        self._lock = threading.Lock()

    def offer(self, outgoing: Outgoing, on_reply: Callable[[Message], None]) -> Outgoing | None:
        """Do as `Broker.offer` describes."""
        queue = outgoing.queue
        packet = _packet(outgoing) if until_deadline() > 2 * OFFER_TIMEOUT else b""
        if not packet or not (session := self._consumer(queue)):
            return outgoing

        try:
            answer = self._exchange(session, packet)
        except OSError:  # it was not sent
            self._pause(queue, BUSY_PAUSE)
            return outgoing

        if not answer:
            self._pause(queue, CACHED_FOR)
            return outgoing.as_repeat()
        if answer == DECLINED:
            self._pause(queue, BUSY_PAUSE)
            return outgoing
        if answer != CONFIRMED:
            on_reply(unpack(*_REPLY.decode(answer)))
        return None

    def close(self) -> None:
        """Close the connections."""
        with self._lock:
            while self._idle:
                self._idle.pop().socket.close()

    def _consumer(self, queue: QueueName) -> int:
        """Return the session that gets the offers for a queue; 0 if there is none."""
        session, until = self._consumers.get(queue, (0, 0.0))
        if (now := self._clock.monotonic()) >= until:
            session = 0
            with suppress(FlowError):  # publishing reports it
                session = self._reader.run(partial(sessions.only_consumer, queue=queue))
            self._consumers[queue] = session, now + CACHED_FOR
        return session

    def _pause(self, queue: QueueName, seconds: float) -> None:
        self._consumers[queue] = 0, self._clock.monotonic() + seconds

    def _exchange(self, session: int, packet: bytes) -> bytes:
        connection = self._take(session) or _OfferConnection(self._path, session)
        answer = b""
        try:
            connection.socket.send(packet, socket.MSG_NOSIGNAL)
            answer = connection.answer()
        finally:
            if answer:
                self._keep(connection)
            else:  # a late answer must not be taken for that of the next offer
                connection.socket.close()
        return answer

    def _take(self, session: int) -> _OfferConnection | None:
        """Remove and return an idle connection to a session, if there is one."""
        with self._lock:
            for index, connection in enumerate(self._idle):
                if connection.session == session:
                    return self._idle.pop(index)
        return None

    def _keep(self, connection: _OfferConnection) -> None:
        with self._lock:
            self._idle.insert(0, connection)
            if len(self._idle) > MAX_IDLE:
                self._idle.pop().socket.close()


def _packet(outgoing: Outgoing) -> bytes:
    """Return the encoded offer; empty if the message must be published.

    Messages that may have duplicates are not offered: a worker acknowledges the second copy at
    once, which would confirm it while the first is only in memory.
    """
    message = outgoing.message
    if message.keyed or message.again or len(message.body) > MAX_OFFERED:
        return b""
    try:
        packet = msgspec.msgpack.encode((outgoing.queue, pack(message), message.body))
    except FlowError:  # publishing reports it
        return b""
    return packet if len(packet) <= MAX_OFFERED else b""
