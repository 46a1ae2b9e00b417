"""Two hosts behind real ssh servers, and a client that sends calls to them without a pause."""

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg2

from flowctl.model.states import WorkerStatus
from flowctl.state.store import Store
from tests.servers import sshd
from tests.servers.sshd import SshServer
from tests.support.cluster import TIMEOUT, has_ended, until
from tests.support.needs import need

NAMES = ("h1", "h2")
RECIPE = """
version: 1
network: far
processors:
  first:
    source: {{code: {code}}}
    env: {{RUNS: {runs}}}
    sockets: {{count: count}}
    labels: {{place: h1}}
  second:
    source: {{code: {code}}}
    env: {{RUNS: {runs}}}
    sockets: {{count: count}}
    labels: {{place: h2}}
plugs:
  - first.count -> second.count
"""
_FUNCTION = """
import os, time
def count(text):
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(text + "\\n")
    while text == "long" and not os.path.exists(os.environ["RUNS"] + ".open"):
        time.sleep(0.05)
    return text + "+"
"""
_SENDER = """
import itertools, select, sys
from flowctl import Flow
with Flow(network="far") as flow:
    for number in itertools.count():
        text = f"{sys.argv[1]}-{number}"
        print(flow.first.count.send(text).id, text, flush=True)
        if select.select([sys.stdin], [], [], 0.04)[0]:
            break
"""
_RESULTS = """
SELECT call.run_id, call.agent, call.status, convert_from(result.body, 'UTF8')
FROM call JOIN result ON result.call_id = call.id WHERE call.run_id = ANY (%s)
"""


class RemoteHosts:
    """The hosts `h1` and `h2`; `close` ends all that runs from their installations."""

    def __init__(self, folder: Path) -> None:
        need(sshd.is_installed() and sshd.can_rename(), "sshd and unshare --uts")
        self.folder, self._stack = folder, ExitStack()
        self.servers: dict[str, SshServer] = {}
        home = None
        for name in NAMES:
            (folder / name).mkdir()
            server = self._stack.enter_context(closing(SshServer(folder / name, home, name)))
            self.servers[name], home = server, server.home
        self.environment = self.servers["h1"].environment
        self.commands = folder / "commands"
        """The arguments of each `ssh`."""
        program = self.servers["h1"].home / "programs/ssh"
        program.write_text(
            program.read_text().replace("exec ", f'echo "$@" >>{self.commands}\nexec ')
        )
        self.runs = folder / "runs"
        """A line for each run of a function, with its input."""
        self.runs.touch()
        self.recipe = folder / "far.yaml"
        self.recipe.write_text(RECIPE.format(code=json.dumps(_FUNCTION), runs=self.runs))

    def place(self, name: str) -> Path:
        """The folder of the installation on a host."""
        return self.folder / name / "flowctl"

    def address(self, name: str) -> str:
        """The name of a host in commands."""
        return f"127.0.0.1:{self.servers[name].port}"

    def install(self, env: Mapping[str, str], checkout: Path | None = None) -> None:
        """Install a version on both hosts, with a scheduler on `h1`."""
        for name, server in self.servers.items():
            until(server.answers, "sshd answers")
            done = flowctl(
                checkout, env, "host", "install", server.address, "--key", str(server.key),
                "--path", str(self.place(name)), "--python", sys._base_executable,  # type: ignore[attr-defined]
                "--label", f"place={name}", *(["--scheduler"] if name == "h1" else []),
            )  # fmt: skip
            assert done.returncode == 0, done.stderr

    def processes(self) -> list[psutil.Process]:
        """Return the processes that run something of the installations."""
        places = tuple(f"{self.place(name)}/" for name in NAMES)
        return [
            process
            for process in psutil.process_iter(["cmdline"])
            if any(word.startswith(places) for word in process.info["cmdline"] or ())
        ]

    def logs(self) -> str:
        """Return what daemons and workers have logged."""
        files = [file for name in NAMES for file in self.place(name).glob("home/logs/**/*.log")]
        return "\n".join(f"{file}:\n{file.read_text()}" for file in files)

    def close(self) -> None:
        """End the daemons, their workers and the ssh servers."""

        def are_gone() -> bool:
            left = [process for process in self.processes() if not has_ended(process)]
            for process in left:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
            return not left

        with self._stack:
            until(are_gone, "all processes of the hosts end")


def flowctl(
    checkout: Path | None, env: Mapping[str, str], *words: str
) -> subprocess.CompletedProcess[str]:
    """Run the command line of a checkout, by default of this one."""
    return subprocess.run(
        [sys.executable, "-m", "flowctl", *words], cwd=checkout, env={**env, "PYTHONPATH": ""},
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT * 3, check=False,
    )  # fmt: skip


def outcomes(done: subprocess.CompletedProcess[str], key: str = "done") -> dict[str, Any]:
    """Return a field of each outcome of `flowctl host ... -o json`, by agent or else by host."""
    assert done.stdout, done.stderr
    return {item["agent"] or item["host"]: item[key] for item in json.loads(done.stdout)["items"]}


def running_workers(store: Store) -> set[int]:
    """Wait until a worker runs on each host; return their pids."""

    def pids() -> set[int]:
        found = {w.pid for w in store.fleet.workers() if w.status is WorkerStatus.RUNNING}
        return found if len(found) == len(NAMES) else set()

    return until(pids, "both workers run")


class Load:
    """Calls of `first`, whose results go on to `second` on the other host."""

    def __init__(self, hosts: RemoteHosts, name: str) -> None:
        self._hosts, self._name = hosts, name
        self._accepted = hosts.folder / f"{name}.accepted"

    @contextmanager
    def send_load(self, env: Mapping[str, str], checkout: Path | None = None) -> Iterator[Load]:
        """Send calls during a `with` block, with the client of a checkout; none may be refused."""
        with self._accepted.open("w") as out, subprocess.Popen(
            [sys.executable, "-c", _SENDER, self._name], cwd=checkout, env={**env, "PYTHONPATH": ""},
            stdin=subprocess.PIPE, stdout=out,
        ) as self._sender:  # fmt: skip
            self.flows()
            yield self
            self.flows()
        assert self._sender.returncode == 0

    def flows(self) -> None:
        """Wait until a call that is sent from now on has run on both hosts."""
        text = f"{self._name}-{len(self.accepted_inputs()) + 1}+"

        def has_run() -> bool:
            assert self._sender.poll() is None, "the client failed"
            return text in self.runs()

        until(has_run, f"{text} runs")

    def accepted_inputs(self) -> dict[str, str]:
        """Return the input of each accepted call by its ID."""
        lines = self._accepted.read_text().split("\n")[:-1]
        return dict(line.split() for line in lines)

    def runs(self) -> Counter[str]:
        """Return how often a function ran with each input."""
        lines = self._hosts.runs.read_text().split()
        return Counter(line for line in lines if line.startswith(f"{self._name}-"))

    def check(self, state: str) -> None:
        """Check that each accepted call ran once on each host, and has one result there."""
        accepted = self.accepted_inputs()
        expected = sorted(
            (call_id, host, "finished", f'"{text}{ending}"')
            for call_id, text in accepted.items()
            for host, ending in zip(NAMES, ("+", "++"), strict=True)
        )
        with closing(psycopg2.connect(state)) as connection, connection.cursor() as cursor:

            def results() -> list[tuple[str, ...]]:
                cursor.execute(_RESULTS, (list(accepted),))
                return sorted(cursor.fetchall()) if cursor.rowcount >= len(expected) else []

            assert until(results, "all calls have results") == expected
        inputs = [*accepted.values(), *(f"{text}+" for text in accepted.values())]
        assert self.runs() == Counter(inputs)
