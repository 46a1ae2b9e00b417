"""Receives the messages that senders offer to a session, and answers each offer once.

A sender that waits for the result hands its message directly to the consumer, to save the
transactions of a publish (`offer_sender.py`).

An accepted message is delivered before it is in the file. It is confirmed when the consumer replies
to it or acknowledges it. After `STORE_AFTER` it is written as a message that the session holds, and
confirmed then. If it is returned before, or the session ends, the connection is closed and the
sender publishes the message.
"""

import logging
import secrets
import select
import socket
import threading
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf
from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.broker.embedded import rows, sessions
from flowctl.broker.embedded.file import pack, unpack
from flowctl.broker.embedded.offer_sender import CONFIRMED, DECLINED, MAX_OFFERED, WRITING
from flowctl.broker.embedded.writer import Writer
from flowctl.errors import BrokerUnavailable, FlowError, Malformed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing

STORE_AFTER = 0.01
"""Seconds for which an accepted message stays in memory only."""
MAX_CONNECTIONS = 64
"""A further connection replaces the oldest idle one."""
_FIRST_NUMBER = 1 << 62
"""Offers are numbered from a random value above this, which the file's counter never reaches."""
_OFFER = decoding.msgpack_decoder(tuple[QueueName, bytes, bytes])

_log = logging.getLogger(__name__)


class Offer(Struct, eq=False):
    """An offered message."""

    number: int
    """The number of its delivery, and the ID of its row if it is written."""
    queue: QueueName
    message: Message
    properties: bytes
    connection: socket.socket | None
    """None when the offer was answered."""
    due: float = inf
    """When it is written to the file."""


class OfferReceiver:
    """`end` and `reply` may be called from any thread, all other methods by the delivery thread."""

    def __init__(self, writer: Writer, clock: Clock) -> None:
        self._writer = writer
        self._clock = clock
        self._lock = threading.RLock()
        self._session = 0
        self._listener: socket.socket | None = None
        self._connections: dict[int, socket.socket] = {}
        self._buffer = memoryview(bytearray(MAX_OFFERED))
        self._numbers = count(_FIRST_NUMBER + secrets.randbits(61))
        self._unanswered: dict[tuple[str, str], Offer] = {}
        """Accepted offers whose senders wait, by reply address and ID of the message."""
        self._unwritten: dict[int, Offer] = {}
        """Accepted offers that are neither acknowledged nor in the file, by number.

        Answered ones are never written.
        """

    def open(self, path: Path, session: int) -> None:
        """Listen for offers to a session; without a socket, senders publish all messages."""
        self._session = session
        try:
            self._listener = sessions.listen_for_offers(path, session)
        except OSError as error:
            _log.debug("no socket for offers: %s", error)

    def close(self) -> None:
        """Close all connections, and forget the offers."""
        with self._lock:
            for descriptor in list(self._connections):
                self._connections.pop(descriptor).close()
            self._unanswered.clear()
            self._unwritten.clear()
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def descriptors(self) -> list[int]:
        """Return the sockets to wait for."""
        if self._listener:
            return [self._listener.fileno(), *self._connections]
        return [*self._connections]

    def read(self, events: Mapping[int, int]) -> list[Offer]:
        """Return the new offers, given the result of `poll`; each must be accepted or declined."""
        if self._listener is not None and self._listener.fileno() in events:
            self._connect(self._listener)  # before reading, as it may close another connection
        offers = []
        for descriptor, event in events.items():
            if descriptor in self._connections and (offer := self._read(descriptor, event)):
                offers.append(offer)
        return offers

    def accept(self, offer: Offer) -> None:
        """Record that an offer is delivered now."""
        offer.due = self._clock.monotonic() + STORE_AFTER
        with self._lock:
            self._unanswered[_key(offer)] = self._unwritten[offer.number] = offer

    def decline(self, offer: Offer) -> None:
        """Let the sender publish the message."""
        self._answer(offer, DECLINED)

    def reply(self, replies: Sequence[Outgoing]) -> list[Outgoing]:
        """Send the replies whose senders wait for the answer to an offer; return the others."""
        others = []
        with self._lock:
            for reply in replies:
                offer = self._unanswered.get((reply.queue, reply.message.id))
                packet = _packet(reply.message) if offer else b""
                if not (offer and packet and self._answer(offer, packet)):
                    others.append(reply)
        return others

    def end(self, numbers: Iterable[int], *, is_acknowledged: bool) -> list[int]:
        """End the deliveries of offers that are only in memory; return the others."""
        others = []
        with self._lock:
            for number in numbers:
                if (offer := self._unwritten.pop(number, None)) is None:
                    others.append(number)
                else:
                    self._answer(offer, CONFIRMED if is_acknowledged else b"")
        return others

    def write_due(self, margin: float = 0.0) -> float:
        """Write the messages that are due within `margin` seconds; return when to call again."""
        limit = self._clock.monotonic() + margin
        due = inf
        with self._lock:  # so that an acknowledgement is submitted after the row
            for offer in list(self._unanswered.values()):
                if offer.due <= limit:
                    self._write(offer)
                due = min(due, offer.due)
        return due

    def write_all(self) -> None:
        """Write all messages that are only in memory and whose senders wait."""
        self.write_due(STORE_AFTER)

    def _write(self, offer: Offer) -> None:
        offer.due = inf
        del self._unwritten[offer.number]
        _send(offer.connection, WRITING)
        try:
            written = self._writer.submit(partial(_insert, self._session, offer))
        except BrokerUnavailable:
            self._answer(offer, b"")
        else:
            written.add_done_callback(partial(self._on_written, offer))

    def _on_written(self, offer: Offer, written: Future[bool]) -> None:
        self._answer(offer, CONFIRMED if written.exception() is None and written.result() else b"")

    def _answer(self, offer: Offer, packet: bytes) -> bool:
        """Answer an offer once; return whether the answer was sent.

        An empty `packet` ends the connection instead.
        """
        with self._lock:  # the descriptor must not be closed and reused meanwhile
            connection = offer.connection
            offer.connection = None
            if self._unanswered.get(key := _key(offer)) is offer:
                del self._unanswered[key]
            if packet and _send(connection, packet):
                return True
            if connection is not None:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            return False

    def _read(self, descriptor: int, event: int) -> Offer | None:
        connection = self._connections[descriptor]
        # A sender that has hung up publishes the message itself.
        if event & select.POLLHUP:
            self._disconnect(descriptor)
            return None
        try:
            packet = self._buffer[: connection.recv_into(self._buffer)]
            queue, properties, body = _OFFER.decode(packet)
            message = unpack(properties, body)
        except OSError, msgspec.DecodeError, Malformed:
            self._disconnect(descriptor)
            return None
        return Offer(next(self._numbers), queue, message, properties, connection)

    def _connect(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except BlockingIOError:
            return
        except OSError as error:  # as without free descriptors; it would stay readable
            _log.warning("no further offers are accepted: %s", error)
            listener.close()
            self._listener = None
            return

        connection.setblocking(False)
        self._connections[connection.fileno()] = connection

        if len(self._connections) > MAX_CONNECTIONS:
            with self._lock:
                busy = {offer.connection for offer in self._unanswered.values()}
            idle = (fd for fd, candidate in self._connections.items() if candidate not in busy)
            self._disconnect(next(idle))

    def _disconnect(self, descriptor: int) -> None:
        with self._lock:
            self._connections.pop(descriptor).close()


def _key(offer: Offer) -> tuple[str, str]:
    return offer.message.reply_to, offer.message.id


def _send(connection: socket.socket | None, packet: bytes) -> bool:
    try:
        return connection is not None and bool(connection.send(packet, socket.MSG_NOSIGNAL))
    except OSError:
        return False


def _packet(reply: Message) -> bytes:
    """Return the encoded reply; empty if it cannot be encoded."""
    try:
        return msgspec.msgpack.encode((pack(reply), reply.body))
    except FlowError:
        return b""


def _insert(session: int, offer: Offer, tx: rows.Transaction) -> bool:
    """Write an offer as held by the session; return False if the session or the queue is gone."""
    queue = tx.queue(offer.queue)
    if queue is None or not sessions.is_present(tx, session):
        return False
    message = offer.message
    new = rows.NewMessage(
        queue=offer.queue,
        message_id=message.id,
        properties=offer.properties,
        body=message.body,
    )
    rows.insert_held(tx, session, offer.number, queue, new)
    return True
