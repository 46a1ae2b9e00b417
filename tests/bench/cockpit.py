"""What the dashboards cost over SSH at 120x40: CPU, bytes on the connection, and the time from key to picture.

    python -m tests.bench.cockpit

The cockpit is a real process behind a private SSH server, with a real state and broker. To measure another
commit, copy this file into its checkout and run it there.
"""

import fcntl
import os
import pty
import select
import shlex
import statistics
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import psutil

from flowctl.base.config.settings import load
from flowctl.broker.base import QueueSpec
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.states import ProcessorStatus
from flowctl.planning.health import Health
from flowctl.services.control import Control, open_control
from flowctl.services.queues import queues
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.servers.sshd import SshServer
from tests.support import stores
from tests.support.cluster import until

PROCESSORS, MANY = 20, 200
SIZE = (120, 40)
SECONDS, PRESSES = 20.0, 100
VIEWS = {"graph": "graph", "overview": "pulse"}
"""The name of each measured view in the figures, and the one that every release accepts."""
SILENT = 5.0
"""Seconds after which a key has no effect on the screen."""


class Terminal:
    """A cockpit on a pseudo-terminal, whose bytes are counted."""

    def __init__(
        self, home: Path, size: tuple[int, int], *options: str, over: SshServer | None = None
    ) -> None:
        self._master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", size[1], size[0], 0, 0))
        env = {**os.environ, "FLOWCTL_HOME": str(home), "TERM": "xterm-256color"}
        words = [sys.executable, "-m", "flowctl", "ui", *options]
        if over is not None:
            words, env = _remote(over, home, words), env | over.environment
        self.process = subprocess.Popen(
            words, env=env, stdin=slave, stdout=slave, stderr=slave, start_new_session=True
        )
        os.close(slave)
        self.count, self.seen = 0, b""

    def read(self, seconds: float, until: bytes = b"") -> float:
        """Read for a while, or until something is there; return when the last bytes came."""
        deadline, last = time.monotonic() + seconds, time.monotonic()
        self.seen = b""
        while (left := deadline - time.monotonic()) > 0:
            if not select.select([self._master], [], [], min(left, 0.5))[0]:
                continue
            found = os.read(self._master, 65536)
            self.count += len(found)
            self.seen += found
            last = time.monotonic()
            if until and until in self.seen:
                return last
        return last

    def press(self, key: str) -> float:
        """Press a key and return the seconds until the next bytes, or `SILENT`."""
        self.read(0.05)
        begun = time.monotonic()
        os.write(self._master, key.encode())
        if select.select([self._master], [], [], SILENT)[0]:
            waited = time.monotonic() - begun
            self.count += len(os.read(self._master, 65536))
            return waited
        return SILENT

    def close(self) -> None:
        """End it."""
        self.process.kill()
        self.process.wait()
        os.close(self._master)


def _remote(server: SshServer, home: Path, words: list[str]) -> list[str]:
    """Return the command that runs a program over SSH, which writes its process ID to `home/pid`."""
    program = shlex.join(["env", f"FLOWCTL_HOME={home}", "LANG=C.UTF-8", *words])
    folder, file = shlex.quote(str(Path.cwd())), shlex.quote(str(home / "pid"))
    login = ["-i", str(server.key), "-p", str(server.port), f"{server.user}@127.0.0.1"]
    return ["ssh", "-tt", *login, f"cd {folder} && echo $$ >{file} && exec {program}"]


def tree() -> NetworkSpec:
    """Return a flow of 200 processors, each of which sends to two others."""
    names = [f"step{n:03}" for n in range(MANY)]
    plugs = tuple(
        PlugSpec(source=f"{names[(n - 1) // 2]}.do", target=f"{names[n]}.do")
        for n in range(1, MANY)
    )
    processors = tuple(stores.processor(name, "do") for name in names)
    return NetworkSpec(name="big", processors=processors, plugs=plugs)


def network() -> NetworkSpec:
    """Return a flow of 20 processors and 40 plugs."""
    names = [f"step{n:02}" for n in range(PROCESSORS)]
    ends = [(n, (n + hop) % PROCESSORS) for hop in (1, 2) for n in range(PROCESSORS)]
    plugs = tuple(
        PlugSpec(source=f"{names[left]}.do", target=f"{names[right]}.do", allow_cycle=True)
        for left, right in ends
    )
    processors = tuple(stores.processor(name, "do", concurrency=4) for name in names)
    return NetworkSpec(name="big", processors=processors, plugs=plugs)


@contextmanager
def filled_home(spec: NetworkSpec | None = None) -> Iterator[tuple[Path, Control]]:
    """Give a home with a flow, by default that of `network`."""
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        settings = load({"FLOWCTL_HOME": str(home)})
        settings.paths.make()
        with open_control(settings, name="bench") as control:
            control.store.migrate()
            stores.apply(control.store, spec or network())
            specs = queues.specs_of(control.store.flows.sockets(), control.store.flows.plugs())
            control.broker.declare([QueueSpec(name=spec.name) for spec in specs])
            yield home, control


def stir(control: Control, stop: threading.Event) -> None:
    """Change every number once a second."""
    number = 0
    plugs = control.store.flows.plugs("big")
    while not stop.wait(1.0):
        number += 1
        seen = {
            ("big", f"step{n:02}"): Health(
                status=ProcessorStatus.RUNNING, deployed=4, running=1 + (number + n) % 4
            )
            for n in range(PROCESSORS)
        }
        control.store.flows.record_health(seen)
        control.broker.publish(
            [stores.outgoing(f"{n}-{number}", plug.queue) for n, plug in enumerate(plugs)]
        )


@contextmanager
def _cockpit(server: SshServer, home: Path, view: str) -> Iterator[tuple[Terminal, psutil.Process]]:
    """Give a terminal that shows a view, and the process of the cockpit at the other end."""
    with closing(Terminal(home, SIZE, "-c", f":{view}", over=server)) as terminal:
        terminal.read(60.0, until=b"step0")
        if b"step0" not in terminal.seen:
            raise RuntimeError(f"the view {view} did not open: {terminal.seen[-200:]!r}")
        process = psutil.Process(int((home / "pid").read_text()))
        try:
            terminal.read(5.0)
            yield terminal, process
        finally:
            process.kill()


def _cpu(process: psutil.Process) -> float:
    return sum(process.cpu_times()[:2])


def watch(server: SshServer, home: Path, view: str) -> dict[str, float]:
    """Return the cost of a view while no key is pressed; the bytes include the framing of SSH."""
    with _cockpit(server, home, view) as (terminal, process):
        client = psutil.Process(terminal.process.pid)
        received, spent = client.io_counters().read_chars, _cpu(process)
        terminal.read(SECONDS)
        return {
            "CPU %": 100 * (_cpu(process) - spent) / SECONDS,
            "B/s": (client.io_counters().read_chars - received) / SECONDS,
        }


def walk(server: SshServer, home: Path) -> dict[str, float]:
    """Return the milliseconds from an arrow key to the picture, and the CPU time that a key adds."""
    with _cockpit(server, home, "graph") as (terminal, process):
        idle = _cpu(process)
        terminal.read(SECONDS)
        spent, began = _cpu(process), time.monotonic()
        idle = (spent - idle) / SECONDS
        waits = [terminal.press(("\x1b[C", "\x1b[D")[n % 2]) for n in range(PRESSES)]
        if max(waits) >= SILENT:
            raise RuntimeError("a key changed nothing on the screen")
        return {
            "median ms": 1000 * statistics.median(waits),
            "p95 ms": 1000 * statistics.quantiles(waits, n=20)[-1],
            "CPU ms": 1000 * (_cpu(process) - spent - idle * (time.monotonic() - began)) / PRESSES,
        }


def measure(folder: Path, notes: Notes, _options: Options) -> None:
    """Measure both dashboards at rest and while every number changes, and a large graph."""
    (folder / "sshd").mkdir(parents=True)
    with closing(SshServer(folder / "sshd")) as server:
        until(server.answers, "the SSH server answers")
        with filled_home() as (home, control):
            for name, view in VIEWS.items():
                notes.take(f"{name}/rest", partial(watch, server, home, view))
            stop = threading.Event()
            stirrer = threading.Thread(target=stir, args=(control, stop), daemon=True)
            stirrer.start()
            for name, view in VIEWS.items():
                notes.take(f"{name}/changing", partial(watch, server, home, view))
            stop.set()
            stirrer.join()
        with filled_home(tree()) as (home, _):
            notes.take(f"{MANY}/rest", partial(watch, server, home, "graph"))
            notes.take(f"{MANY}/key", partial(walk, server, home))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        measure(Path(temporary), Notes(Path(temporary, "notes"), "cockpit"), Options())
