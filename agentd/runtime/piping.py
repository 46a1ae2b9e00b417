"""Runs the program of a `command` source, and exchanges lines with it through pipes.

`programs.py` must know whether output was written before the program read the latest input line,
because such output cannot be the answer to that line. Two properties of Linux show this:

1. The pipe to stdin is shrunk to one page. Any data then fills the pipe, so the event "stdin is
   writable" means that the program has read what was sent.
2. An edge-triggered epoll lists events in the order in which they happened.

    events after `send`                   `has_read_input`    `early_output`
    stdin, then stdout                    True                NONE
    stdout alone                          False               CERTAIN
    stdout, then stdin, in one poll       True                POSSIBLE

The last case is ambiguous: on a busy machine, the event of the previous answer can arrive late,
and so precede the event of stdin. `waits_for_input` helps to decide it.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from enum import Enum, auto
from typing import Any

from . import system

_CHUNK_BYTES = 64 << 10
_MAX_STDERR_CHUNKS = 16
"""Chunks of stderr that are read at once: a program may write endlessly."""
_PAGE_BYTES = 4096
_READ_OF_STDIN = (["0", "0x0"], ["63", "0x0"])
"""How /proc/PID/syscall begins during `read(0, ...)`, on x86-64 and on arm64."""
_MAX_WAIT_FOR_READ = 1.0
_POLL_SECONDS = 0.001
_LAUNCHER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "executor.py")


class EarlyOutput(Enum):
    """Whether the program wrote to stdout before it began to read the latest input line."""

    NONE = auto()
    POSSIBLE = auto()
    CERTAIN = auto()


class Program:
    """A program in a separate process group, which ends with this process.

    `max_output` limits the bytes of `output`; 0 means no limit. `python` is the command that starts
    this interpreter.
    """

    def __init__(self, command: list[str], max_output: int, python: list[str]) -> None:
        self._process = _start(command, python)
        self._max_output = max_output or sys.maxsize
        self._stdin = self._process.stdin
        self._stdout = self._process.stdout
        self._stderr = self._process.stderr
        self._can_detect_reads = _shrink_pipe(self._stdin.fileno())

        self._events = select.epoll()
        self._events.register(self._stdin, select.EPOLLOUT | select.EPOLLET)
        self._events.register(self._stdout, select.EPOLLIN | select.EPOLLET)
        self._events.register(self._stderr, select.EPOLLIN)
        for pipe in (self._stdin, self._stdout, self._stderr):
            os.set_blocking(pipe.fileno(), False)

        self.output = bytearray()
        """Its stdout, up to one chunk beyond `max_output`; callers remove what they have used."""
        self.has_ended = False
        """Whether the program has closed its stdout."""
        self.unsent_input = memoryview(b"")
        """The end of the latest input line, for which the pipe had no room yet."""
        self.has_read_input = False
        """Whether the program has begun to read the latest input line."""
        self.early_output = EarlyOutput.NONE
        self._has_written_input = False

    def read_available_output(self) -> None:
        """Read stdout and stderr without waiting. Call this before each further `send`."""
        self._events.poll(0)  # discards old events, which would count for the next input line
        self._read_stdout()
        self._print_stderr()

    def send(self, line: bytes) -> None:
        """Begin to write an input line; `handle_events` writes the rest."""
        # If reads cannot be detected, no output counts as early.
        self.has_read_input = not self._can_detect_reads
        self.early_output = EarlyOutput.NONE
        self.unsent_input = memoryview(line)
        self._has_written_input = False
        self._write_stdin()

    def handle_events(self, timeout: float | None = None) -> None:
        """Wait until the program reads, writes or ends, and update the attributes."""
        events = dict(self._events.poll(timeout))  # the order of the events matters
        for descriptor, flags in events.items():
            if descriptor == self._stderr.fileno():
                self._print_stderr()
            elif descriptor == self._stdout.fileno():
                self._read_stdout()
                self._note_early_output(events)
            else:
                self._on_stdin_event(flags)

    def _note_early_output(self, events: dict[int, int]) -> None:
        is_early = bool(self.output) and not self.has_read_input
        if is_early and self.early_output is EarlyOutput.NONE:
            is_ambiguous = self._stdin.fileno() in events
            self.early_output = EarlyOutput.POSSIBLE if is_ambiguous else EarlyOutput.CERTAIN

    def _on_stdin_event(self, flags: int) -> None:
        # The pipe is also writable if the program had ended before anything was written.
        if flags & select.EPOLLOUT and self._has_written_input:
            self.has_read_input = True
        self._write_stdin()

    def waits_for_input(self) -> bool:
        """Return whether the program blocks in a read of stdin within a second, without output.

        False also if that cannot be seen: a child or another thread of the program reads stdin, or
        the kernel does not show system calls.
        """
        size_before = len(self.output)
        deadline = time.monotonic() + _MAX_WAIT_FOR_READ
        while not self.has_ended and time.monotonic() < deadline:
            system_call = _system_call_of(self._process.pid)
            if system_call is None:
                return False
            self._read_stdout()  # second, so that it includes all output from before the call
            if len(self.output) > size_before:
                return False
            if system_call in _READ_OF_STDIN:
                return True
            if system_call != ["running"]:
                self.handle_events(_POLL_SECONDS)
        return False

    def finish(self, seconds: float) -> bool:
        """Close stdin, and kill the program after `seconds`; return whether it ended before."""
        self._stdin.close()
        deadline = time.monotonic() + seconds
        while not self.has_ended and (remaining := deadline - time.monotonic()) > 0:
            self.handle_events(remaining)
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
        with suppress(BrokenPipeError):  # the end of stdout shows that the program has ended
            while self.unsent_input and (count := self._stdin.write(self.unsent_input)):
                self.unsent_input = self.unsent_input[count:]
                self._has_written_input = True

    def _read_stdout(self) -> None:
        while not self.has_ended and len(self.output) <= self._max_output:
            chunk = self._stdout.read(_CHUNK_BYTES)
            if chunk is None:  # the pipe is empty
                return
            self.output += chunk
            self.has_ended = not chunk

    def _print_stderr(self) -> None:
        for _ in range(_MAX_STDERR_CHUNKS):
            chunk = self._stderr.read(_CHUNK_BYTES)
            if chunk == b"":  # the program has closed stderr, and epoll would report that forever
                with suppress(OSError):  # it is no longer registered
                    self._events.unregister(self._stderr)
            if not chunk:
                return
            sys.stderr.write(chunk.decode("utf-8", "backslashreplace"))


def _start(command: list[str], python: list[str]) -> Any:
    """Return the `Popen` of a program; `process.become` runs in the launcher before the program."""
    arguments = [*python, "-S", _LAUNCHER, "exec", str(os.getpid()), *command]
    env = {"PYTHONUNBUFFERED": "1", **os.environ}  # else a Python program buffers its answers
    pipe = subprocess.PIPE
    return subprocess.Popen(arguments, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, env=env)


def _system_call_of(pid: int) -> list[str] | None:
    """Return the number and first argument of the call in which a process blocks, or `["running"]`.

    None if the kernel does not show system calls, or not to this user.
    """
    try:
        with open(f"/proc/{pid}/syscall") as file:
            return file.read().split()[:2]
    except OSError:
        return None


def _shrink_pipe(pipe: int) -> bool:
    """Shrink a pipe to one page; return whether a single byte then fills it on this kernel."""
    trial_read, trial_write = os.pipe()
    try:
        for descriptor in (trial_write, pipe):
            system.fcntl.fcntl(descriptor, system.fcntl.F_SETPIPE_SZ, _PAGE_BYTES)
        os.write(trial_write, b" ")
        _, writable, _ = select.select([], [trial_write], [], 0)
        return not writable
    except OSError:
        return False
    finally:
        os.close(trial_read)
        os.close(trial_write)
