"""Runs command lines in this process, each on the same sample cluster, and reports what they did.

Time and random numbers repeat, so two outcomes differ only if their command lines act differently.
Pauses take no time, and a command that follows changes gets Ctrl-C.
"""

import functools
import io
import os
import random
import re
import shlex
import shutil
import signal
import sqlite3
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import typer

from flowctl.base import clock
from flowctl.base.system import polling
from flowctl.cli import app as root
from flowctl.cli.frame import lazy
from flowctl.cli.frame.lazy import load as _load
from flowctl.features.backup.services import task_files
from flowctl.services.calls.replies import PendingCall

NOW = datetime(2030, 1, 15, 12, 0, 30, tzinfo=UTC)
Stamps = dict[str, int]
"""The times at which files were written, by their names."""
_MOST_PAUSES = 3
_SECRET = ("secret", "alert_channel", "secret_key")
_ENCRYPTED = re.compile(r"\b[\w-]{16,}=*")
"""Keys and encrypted values, whose random numbers do not repeat."""
_VOLATILE = ("counter", "sessions", "sqlite_sequence", "sqlite_stat1")
"""Tables without objects of users."""


@dataclass(frozen=True)
class Outcome:
    """What a command line printed and changed."""

    code: int
    out: str
    err: str
    added: frozenset[str] = field(repr=False)
    """The new rows of the database and the broker, and the new files, each as a text."""
    removed: frozenset[str] = field(repr=False)
    """The same for those that are gone; a changed row is in both sets."""

    @property
    def changed(self) -> frozenset[str]:
        return self.added | self.removed

    @property
    def is_refused(self) -> bool:
        return self.code != 0 and not self.changed and "error" in self.err

    def warns_of(self, option: str) -> bool:
        lines = self.err.splitlines()
        return any(line.startswith("warning: ") and option in line for line in lines)


@functools.cache
def load(place: lazy.LazyCommand, name: str) -> Any:
    """Return a command; it is built only once."""
    return _load(place, name)


class _Terminal(io.BytesIO):
    """A user who declines each question."""

    def isatty(self) -> bool:
        return True


class Trials:
    """A folder with the home of a cluster, and the files that command lines name."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.now = NOW
        self.pauses = 0
        self.monotonic = time.monotonic()
        self.random = random.Random(0)
        self._files: dict[str, bytes] = {}
        self._stamps: Stamps = {}
        self._contents: dict[str, set[str]] = {}
        self._outcomes: dict[str, Outcome] = {}

    def prepare(self, line: str) -> None:
        """Run a command line whose changes become a part of the sample."""
        code, _, err = self._execute(line)
        assert code == 0, f"{line}: {err}"

    def keep(self) -> None:
        """Make the present files the start of each trial."""
        for name in _stamps():
            self._files[name] = Path(name).read_bytes()
            self._contents[name] = _contents([name])
            os.utime(name, ns=(0, 0))
        self._stamps = _stamps()

    def __call__(self, line: str) -> Outcome:
        """Try a command line; `< FILE` at its end is its stdin."""
        if line not in self._outcomes:
            self.random.seed(1)
            code, out, err = self._execute(line)
            stamps = _stamps()
            written = {name for name, _ in stamps.items() ^ self._stamps.items()}
            before = frozenset().union(*(self._contents.get(name, ()) for name in written))
            after = frozenset(_contents(written & stamps.keys()))
            self._restore(stamps)
            self._outcomes[line] = Outcome(code, out, err, after - before, before - after)
        return self._outcomes[line]

    def _execute(self, line: str) -> tuple[int, str, str]:
        line, _, source = line.partition(" < ")
        given = io.BytesIO((self.folder / source).read_bytes()) if source else _Terminal()
        streams = [io.TextIOWrapper(data, "utf-8") for data in (given, io.BytesIO(), io.BytesIO())]
        before = sys.stdin, sys.stdout, sys.stderr
        handler = signal.getsignal(signal.SIGTERM)
        self.pauses = 0
        sys.stdin, sys.stdout, sys.stderr = streams
        try:
            code = root._run_guarded(typer.main.get_command(root.app), shlex.split(line))
        finally:
            sys.stdin, sys.stdout, sys.stderr = before
            signal.signal(signal.SIGTERM, handler)
        out, err = (stream.detach().getvalue().decode(errors="replace") for stream in streams[1:])
        return code, out, err

    def _restore(self, stamps: Stamps) -> None:
        for name in stamps.keys() - self._files.keys():
            Path(name).unlink()
        for name, content in self._files.items():
            if stamps.get(name) != self._stamps[name]:
                Path(name).write_bytes(content)
                os.utime(name, ns=(0, 0))


def _stamps(folder: str = ".") -> Stamps:
    stamps = {}
    for entry in os.scandir(folder):
        if entry.is_dir():
            stamps |= _stamps(entry.path)
        elif not entry.name.endswith((".lock", ".pyc")) and "/cache/" not in entry.path:
            stamps[entry.path] = entry.stat().st_mtime_ns
    return stamps


def _contents(names: Iterable[str]) -> set[str]:
    contents = set()
    for name in names:
        content = Path(name).read_bytes()
        if name.endswith(".db"):
            contents.update(f"{row} in {name}" for row in _rows(content))
        elif ".db" not in name:
            is_random = name.endswith((".zip", ".backup", ".keys"))  # or contains the real time
            contents.add(f"file {name} {b'' if is_random else content!r}")
    return contents


def _rows(content: bytes) -> list[str]:
    """Return the rows of a SQLite file."""
    if not content:
        return []
    with closing(sqlite3.connect(":memory:")) as database:
        database.deserialize(content[:18] + b"\1\1" + content[20:])  # without a write-ahead log
        tables = database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
        return [
            f"{table} {_ENCRYPTED.sub('', str(row)) if table in _SECRET or 'secret-key/' in str(row) else row}"
            for (table,) in tables
            if table not in _VOLATILE
            for row in database.execute(f'SELECT * FROM "{table}"')
        ]


@contextmanager
def open_trials(folder: Path) -> Iterator[Trials]:
    """Yield trials in an empty folder, which is the current one meanwhile."""
    trials = Trials(folder)

    class Pause:
        def wait(self, seconds: float) -> bool:
            trials.pauses += 1
            trials.monotonic += max(seconds, 1.0)
            if trials.pauses > _MOST_PAUSES:
                raise KeyboardInterrupt
            return False

    with pytest.MonkeyPatch.context() as patch:
        for name in os.environ:
            if name.startswith("FLOWCTL_") or "COLOR" in name:
                patch.delenv(name)
        patch.setenv("FLOWCTL_HOME", str(folder / "home"))
        patch.setenv("EDITOR", "sed -i 's/return x/return 0/; s/^1$/2/'")
        patch.delenv("VISUAL", raising=False)
        patch.chdir(folder)
        patch.setattr(sys, "argv", ["flowctl"])  # the history would contain each option
        patch.setattr(os, "urandom", trials.random.randbytes)
        patch.setattr(random, "_urandom", trials.random.randbytes)
        patch.setattr(clock, "era", lambda: 0)
        patch.setattr(clock.SystemClock, "now", lambda _: trials.now)
        patch.setattr(clock.ClusterClock, "now", lambda _: trials.now)
        patch.setattr(clock.SystemClock, "monotonic", lambda *_: trials.monotonic)
        patch.setattr(
            clock, "time", SimpleNamespace(**vars(time) | {"monotonic": lambda: trials.monotonic})
        )
        patch.setattr(polling, "Event", Pause)
        patch.setattr(task_files, "BEGIN", 0)  # no agent runs that could answer a backup
        patch.setattr(PendingCall, "_wait_for_news", Pause.wait)
        patch.setattr(typer.main, "get_command", functools.cache(typer.main.get_command))
        patch.setattr(lazy, "load", load)
        try:
            yield trials
        finally:
            shutil.rmtree(folder, ignore_errors=True)
