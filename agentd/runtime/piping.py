"""A running program with pipes, and the order in which it reads and writes."""

from __future__ import annotations

import fcntl
import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from typing import Any

_CHUNK = 64 << 10
_MOST_READ = 16
"""Maximum chunks of stderr that are read at once: a program may write endlessly."""
_SET_SIZE = 1031  # F_SETPIPE_SZ, which Python names from 3.10 on
_PAGE = 4096
_READS_INPUT = (["0", "0x0"], ["63", "0x0"])
"""`read(0, ...)` in /proc/PID/syscall, on x86-64 and on arm64."""
_PAUSE = 0.001
_LAUNCHER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "executor.py")


class Program:
    """A program in a separate process group, which ends with this process.

    The pipe to its stdin holds one page, so it becomes writable again only when the program has
    read what was sent. An edge-triggered epoll reports this and the arrival of output in the order
    in which they happened: that shows which output was written before a line was read.
    """

    def __init__(self, command: list[str], limit: int, python: list[str]) -> None:
        # The launcher makes a group, ties it to our life, and becomes the program.
        arguments = [*python, "-S", _LAUNCHER, "exec", str(os.getpid()), *command]
        env = {"PYTHONUNBUFFERED": "1", **os.environ}  # else Python keeps back what it prints
        pipe = subprocess.PIPE
        process: Any = subprocess.Popen(
            arguments, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, env=env
        )
        self._process = process
        self._limit = limit or sys.maxsize
        self._stdin = process.stdin
        self._stdout = process.stdout
        self._stderr = process.stderr
        self._shows_reading = _shrink_pipe(self._stdin.fileno())
        self._events = select.epoll()
        self._events.register(self._stdin, select.EPOLLOUT | select.EPOLLET)
        self._events.register(self._stdout, select.EPOLLIN | select.EPOLLET)
        self._events.register(self._stderr, select.EPOLLIN)
        for stream in (self._stdin, self._stdout, self._stderr):
            os.set_blocking(stream.fileno(), False)
        self.unsent = memoryview(b"")
        """The part of the last line that it has not taken yet."""
        self._has_sent = False
        self.text = bytearray()
        """What it wrote to stdout, up to just over the limit; readers remove what they use."""
        self.has_read = self.is_early = self.is_unclear = False  # see `send`
        self.has_ended = False

    def read_output(self) -> None:
        """Read the available output without waiting."""
        self._events.poll(0)  # what happened until now must not be reported later
        self._read_stdout()
        self._print_stderr()

    def send(self, line: bytes) -> None:
        """Begin to write a line; `listen` continues.

        From here on `has_read` tells whether the program has begun to read it, and `is_early`
        whether it wrote to stdout before that. `is_unclear`: both were reported at once. The order
        is wrong if the event of an earlier write arrived late, after its text had been read.
        """
        self.has_read = not self._shows_reading
        self.is_early = False
        self.is_unclear = False
        self.unsent = memoryview(line)
        self._has_sent = False
        self._write_stdin()

    def listen(self, seconds: float | None = None) -> None:
        """Wait until the program reads, writes or ends."""
        events = self._events.poll(seconds)
        for number, event in events:
            if number == self._stderr.fileno():
                self._print_stderr()
            elif number == self._stdout.fileno():
                self._read_stdout()
                if self.text and not self.has_read and not self.is_early:
                    self.is_early = True
                    self.is_unclear = any(other == self._stdin.fileno() for other, _ in events)
            else:
                # The pipe is writable, too, if the program had ended before anything was written.
                self.has_read = self.has_read or (self._has_sent and bool(event & select.EPOLLOUT))
                self._write_stdin()

    def waits_for_input(self) -> bool:
        """Wait until it writes again or reads its input, a second at most; return whether it reads.

        Only a program that reads its input by itself can be recognised; others return False.
        """
        size_before = len(self.text)
        deadline = time.monotonic() + 1
        while not self.has_ended and time.monotonic() < deadline:
            try:
                with open(f"/proc/{self._process.pid}/syscall") as file:
                    call = file.read().split()
            except OSError:  # another kernel, or no permission
                return False
            self._read_stdout()  # after the look: then nothing it wrote before that is missed
            if len(self.text) > size_before:
                return False
            if call[:2] in _READS_INPUT:
                return True
            if call[:1] != ["running"]:
                self.listen(_PAUSE)
        return False

    def finish(self, seconds: float) -> bool:
        """Close its input and wait up to `seconds` for its exit; return whether it exited."""
        self._stdin.close()
        deadline = time.monotonic() + seconds
        while not self.has_ended and (left := deadline - time.monotonic()) > 0:
            self.listen(left)
        with suppress(subprocess.TimeoutExpired):  # it may close its output before other files
            self._process.wait(max(0.0, deadline - time.monotonic()))
        self.kill()
        return self.has_ended

    def terminate(self) -> None:
        """Send SIGTERM to the program and all processes of its group."""
        with suppress(OSError):
            os.killpg(self._process.pid, signal.SIGTERM)

    def kill(self) -> None:
        """Kill the program with all processes of its group."""
        try:
            os.killpg(self._process.pid, signal.SIGKILL)
        except OSError:
            self._process.kill()
        self._process.wait()
        self._print_stderr()
        self._events.close()
        for pipe in (self._stdin, self._stdout, self._stderr):
            with suppress(OSError):
                pipe.close()

    def exit_description(self) -> str:
        """Return how the program ended, once its stdout is closed."""
        status = self._process.wait()
        self._print_stderr()
        return f"was killed by signal {-status}" if status < 0 else f"exited with {status}"

    def _write_stdin(self) -> None:
        with suppress(BrokenPipeError):  # the end of its stdout shows how it ended
            while self.unsent and (count := self._stdin.write(self.unsent)):
                self.unsent = self.unsent[count:]
                self._has_sent = True

    def _read_stdout(self) -> None:
        while not self.has_ended and len(self.text) <= self._limit:
            chunk = self._stdout.read(_CHUNK)
            if chunk is None:
                return
            self.text += chunk
            self.has_ended = not chunk

    def _print_stderr(self) -> None:
        """Print what the program wrote to stderr."""
        for _ in range(_MOST_READ):
            chunk = self._stderr.read(_CHUNK)
            if chunk == b"":
                with suppress(OSError):  # it is no longer registered
                    self._events.unregister(self._stderr)
            if not chunk:
                return
            sys.stderr.write(chunk.decode("utf-8", "backslashreplace"))


def _shrink_pipe(pipe: int) -> bool:
    """Let a pipe hold one page; return whether it is then full as soon as it holds anything."""
    read, write = os.pipe()
    try:
        for number in (write, pipe):
            fcntl.fcntl(number, _SET_SIZE, _PAGE)
        os.write(write, b" ")
        return not select.select([], [write], [], 0)[1]
    except OSError:
        return False
    finally:
        os.close(read)
        os.close(write)
