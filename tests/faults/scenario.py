"""A cluster on several hosts under a steady load, and the checks of all scenarios."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from flowctl.base.config.settings import load
from flowctl.model.states import CallStatus
from flowctl.services.control import Control, open_control
from tests.chaos import checker, messages
from tests.chaos.runner import running_processors
from tests.faults.hosts import Host
from tests.support.cluster import TIMEOUT, Daemon, until
from tests.support.stores import migrate

RATE = 10.0
"""Messages per second; each passes three processors."""


class Site:
    """Hosts with one daemon each: agents `a1`, `a2` and schedulers `s1`, `s2`, with default timeouts.

    Without URLs the cluster is embedded, and all daemons share the home `folder/home`.
    """

    def __init__(self, stack: ExitStack, folder: Path, state: str, broker: str) -> None:
        self._stack, self._folder = stack, folder
        self._env = {key: value for key, value in os.environ.items() if "FLOWCTL_" not in key}
        self._env["FLOWCTL_HOME"] = str(folder / "home")
        self._env["FLOWCTL_APP_USERS"] = f"*={os.geteuid()}"  # as in `Cluster`
        self._env["FLOWCTL_BALANCE_AFTER"] = "3600"  # a fault is to hit all work, on `a1`
        self._is_embedded = not state
        if state:
            self._env |= {"FLOWCTL_STATE": state, "FLOWCTL_BROKER": broker}
        settings = load(self._env)
        settings.paths.make()
        self.control: Control = stack.enter_context(open_control(settings, name="test"))
        migrate(self.control.store)
        self.hosts: dict[str, Host] = {}
        self.daemons: dict[str, Daemon] = {}
        self._journal = folder / "journal"
        self._producer = messages.Batches(self.control, RATE, batch=2)
        self._since = time.monotonic()

    def host(self, name: str) -> Host:
        """Return a host; it is created at first use."""
        if name not in self.hosts:
            self.hosts[name] = Host(name, self._folder / name)
            self._stack.callback(self.hosts[name].close)
        return self.hosts[name]

    def start(self, *, spare: bool = True) -> None:
        """Start the load, with `s1` as leader and all processors on `a1`; `a2` and `s2` are spares."""
        self._start_daemons("s1", "a1")
        recipe = self._folder / "recipe.yaml"
        recipe.write_text(messages.recipe(self._journal, 1))
        applied = self.flowctl("apply", str(recipe), "-y")
        assert applied.returncode == 0, applied.stdout
        until(
            lambda: running_processors(self.control) == set(messages.STAGES), "all serve", pause=0.5
        )
        if spare:
            self._start_daemons("s2", "a2")
        self._producer.start()
        self._stack.callback(self._stop_load)
        self.catches_up("the load runs")
        assert self.agents_at_work() == {"a1"}

    def _start_daemons(self, scheduler: str, agent: str) -> None:
        self.start_daemon(scheduler, "schedulerd")
        self.start_daemon(agent, "agentd", "--cpus", "6")
        until(lambda: self.control.store.fleet.agents()[int(agent[1]) - 1 :], f"{agent} registers")

    def start_daemon(self, name: str, *words: str) -> None:
        """Start a daemon on the host of its name."""
        host = self.host(name)
        command = host.command(sys.executable, "-m", *words, "--name", name)
        self.daemons[name] = Daemon(command, self._env_of(host), self._folder / f"{name}.log")
        self._stack.callback(_end, self.daemons[name])

    def _env_of(self, host: Host) -> dict[str, str]:
        home = {} if self._is_embedded else {"FLOWCTL_HOME": str(host.home)}
        return self._env | home | host.env

    def flowctl(self, *arguments: str, on: Host | None = None) -> subprocess.CompletedProcess[str]:
        """Run the command line beside the servers, or on a host; stderr is merged into stdout."""
        command = [sys.executable, "-m", "flowctl", *arguments]
        return subprocess.run(
            on.command(*command) if on else command, env=self._env_of(on) if on else self._env,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            timeout=TIMEOUT, check=False,
        )  # fmt: skip

    def begin(self, event: str) -> None:
        """Print an event; later times count from it."""
        self._since = time.monotonic()
        self.log(event.upper())

    def log(self, text: str) -> None:
        """Print an observation with its time."""
        sys.stdout.write(f"\n  {time.monotonic() - self._since:5.1f} s  {text}")
        sys.stdout.flush()

    def reports(self, pattern: str, *, code: int = 8, on: Host | None = None) -> None:
        """Wait until `flowctl status` prints a matching line and exits with that code."""
        last = ""

        def matching_lines() -> list[str]:
            nonlocal last
            done = self.flowctl("status", on=on)
            last = f"exit code {done.returncode}\n{done.stdout}"
            lines = [line for line in done.stdout.splitlines() if re.search(pattern, line)]
            return lines if done.returncode == code else []

        try:
            self.log(
                f"status ({code}): {until(matching_lines, f'status reports {pattern}', pause=1)[0]}"
            )
        except AssertionError as error:
            raise AssertionError(f"{error}\n{last}") from None

    def lasts(self, seconds: float) -> None:
        """Keep the present fault for that long, so that the timeouts of the daemons pass."""
        until(lambda: time.monotonic() - self._since >= seconds, "the fault lasts", pause=0.5)

    def kill_worker(self, agent: str) -> None:
        """Kill one of the workers of an agent."""
        pids = {worker.pid for worker in self.control.store.fleet.workers()}
        next(process for process in self.host(agent).processes() if process.pid in pids).kill()

    def agents_at_work(self) -> set[str]:
        """Return the agents that have deployments."""
        return {deployment.agent for deployment in self.control.store.fleet.deployments()}

    def catches_up(self, what: str = "work continues") -> None:
        """Wait until further messages are accepted, and they and all earlier ones have results."""
        enough = self._producer.count_accepted() + 6
        until(lambda: self._producer.count_accepted() >= enough, f"{what}: messages are accepted")
        self.log("messages are accepted")
        self._wait_for_results(what)
        self.log(f"{what}: all messages until now have results")

    def _wait_for_results(self, what: str) -> None:
        accepted = self._producer.sent.accepted.copy()
        missing = {checker.last_ids(first, messages.PLUGS) for first in accepted}

        def is_done() -> bool:
            found = self.control.store.traffic.recorder.known_calls(sorted(missing)[:500])
            missing.difference_update(
                call for call, known in found.items() if known.status is CallStatus.FINISHED
            )
            return not missing

        try:
            until(is_done, what, pause=0.3)
        except AssertionError as error:
            status = self.flowctl("status").stdout
            raise AssertionError(f"{error}; {len(missing)} are missing\n{status}") from None

    def _stop_load(self) -> None:
        self._producer.stopping.set()
        self._producer.join()

    def nothing_is_lost(self, status: str = "^no problems", *, code: int = 0) -> None:
        """Check that the cluster works and that each accepted message has exactly one result."""
        self.catches_up()
        self.reports(status, code=code)
        self._stop_load()
        self._wait_for_results("the rest")
        messages.drain(self.control)
        verdict = messages.judge(self.control, self._producer, self._journal)
        self.log(verdict.sentence() + "\n")
        assert verdict.accepted
        assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], [])

    def logs(self) -> str:
        """Return the ends of the logs of all daemons and workers."""
        files = sorted(self._folder.rglob("*.log"))
        return "".join(
            f"\n== {file.relative_to(self._folder)}\n{file.read_text(errors='replace')[-2500:]}"
            for file in files
        )


def _end(daemon: Daemon) -> None:
    daemon.abandon()
    daemon.process.kill()
    daemon.process.wait()


@contextmanager
def open_site(folder: Path, state: str = "", broker: str = "") -> Iterator[Site]:
    """Yield a cluster that is not started yet; print its logs if the scenario fails."""
    with ExitStack() as stack:
        site = Site(stack, folder, state, broker)
        try:
            yield site
        except Exception as error:
            sys.stdout.write(f"\n{error!r}{site.logs()}")
            raise
