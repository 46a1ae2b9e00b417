"""Handling of stdin, stdout and stderr that are closed, full or broken."""

import codecs
import errno
import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from typing import TextIO

from flowctl.base.system import terminal
from flowctl.base.text.formatting import harmless

_UNWRITABLE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF})


def open_all() -> None:
    """Open /dev/null in place of closed streams.

    Danger: otherwise the next opened file, such as the database, gets the number of the stream, and
    messages are written into it.
    """
    for number, name, mode in ((0, "stdin", "r"), (1, "stdout", "w"), (2, "stderr", "w")):
        if getattr(sys, name) is None:
            _to_nowhere(number)
            setattr(sys, name, os.fdopen(number, mode, closefd=False))

    terminal.prepare_streams()
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Characters that a terminal without UTF-8 lacks must not end the command.
        sys.stdout.reconfigure(errors="backslashreplace")


def write_stderr(text: str) -> None:
    """Write a message to stderr immediately; ignore a closed stderr."""
    try:
        sys.stderr.write(harmless(text))
        sys.stderr.flush()
    except OSError:
        mute(sys.stderr)


@contextmanager
def stdout_to_stderr() -> Iterator[None]:
    """Send to stderr what the user's code prints, also from C code and from subprocesses."""
    sys.stdout.flush()
    original = os.dup(1)
    os.dup2(2, 1)

    # A separate descriptor, since the code may close it. Otherwise it stays open for log handlers.
    stream = os.fdopen(os.dup(2), "w", buffering=1, errors="backslashreplace", closefd=False)
    try:
        with redirect_stdout(stream):
            yield
    finally:
        # What is left in a buffer would reach the real stdout later.
        for buffered in filter(None, (stream, sys.__stdout__)):
            with suppress(OSError, ValueError):
                buffered.flush()
        terminal.flush_c_streams()

        os.dup2(original, 1)
        os.close(original)


def mute(stream: TextIO) -> None:
    """Redirect an unwritable stream to /dev/null, so that Python can exit without errors."""
    _to_nowhere(stream.fileno())


def is_utf8(stream: TextIO) -> bool:
    """Return whether a stream is encoded in UTF-8."""
    return codecs.lookup(stream.encoding or "ascii").name == "utf-8"


def is_unwritable(error: OSError) -> bool:
    """Return whether an error means that stdout cannot be written, for example on a full disk."""
    return error.filename is None and error.errno in _UNWRITABLE


def _to_nowhere(number: int) -> None:
    nowhere = os.open(os.devnull, os.O_RDWR)
    os.dup2(nowhere, number)
    if nowhere != number:
        os.close(nowhere)
