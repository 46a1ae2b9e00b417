"""Logging of the daemons to stderr, and the rotation of the file to which it is redirected.

The default format is text on a terminal, plain lines in the journal of systemd, and JSON otherwise.
"""

import json
import logging
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from stat import S_IMODE
from typing import Any

from flowctl.base.text.formatting import harmless
from flowctl.errors import FlowError

_PLAIN = set(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
"""The lowest level of each priority of syslog; everything below is 7."""
_QUIET = ("pika", "apscheduler", "paramiko", "urllib3", "peewee", "uvicorn")
MAX_LOG_SIZE = 8_000_000
"""Bytes from which a log is renamed to `NAME.1`, which replaces the one before."""


class JsonFormatter(logging.Formatter):
    """Formats a record as a JSON object: at, level, logger, message, and the fields of `extra`."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line of JSON."""
        line: dict[str, Any] = {
            # With its offset: readers may be in another time zone.
            "at": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        line |= {key: value for key, value in vars(record).items() if key not in _PLAIN}
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


class TextFormatter(logging.Formatter):
    """Formats a record for a terminal, without the control sequences in texts of users."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)-7s %(name)s: %(message)s")

    def format(self, record: logging.LogRecord) -> str:
        """Return the record and its traceback."""
        return harmless(super().format(record))


class JournalFormatter(logging.Formatter):
    """Formats a record for the journal of systemd, with the priority at the start of each line.

    The journal adds the time.
    """

    def __init__(self) -> None:
        super().__init__("%(name)s: %(message)s")

    def format(self, record: logging.LogRecord) -> str:
        """Return the record and its traceback as lines of the same priority."""
        priority = next((number for level, number in _PRIORITIES if record.levelno >= level), 7)
        lines = harmless(super().format(record)).splitlines()
        return "\n".join(f"<{priority}>{line}" for line in lines)


def set_up(level: str, log_format: str = "auto") -> None:
    """Write the log records of this process to stderr, as `text`, `json` or for the `journal`.

    `auto` selects the format by what stderr is.
    """
    if log_format == "auto" and _is_stderr_journal():
        log_format = "journal"
    elif log_format == "auto":
        log_format = "text" if sys.stderr.isatty() else "json"

    formatters = {
        "text": TextFormatter(),
        "json": JsonFormatter(),
        "journal": JournalFormatter(),
    }
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(formatters[log_format])

    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for name in _QUIET:
        logging.getLogger(name).setLevel(logging.WARNING)


def follow_file(folder: Path) -> None:
    """If stderr is a file in the folder of logs, rotate it, and open it again after others have."""
    if file := file_of_stderr(folder):
        for handler in logging.getLogger().handlers:
            _follow(handler, file)


def copy_journal_to(file: Path) -> None:
    """If stderr is the journal of systemd, also write the records to a file for `flowctl logs`."""
    if not _is_stderr_journal():
        return
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        handler = logging.FileHandler(file, encoding="utf-8")
    except OSError as error:
        logging.getLogger(__name__).warning("cannot write %s: %s", file, error.strerror)
        return
    assert handler.stream is not None
    handler.setFormatter(JsonFormatter())
    _follow(handler, LogFile(file, [handler.stream.fileno()]))
    logging.getLogger().addHandler(handler)


def _is_stderr_journal() -> bool:
    """Compare stderr with the variable of systemd, which children with another stderr inherit."""
    stream = os.fstat(2)
    return os.environ.get("JOURNAL_STREAM") == f"{stream.st_dev}:{stream.st_ino}"


def _follow(handler: logging.Handler, file: LogFile) -> None:
    def before_writing(_record: logging.LogRecord) -> bool:
        assert handler.lock is not None
        with handler.lock:
            file.follow()
        return True

    handler.addFilter(before_writing)


def reload_on_hangup(read_level: Callable[[], str]) -> None:
    """Read the log level again at every SIGHUP; call it from the main thread."""

    def reload(_number: int, _frame: object) -> None:
        try:
            logging.getLogger().setLevel(read_level().upper())
        except FlowError as error:
            logging.getLogger(__name__).warning("keeping the log level: %s", error)

    signal.signal(signal.SIGHUP, reload)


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
