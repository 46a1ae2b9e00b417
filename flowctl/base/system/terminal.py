"""The standard streams, and the terminal behind them."""

import io
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING
lazy import ctypes

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

if sys.platform == "win32":
    import errno
    import msvcrt

    CLOSE_SIGNAL = 21  # SIGBREAK
    """What a process gets when its terminal is closed."""
    _PROCESS_ESCAPES = 0x4
    """ENABLE_VIRTUAL_TERMINAL_PROCESSING"""

    def prepare_streams() -> None:
        """Let a console show colors; use UTF-8 instead of a code page in pipes and files."""
        for stream in (sys.stdin, sys.stdout, sys.stderr):
            if not isinstance(stream, io.TextIOWrapper):
                continue

            if not stream.isatty():
                encoding = None if os.environ.get("PYTHONIOENCODING") else "utf-8"
                newline = None if stream is sys.stdin else "\n"
                stream.reconfigure(encoding=encoding, errors=stream.errors, newline=newline)
            elif stream is not sys.stdin:
                _process_escapes(stream.fileno())

    def _process_escapes(descriptor: int) -> None:
        mode = ctypes.c_ulong()
        with suppress(AttributeError, OSError):  # a device that is not a console
            console = ctypes.c_void_p(msvcrt.get_osfhandle(descriptor))
            if ctypes.windll.kernel32.GetConsoleMode(console, ctypes.byref(mode)):
                ctypes.windll.kernel32.SetConsoleMode(console, mode.value | _PROCESS_ESCAPES)

    @contextmanager
    def without_echo() -> Iterator[None]:
        """Change nothing: a console shows keys only while a program reads a line."""
        yield

    def is_closed_pipe(error: OSError) -> bool:
        """Return whether a write failed because the reader of stdout has ended."""
        # The C library reports that as an invalid argument.
        is_invalid = error.errno == errno.EINVAL and error.filename is None
        return isinstance(error, BrokenPipeError) or (is_invalid and _is_stdout_broken())

    def _is_stdout_broken() -> bool:
        try:
            sys.stdout.write("\n")
            sys.stdout.flush()
        except OSError:
            return True
        return False

    def flush_c_streams() -> None:
        """Write what C code has left in the buffers of its streams."""
        with suppress(OSError):
            ctypes.CDLL("ucrtbase").fflush(None)

else:
    import termios

    CLOSE_SIGNAL = int(signal.SIGHUP)

    def prepare_streams() -> None:
        """Change nothing: the locale selects the encoding."""

    @contextmanager
    def without_echo() -> Iterator[None]:
        """Keep typed keys off the screen for a `with` block."""
        before = termios.tcgetattr(sys.stdin)
        quiet = [*before[:3], before[3] & ~termios.ECHO, *before[4:]]

        termios.tcsetattr(sys.stdin, termios.TCSANOW, quiet)
        try:
            yield
        finally:
            termios.tcsetattr(sys.stdin, termios.TCSANOW, before)

    def is_closed_pipe(error: OSError) -> bool:
        """Return whether a write failed because the reader of a pipe has ended."""
        return isinstance(error, BrokenPipeError)

    def flush_c_streams() -> None:
        """Write what C code has left in the buffers of its streams."""
        ctypes.CDLL(None).fflush(None)


def handle_termination(loop: AbstractEventLoop, act: Callable[[], object]) -> None:
    """Let a loop call `act` at SIGTERM, which Windows never sends."""
    if sys.platform != "win32":
        loop.add_signal_handler(signal.SIGTERM, act)
