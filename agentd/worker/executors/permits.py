"""Permits by which calls queued in an executor can be recalled.

A pipe holds one byte for each call that was sent. The kernel gives each byte to one reader: to the
executor, which then starts the call, or to the worker, which then knows that the call has not
started and never will. The frames of recalled calls are still in the socket, so a byte of another
kind is written for each, which makes the executor drop it.
"""

from __future__ import annotations

import os

RUN = b"R"
DROP = b"D"
_MOST = 65536


class Permits:
    """The worker's end of the pipe; calls are started, or dropped, in the order of their frames."""

    def __init__(self) -> None:
        self.theirs, self._write = os.pipe()
        # A separate file description: the executor must not inherit O_NONBLOCK.
        place = f"/proc/self/fd/{self.theirs}"
        how = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
        try:
            self._read = os.open(place, how)
        except OSError:  # no descriptors
            os.close(self.theirs)
            os.close(self._write)
            raise
        os.set_blocking(self._write, False)

    def hand_over(self) -> None:
        """Close the executor's end after it was inherited."""
        os.close(self.theirs)

    def give(self, count: int) -> None:
        """Allow the executor to start `count` more calls."""
        os.write(self._write, RUN * count)

    def take_back(self, most: int) -> int:
        """Take back the permits of up to `most` last calls and return how many."""
        try:
            left = os.read(self._read, _MOST)
        except BlockingIOError:
            return 0
        taken = min(left.count(RUN), most)
        # Permits match frames by order, so those of the last calls must be replaced.
        os.write(self._write, DROP.join(left.rsplit(RUN, taken)))
        return taken

    def close(self) -> None:
        """Close the pipe."""
        os.close(self._read)
        os.close(self._write)
