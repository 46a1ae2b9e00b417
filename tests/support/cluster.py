"""A whole flowctl on this machine, for acceptance tests and chaos: real daemons, real workers.

The cluster plays systemd: a daemon that ends is started again. Everything it starts is ended by pid.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil

from flowctl.base.config.settings import Settings, load
from flowctl.errors import Unavailable
from flowctl.model.cluster.fleet import Worker
from flowctl.services.cluster import fleet
from flowctl.services.control import Control, open_control
from tests.support import warm_cli
from tests.support.stores import migrate

TIMEOUT = 180.0
"""Seconds that anything may take on a loaded machine before a test calls it broken."""


def until[T](
    condition: Callable[[], T], what: str, *, timeout: float = TIMEOUT, pause: float = 0.05
) -> T:
    """Return the first true value of `condition`; fail with `what` when it never comes.

    Who does not answer is asked again. The pauses grow, as looking takes time from what is waited for.
    """
    deadline = time.monotonic() + timeout
    idle = threading.Event()
    while True:
        seen: object
        began = time.monotonic()
        try:
            if value := condition():
                return value
            seen = value
        except Unavailable as error:
            seen = error
        if time.monotonic() > deadline:
            raise AssertionError(f"{what}: not within {timeout:.0f} s (last: {seen!r})")
        idle.wait(max(pause, min(time.monotonic() - began, 0.5)))
        pause = max(pause, min(pause * 1.1, 0.2))


def handles_signal(process: warm_cli.DaemonProcess, number: signal.Signals) -> bool:
    """Tell whether a process lives and does something of its own at a signal."""
    try:
        status = Path(f"/proc/{process.pid}/status").read_text()
    except OSError:
        return False
    caught = re.search(r"^SigCgt:\s*(\w+)$", status, re.MULTILINE)
    return caught is not None and bool(int(caught[1], 16) >> (number - 1) & 1)


def has_ended(process: psutil.Process) -> bool:
    """Return whether a process has exited, if only as a zombie."""
    try:
        return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


class Daemon:
    """One daemon that is started again whenever it ends, until it is stopped."""

    def __init__(
        self, command: list[str], env: dict[str, str], log: Path, *, is_warm: bool = False
    ) -> None:
        self._command, self._env, self._log = command, env, log
        self._start = warm_cli.start_daemon if is_warm else warm_cli.start_cold
        self._stopping = threading.Event()
        self._one_at_a_time = threading.Lock()
        self.starts = 0
        self.process = self._spawn()
        self._thread = threading.Thread(target=self._supervise, daemon=True)
        self._thread.start()

    def kill(self) -> None:
        """End it the hard way; it is started again."""
        self.process.kill()

    @contextlib.contextmanager
    def down(self) -> Iterator[None]:
        """End it the hard way; it is started again after the block."""
        with self._one_at_a_time:
            self.process.kill()
            yield

    def abandon(self) -> None:
        """Start it no more, whatever becomes of it."""
        with self._one_at_a_time:
            self._stopping.set()

    def stop(self, timeout: float = TIMEOUT) -> None:
        """End it the soft way, for good."""
        # One that has hardly begun dies of a SIGTERM, and leaves what it should have ended.
        with contextlib.suppress(AssertionError):
            until(lambda: handles_signal(self.process, signal.SIGTERM), "it hears a SIGTERM")
        self.abandon()
        self.process.terminate()
        self._thread.join(timeout)
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
            raise AssertionError(f"{self._command} ignored SIGTERM; see {self._log}")

    def _spawn(self) -> warm_cli.DaemonProcess:
        self.starts += 1
        with self._log.open("ab") as log:
            return self._start(self._command, self._env, log)

    def _supervise(self) -> None:
        while True:
            self.process.wait()
            self._stopping.wait(0.2)
            with self._one_at_a_time:
                if self._stopping.is_set():
                    return
                self.process = self._spawn()


class Cluster:
    """Some agents and schedulers over one state and one broker."""

    has_warm_daemons = False
    """Whether daemons are forked from `warm_cli`. Tests do that; benchmarks must not."""

    def __init__(
        self,
        home: Path,
        *,
        state: str = "",
        broker: str = "",
        agents: int = 1,
        slots: int = 4,
        schedulers: int = 1,
        env: dict[str, str] | None = None,
    ) -> None:
        self.home = home
        self.env = {
            **{k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")},
            "FLOWCTL_HOME": str(home),
            # Of our variables user code sees this one only: by it executors are found.
            "TMPDIR": str(home / "tmp"),
            **({"FLOWCTL_STATE": state} if state else {}),
            **({"FLOWCTL_BROKER": broker} if broker else {}),
            "FLOWCTL_DRAIN_TIMEOUT": "30",  # a test may end while a call is held
            "FLOWCTL_TIME_SCALE": "0.5",
            # Tasks write into the private folders of their test, so they keep its user.
            "FLOWCTL_APP_USERS": f"*={os.geteuid()}",
            **(env or {}),
        }
        self.settings: Settings = load(self.env)
        self.settings.paths.make()
        (home / "tmp").mkdir(exist_ok=True)
        self._agents, self._slots, self._schedulers = agents, slots, schedulers
        self.daemons: dict[str, Daemon] = {}

    def start(self) -> Cluster:
        """Migrate the database, start the daemons and wait until all of them work; or leave none."""
        try:
            self._start()
        except BaseException:
            self.stop()
            raise
        return self

    def _start(self) -> None:
        with self.control() as control:
            migrate(control.store)
        for number in range(1, self._schedulers + 1):
            self.start_daemon(f"s{number}", "schedulerd", "--name", f"s{number}")
        for number in range(1, self._agents + 1):
            self.start_agent(f"a{number}")
        with self.control() as control:
            until(lambda: len(control.store.fleet.agents()) == self._agents, "agents beat")
        if self._schedulers:
            self.until_leader()

    def until_leader(self, *, other_than: str = "") -> str:
        """Wait until a scheduler leads, and return the holder of the lease.

        Commands with `--wait` give up after five seconds without a leader.
        """
        with self.control() as control:

            def holder() -> str:
                lease = fleet.leader(control)
                return lease.holder if lease and lease.holder != other_than else ""

            return until(holder, "a scheduler leads")

    def start_agent(self, name: str) -> None:
        """Start an agent that drains its workers when it is stopped."""
        self.start_daemon(
            name, "agentd", "--name", name, "--cpus", str(self._slots), "--stop-workers"
        )

    def env_of(self, _module: str) -> dict[str, str]:
        """Return the environment of a daemon."""
        return self.env

    def start_daemon(self, name: str, module: str, *options: str) -> None:
        """Start a daemon and keep it running."""
        log = self.settings.paths.logs / f"{name}.log"
        command = [sys.executable, "-m", module, *options]
        self.daemons[name] = Daemon(
            command, self.env_of(module), log, is_warm=self.has_warm_daemons
        )

    @contextlib.contextmanager
    def control(self) -> Iterator[Control]:
        """Open the state and the broker of this cluster."""
        with open_control(self.settings, name="test") as control:
            yield control

    def invoke(
        self, *arguments: str, stdin: str = "", env: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run the command line, whatever comes of it."""
        return warm_cli.run(arguments, env=env or self.env, stdin=stdin, timeout=TIMEOUT * 2)

    def flowctl(self, *arguments: str, stdin: str = "") -> str:
        """Run the command line; return its standard output."""
        done = self.invoke(*arguments, stdin=stdin)
        if done.returncode:
            raise AssertionError(f"flowctl {' '.join(arguments)}: {done.returncode}\n{done.stderr}")
        return done.stdout

    def json(self, *arguments: str) -> object:
        """Run a reading command and return what it says as JSON."""
        return json.loads(self.flowctl(*arguments, "-o", "json"))

    def workers(self, control: Control) -> list[Worker]:
        """Return the workers on record whose process lives."""
        return [w for w in control.store.fleet.workers() if w.pid and psutil.pid_exists(w.pid)]

    def processes(self) -> list[psutil.Process]:
        """Return every living process that was started with this home."""
        found = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                if process.pid == os.getpid() or process.status() == psutil.STATUS_ZOMBIE:
                    continue
                environ = process.environ()
                # Only folders of this home: `stop` kills what is found, and others share /tmp.
                marks = {
                    "FLOWCTL_HOME": str(self.home), "FLOWCTL_RUN": str(self.settings.paths.run),
                    "TMPDIR": str(self.home / "tmp"),
                }  # fmt: skip
                if any(environ.get(name) == value for name, value in marks.items()):
                    found.append(process)
        return found

    def stop(self) -> None:
        """Stop everything the soft way, agents first; nothing may be left."""
        deaf = []
        for name in sorted(self.daemons):
            try:
                self.daemons.pop(name).stop()
            except AssertionError as error:  # the others must end all the same
                deaf.append(str(error))
        # What was told to end may need a moment for it; what nobody told stays.
        left = self.processes()

        def has_left() -> bool:
            left[:] = [item for item in left if not has_ended(item)] or self.processes()
            return not left

        with contextlib.suppress(AssertionError):
            until(has_left, "everything ends", timeout=TIMEOUT / 3)
        for process in left:
            with contextlib.suppress(psutil.Error):
                process.send_signal(signal.SIGKILL)
        assert not deaf, "; ".join(deaf)
        assert not left, f"left behind: {left}"
