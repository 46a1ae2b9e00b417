"""Keeps the log file of a process small, and under its name when others rename or delete it."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from stat import S_IMODE

MAX_LOG_SIZE = 8_000_000
"""Bytes from which a log is renamed to `NAME.1`, which replaces the one before."""


class LogFile:
    """The file to which some descriptors of this process append."""

    def __init__(self, path: Path, descriptors: list[int]) -> None:
        self._path = path
        self._descriptors = descriptors
        self._opened = os.fstat(descriptors[0])

    def follow(self) -> None:
        """Let the descriptors write to the file that has the name now; rotate it if too large."""
        with suppress(OSError):
            present = self._path.stat()
            if os.path.samestat(present, self._opened) and present.st_size <= MAX_LOG_SIZE:
                return
        try:
            self._open_again()
        except OSError:  # such as a new file of another user; the old one must still not grow
            with suppress(OSError):
                if os.fstat(self._descriptors[0]).st_size > MAX_LOG_SIZE:
                    os.ftruncate(self._descriptors[0], 0)

    def _open_again(self) -> None:
        with suppress(FileNotFoundError):
            if self._path.stat().st_size > MAX_LOG_SIZE:
                self._path.replace(f"{self._path}.1")
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
        opened = os.open(self._path, flags, S_IMODE(self._opened.st_mode))
        try:
            for descriptor in self._descriptors:
                os.dup2(opened, descriptor, inheritable=os.get_inheritable(descriptor))
            self._opened = os.fstat(opened)
        finally:
            os.close(opened)


def file_of_stderr(folder: Path) -> LogFile | None:
    """Return the file in this folder to which stderr, and perhaps stdout, is redirected."""
    with suppress(OSError):
        path = Path("/proc/self/fd/2").readlink()
        if path.is_relative_to(folder.resolve()) and path.is_file():
            return LogFile(path, [2, 1] if os.path.sameopenfile(1, 2) else [2])
    return None
