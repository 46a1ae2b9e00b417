"""Wakes a thread that waits for descriptors; `flowctl.base.system.wakeup` wakes other processes."""

import signal
import socket


class Waker:
    """A descriptor that becomes readable when another thread, or a signal, wakes its owner."""

    def __init__(self) -> None:
        # Sockets, not bare descriptors: a `wake` after `close` must not write to a reused number.
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)

    def fileno(self) -> int:
        """Return the descriptor to wait for."""
        return self._reader.fileno()

    def wake(self) -> None:
        """Make the descriptor readable.

        It never blocks, and is safe in any thread and in signal handlers.
        """
        try:
            self._writer.send(b"\0")
        except OSError:  # full: a wake-up is pending already; closed: the owner has ended
            return

    def wake_on_signals(self) -> None:
        """Also wake for each signal that has a handler; call it from the main thread."""
        signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)

    def drain(self) -> bytes:
        """Consume pending wake-ups once the descriptor is readable.

        Each byte is 0 or the number of a signal.
        """
        return self._reader.recv(4096)

    def close(self) -> None:
        """Release the descriptors; `wake` has no effect from now on."""
        self._writer.close()
        self._reader.close()
