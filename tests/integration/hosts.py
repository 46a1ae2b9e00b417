"""A home folder with a real agent in it, whose workers are stand-ins; and looks at both."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from agentd.host import processes
from flowctl.base.clock import SystemClock
from flowctl.base.config.settings import load
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec, Source, SourceKind
from flowctl.model.states import DeploymentStatus, Desired, WorkerStatus
from flowctl.recipe.changes.diff import diff
from flowctl.state.store import Store, open_store
from tests.support.cluster import TIMEOUT, until
from tests.support.stores import migrate

PROGRAM = str(Path(__file__).with_name("agent_program.py"))
DEPLOYMENT = "parse.deploy1"
SPEC = ProcessorSpec(
    name="parse",
    source=Source(kind=SourceKind.CODE, module="up", code="def up(x):\n    return x\n"),
    sockets=(SocketSpec(name="rows", task="up"),),
    concurrency=2,
)


class Host:
    """A home folder with a database, the agent that runs in it, and looks at both."""

    def __init__(self, home: Path, *, migrated: bool = True, state: str = "") -> None:
        self.environ = {
            "FLOWCTL_HOME": str(home),
            "HOME": str(home),
            "PATH": os.environ["PATH"],
            "FLOWCTL_STATE": state,
        }
        self.settings = load(self.environ)
        self.settings.paths.make()
        self.log = home / "agentd.log"
        self.store: Store = open_store(self.settings.state, clock=SystemClock())
        self.agents: list[subprocess.Popen[bytes]] = []
        if migrated:
            self.prepare()

    def prepare(self) -> None:
        migrate(self.store)
        self.store.flows.apply(
            diff(None, NetworkSpec(name="shop", processors=(SPEC,))), expect=None
        )

    def start(self, *options: str, manner: str = "calm", **environ: str) -> subprocess.Popen[bytes]:
        with self.log.open("w") as log:
            agent = subprocess.Popen(
                [sys.executable, PROGRAM, manner, "--name", "h1", *options],
                env=self.environ | environ,
                stderr=log,
            )
        self.agents.append(agent)
        return agent

    def ends(self, expected: int = 0) -> str:
        """Wait until the agent that was started last has ended; return what it said."""
        assert self.agents[-1].wait(TIMEOUT) == expected, self.log.read_text()
        return self.log.read_text()

    def kill(self) -> None:
        self.agents[-1].kill()
        self.agents[-1].wait()

    def place(self, deployment: str = DEPLOYMENT, concurrency: int = 2) -> None:
        self.until(lambda: self.store.fleet.agents() != [])
        step = Create(
            network="shop",
            processor="parse",
            agent="h1",
            deployment=deployment,
            concurrency=concurrency,
        )
        assert self.store.fleet.place([step], term=None) == []

    def request(self, desired: Desired) -> None:
        self.store.flows.request("shop", "parse", desired)

    def until(self, item: Callable[[], Any]) -> Any:
        """Wait, looking often, until something has happened; return it."""

        def rows() -> str:
            return f"{self.store.fleet.deployments()}, {self.store.fleet.workers()}"

        try:
            return until(item, "it happens")
        except AssertionError as error:
            raise AssertionError(f"{error}; {rows()}\n{self.log.read_text()}") from error

    def deployment(self, name: str = DEPLOYMENT) -> Any:
        return self.store.fleet.deployment(name, "shop")

    def is_in(self, status: DeploymentStatus) -> Callable[[], bool]:
        return lambda: self.deployment().status is status

    def runs(self) -> int:
        """Wait until the worker serves; return its pid."""
        self.until(self.is_in(DeploymentStatus.RUNNING))
        worker = self.until(
            lambda: next(
                (w for w in self.store.fleet.workers() if w.status is WorkerStatus.RUNNING), None
            )
        )
        return int(worker.pid)

    def serves(self, pid: int) -> None:
        """Wait until the record says that this worker serves; it lags behind what lives."""
        self.until(lambda: self.runs() == pid)

    def live_pids(self) -> list[int]:
        return [pid for pid, _ in processes.scan(self.settings.paths.run / "agentd-h1")]

    def successors(self, dead: int) -> list[int]:
        """Wait until workers live and the dead one does not; return their pids, of one look."""
        pids: list[int] = self.until(
            lambda: (seen := self.live_pids()) and dead not in seen and seen
        )
        return pids

    def close(self) -> None:
        for agent in self.agents:
            agent.kill()
            agent.wait()
        for pid in self.live_pids():
            os.kill(pid, signal.SIGKILL)
        self.until(lambda: not self.live_pids())
        self.store.close()
