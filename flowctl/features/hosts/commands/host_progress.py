"""Messages of several hosts on stderr; on a terminal, a last line names those still busy."""

import shutil
import sys
import threading
from collections.abc import Iterable

from flowctl.base.text.formatting import first_of
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output import print_message

_CLEAR = "\r\x1b[K"


class HostProgress:
    """Context manager that shows the progress of an operation on several hosts."""

    def __init__(self, flags: Flags, names: Iterable[str]) -> None:
        self._flags = flags
        self._busy = dict.fromkeys(names)
        self._total = len(self._busy)
        self._has_line = self._total > 1 and sys.stderr.isatty() and not flags.quiet
        self._lock = threading.Lock()

    def __enter__(self) -> HostProgress:
        self._draw()
        return self

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._write(_CLEAR)
            self._has_line = False

    def report(self, name: str, line: str) -> None:
        """Write a message about a host; may be called from any thread."""
        with self._lock:
            self._write(_CLEAR)
            print_message(self._flags, f"{name}: {line}")
        self._draw()

    def end(self, name: str) -> None:
        """Record that a host is finished."""
        with self._lock:
            self._busy.pop(name, None)
        self._draw()

    def _draw(self) -> None:
        with self._lock:
            if self._busy:
                text = sentence(self._total, list(self._busy))
                self._write(f"{_CLEAR}{text[: shutil.get_terminal_size().columns - 1]}")

    def _write(self, text: str) -> None:
        if self._has_line:
            sys.stderr.write(text)
            sys.stderr.flush()


def sentence(total: int, busy: list[str]) -> str:
    """Return the progress as one line.

    >>> sentence(50, ["h3", "h7"])
    '48 of 50 hosts done; waiting for h3, h7'
    """
    return f"{total - len(busy)} of {total} hosts done; waiting for {first_of(busy)}"
