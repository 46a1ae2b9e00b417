"""Numbered Unix sockets at which the workers of one agent reach each other.

User code may run as the same user, and must not get at the database this way. So both ends prove
that they know the URL of the database before they exchange anything else.
"""

import copyreg
import fcntl
import hashlib
import hmac
import io
import os
import pickle
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from psycopg2 import Binary

_PROTOCOL = "1"
"""Workers of different versions run side by side; they meet only if this is the same."""
_SIZE = struct.Struct("Q")
_PROOF = 32
"""Bytes of a challenge, and of its answer."""


class _Pickler(pickle.Pickler):
    dispatch_table = copyreg.dispatch_table | {
        memoryview: lambda view: (bytes, (view.tobytes(),)),
        Binary: lambda blob: (bytes, (blob.adapted,)),
    }


class WorkerChannel:
    """One end of a connection between two workers; its methods raise `OSError`."""

    def __init__(self, line: socket.socket) -> None:
        self._line = line
        self._reader = line.makefile("rb")

    def authenticate(self, key: bytes, timeout: float) -> None:
        """Exchange proofs of the key; they include both process IDs, so nobody can relay them."""
        self._line.settimeout(timeout)
        credentials = self._line.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        own_pid = struct.pack("i", os.getpid())
        peer_pid = credentials[:4]
        self._line.sendall(challenge := os.urandom(_PROOF))
        self._line.sendall(hmac.digest(key, own_pid + peer_pid + self._read(_PROOF), "sha256"))
        expected = hmac.digest(key, peer_pid + own_pid + challenge, "sha256")
        if not hmac.compare_digest(self._read(_PROOF), expected):
            raise PermissionError("not a worker of this database")

    def set_timeout(self, seconds: float | None) -> None:
        """Limit the following operations; after a timeout, the channel must be closed."""
        self._line.settimeout(seconds)

    def send(self, value: object) -> None:
        """Send a value."""
        frame = io.BytesIO()
        frame.seek(_SIZE.size)
        _Pickler(frame, 5).dump(value)
        view = frame.getbuffer()
        _SIZE.pack_into(view, 0, len(view) - _SIZE.size)
        self._line.sendall(view)

    def receive(self) -> Any:
        """Return the next value."""
        (size,) = _SIZE.unpack(self._read(_SIZE.size))
        return pickle.loads(self._read(size))

    def _read(self, size: int) -> bytes:
        if len(data := self._reader.read(size)) < size:
            raise ConnectionResetError("closed by the other worker")
        return data

    def interrupt(self) -> None:
        """Make all operations fail, also that of another thread."""
        with suppress(OSError):
            self._line.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close this end."""
        self._reader.close()
        self._line.close()


class WorkerSockets:
    """The sockets of those workers in a folder that have the same secret."""

    def __init__(self, folder: Path, secret: str) -> None:
        self._folder = folder
        self.key = hashlib.sha256(f"{_PROTOCOL} {secret}".encode(errors="replace")).digest()
        self._prefix = hashlib.sha256(self.key).hexdigest()[:4] + "-"

    def numbers(self) -> list[int]:
        """Return the numbers at which a worker may listen, in order."""
        endings = (path.name.removeprefix(self._prefix) for path in self._folder.glob("*"))
        return sorted(int(ending) for ending in endings if ending.isdigit())

    def connect(self, number: int, timeout: float) -> WorkerChannel | None:
        """Return a channel to the worker that has a number; None if none answers in time."""
        line = socket.socket(socket.AF_UNIX)
        channel = WorkerChannel(line)
        try:
            line.settimeout(timeout)
            with self._address(number) as address:
                line.connect(address)
            channel.authenticate(self.key, timeout)
        except OSError:
            channel.close()
            return None
        return channel

    def listen(self, number: int, stack: ExitStack) -> socket.socket:
        """Take a number until the stack is closed or this process ends, and return its socket.

        Raises:
            BlockingIOError: another worker has it.
            OSError: the folder is not writable.
        """
        self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        path = self._folder / f"{self._prefix}{number}"
        lock = stack.enter_context(path.with_suffix(".lock").open("ab"))
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        path.unlink(missing_ok=True)
        stack.callback(path.unlink, missing_ok=True)
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        with self._address(number) as address:
            listener.bind(address)
        listener.listen(socket.SOMAXCONN)
        return listener

    @contextmanager
    def _address(self, number: int) -> Iterator[str]:
        """Yield a short path: that of a socket may have only 107 bytes."""
        folder = os.open(self._folder, os.O_PATH | os.O_CLOEXEC)
        try:
            yield f"/proc/self/fd/{folder}/{self._prefix}{number}"
        finally:
            os.close(folder)
