"""Replies between processes of one machine, as datagrams: no transaction is needed.

An address is the name of a socket of the receiver. One datagram carries several replies for one
address. They are lost if the receiver is gone or its socket buffer is full: a waiting sender then
reads the record of the call. The kernel reports the user of each sender; datagrams of other users
are dropped.
"""

import logging
import os
import socket
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from flowctl.base import decoding
from flowctl.broker.embedded.file import pack, unpack
from flowctl.errors import FlowError, Malformed
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import new_id

SCHEME = "datagram:"
MAX_SENT = 96 * 1024
"""Maximum bytes of the replies in one datagram."""
MAX_RECEIVED = 256 * 1024
_CREDENTIALS = struct.Struct("3i")
_SPACE = socket.CMSG_SPACE(_CREDENTIALS.size)
_Letters = list[tuple[bytes, bytes]]
_LETTERS = decoding.msgpack_decoder(_Letters)

_log = logging.getLogger(__name__)


class ReplyListener:
    """A socket of this process with a thread that reads it."""

    def __init__(self, path: Path, name: str) -> None:
        self._id = new_id()
        self._trusted_uids = {0, os.geteuid(), path.parent.stat().st_uid}
        self.on_replies: Callable[[Sequence[Message]], None] = _ignore
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self._socket.bind(_socket_address(self._id))
        self._closing = False
        self._thread = threading.Thread(target=self._run, name=f"{name}-answers", daemon=True)
        self._thread.start()

    @property
    def address(self) -> str:
        """The value for `reply_to`."""
        return SCHEME + self._id

    def close(self) -> None:
        """End the thread."""
        self._closing = True
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        if threading.current_thread() is not self._thread:
            self._thread.join(5.0)
        self._socket.close()

    def _run(self) -> None:
        while not self._closing:
            data, ancillary, _flags, _from = self._socket.recvmsg(MAX_RECEIVED, _SPACE)
            if data and any(
                _sender_uid(credentials) in self._trusted_uids for _, _, credentials in ancillary
            ):
                self._pass_to_callback(data)

    def _pass_to_callback(self, data: bytes) -> None:
        try:
            replies = [unpack(properties, body) for properties, body in _LETTERS.decode(data)]
        except (msgspec.DecodeError, Malformed) as error:
            _log.warning("unreadable reply: %s", error)
            return
        try:
            self.on_replies(replies)
        except Exception:  # noqa: BLE001 - the answers of all others must go on
            _log.exception("the callback for replies failed")


class ReplySender:
    """Sends replies."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Send replies to those addresses that belong to this broker."""
        by_address: dict[str, list[Message]] = {}
        for answer in answers:
            if answer.queue.startswith(SCHEME):
                by_address.setdefault(answer.queue, []).append(answer.message)
        for address, messages in by_address.items():
            for letters in _portions(messages):
                with suppress(OSError, ValueError):
                    place = _socket_address(address.removeprefix(SCHEME))
                    self._socket.sendto(msgspec.msgpack.encode(letters), place)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _portions(messages: Sequence[Message]) -> Iterator[_Letters]:
    """Yield the encoded replies in groups that each fill one datagram."""
    letters: _Letters = []
    size = 0
    for message in messages:
        with suppress(FlowError):
            letters.append((pack(message), message.body))
            size += len(letters[-1][0]) + len(message.body)
        if size > MAX_SENT:
            yield letters
            letters = []
            size = 0
    if letters:
        yield letters


def _socket_address(name: str) -> bytes:
    """Return the address of a listener's socket, in the abstract namespace."""
    return b"\0flowctl-answers-" + name.encode()


def _sender_uid(credentials: bytes) -> int:
    return int(_CREDENTIALS.unpack(credentials)[1]) if len(credentials) == _CREDENTIALS.size else -1


def _ignore(_answers: Sequence[Message]) -> None:
    """Drop replies until there is a listener."""
