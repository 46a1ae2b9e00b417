"""A running cluster with the project, and the CPU time of all that belongs to it."""

import importlib.metadata
import os
import resource
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property, partial
from importlib import import_module
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import psutil

from tests.bench.race.usage import Usage

Act = Callable[[], object]
_AFTERMATH = 0.2
"""Seconds in which the daemons finish what an operation has caused."""
_IDLE = 3.0
_REQUIREMENTS = ("pydantic", "celery", "django")


class Row(NamedTuple):
    """The milliseconds of one operation, and those of its yardstick."""

    feature: str
    ours: float
    yardstick: str
    theirs: float


class Site:
    """The project in a new folder. This process is its client, so it can have only one site."""

    def __init__(self, stack: ExitStack, home: Path, urls: dict[str, str]) -> None:
        Usage()  # adopts the daemons, so that they are descendants like the servers
        self.stack = stack
        self.home = home
        self.folder = home / "project"
        self._idle = 0.0
        """CPU seconds per second of the other processes while nothing happens."""

        shutil.copytree(Path(__file__).with_name("project"), self.folder)
        pins = (f"{name}=={importlib.metadata.version(name)}\n" for name in _REQUIREMENTS)
        (self.folder / "requirements.txt").write_text("".join(pins))

        os.environ.update(urls, FLOWCTL_HOME=str(home / "flowctl"))
        sys.path.insert(0, str(self.folder))
        self.shop: Any = import_module("shop")

        stack.callback(self.flowctl, "down")
        self.flowctl("db", "init")
        self.flowctl("up", "-d", "--slots", "12")
        self.flowctl("secret", "new-key")
        self.apply("shop:app")
        stack.callback(self.shop.app.close)

    def flowctl(self, *words: str, stdin: str = "") -> str:
        """Run a command in the project, and return its output."""
        return self.python("-m", "flowctl", *words, stdin=stdin)

    def python(self, *words: str, stdin: str = "") -> str:
        """Run Python in the project, and return its output."""
        done = subprocess.run(
            [sys.executable, *words], cwd=self.folder, input=stdin,
            capture_output=True, text=True, timeout=600, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{words}\n{done.stderr[-2000:]}"
        return done.stdout

    def apply(self, *words: str) -> None:
        """Apply an application, and wait for its workers."""
        self.flowctl("apply", *words, "-y", "--wait", "--timeout", "300s")
        self.measure_idle()

    @contextmanager
    def process(self, *words: str | Path, **options: Any) -> Iterator[subprocess.Popen[Any]]:
        """Run a program in the project during the block."""
        with subprocess.Popen(words, cwd=self.folder, **options) as process:
            try:
                yield process
            finally:
                process.terminate()

    def measure_idle(self) -> None:
        """Note what the processes cost anyway; call it after others have started or ended."""
        pause(_IDLE)
        before = _of_running()
        pause(_IDLE)
        self._idle = (_of_running() - before) / _IDLE

    def cost(self, act: Act, count: int = 1) -> float:
        """Return the milliseconds of all processes for one of `count` operations."""
        before = _of_running()
        began = time.monotonic()
        own = own_cost(act)
        pause(_AFTERMATH)

        others = _of_running() - before - self._idle * (time.monotonic() - began)
        return (own + 1000 * max(others, 0.0)) / count

    def each(self, act: Callable[[Any], object], values: Sequence[Any]) -> float:
        """Return the milliseconds of an operation that is repeated for each value."""
        return self.cost(lambda: list(map(act, values)), len(values))

    @cached_property
    def call(self) -> tuple[str, float]:
        """The yardstick of a round trip."""
        return "a bare call", median(self.each(self.shop.bare.call, range(150)) for _ in range(3))

    @cached_property
    def send(self) -> tuple[str, float]:
        """The yardstick of single sends, with their calls."""

        def send() -> None:
            wait([self.shop.bare.send(n) for n in range(200)])

        return "a bare send", median(self.cost(send, 200) for _ in range(3))

    @cached_property
    def backlog(self) -> tuple[str, float]:
        """The yardstick of many calls at once."""

        def send() -> None:
            wait(self.shop.bare.send_many(range(5000)))

        return "a call of a backlog", median(self.cost(send, 5000) for _ in range(3))

    @cached_property
    def command(self) -> tuple[str, float]:
        """The yardstick of commands: one that reads almost nothing."""
        return "ls apps", median(self.cost(partial(self.flowctl, "ls", "apps")) for _ in range(3))


def own_cost(act: Act) -> float:
    """Return the milliseconds of this process and of its commands."""

    def used() -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + children.ru_utime + children.ru_stime

    before = used()
    act()
    return 1000 * (used() - before)


def wait(handles: Sequence[Any]) -> None:
    """Wait for calls that run in their order."""
    handles[-1].result(timeout=600)


def pause(seconds: float) -> None:
    """Let time pass."""
    threading.Event().wait(seconds)


def _of_running() -> float:
    """Return the CPU seconds of all descendants, with those that they have waited for."""
    seconds = 0.0
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess, OSError):
            # The clock of a process counts nanoseconds, and /proc only hundredths of a second.
            times = process.cpu_times()
            own = time.clock_gettime(~process.pid << 3 | 2)
            seconds += own + times.children_user + times.children_system
    return seconds
