"""flowctl in the headline: the `App` of on_flowctl.py, whose calls all come from that program."""

import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass

import psutil

from tests.bench.race.flow import NETWORK, FlowSystem
from tests.bench.race.marks import WIDE, flows, rate
from tests.bench.race.project import Project
from tests.bench.race.steady import SteadyLoad

PROGRAM = "on_flowctl.py"
FILES = (PROGRAM, "pacing.py", "work.py")
PROCESSOR = "tasks"


@dataclass(frozen=True, slots=True)
class AppSystem:
    """The counterpart of a `Peer`."""

    network: FlowSystem
    project: Project

    def apply(self) -> None:
        """Deploy the app, and stop its processors."""
        self.project.run(sys.executable, "-m", "flowctl", "apply", "on_flowctl:app", "-y", "--wait")
        names = (f"{NETWORK}/{name}" for name in (PROCESSOR, "sent"))
        self.network.cluster.flowctl("stop", *names, "--wait")

    def measure_steady_load(self, servers: Sequence[str]) -> dict[str, float]:
        """Return the figures of scheduler, agent, worker and executor under steady load."""
        load = SteadyLoad(self._drive, self.network.marks, self._serving_processes, servers)
        return load.measure()

    def trips(self, count: int) -> list[float]:
        """Return the seconds of single calls to an idle worker."""
        return json.loads(self._drive("trips", str(count)))

    def rate(self, count: int) -> float:
        """Return no-op calls a second, all queued before the first runs."""
        self._enqueue("backlog", count)
        self.network.marks.await_(count)
        self.network.wait_until_recorded()
        return rate(self.network.marks.moments())

    def flows(self, count: int) -> float:
        """Return two-stage flows a second, each proved to have run both stages."""
        self._enqueue("flows", count)
        self.network.marks.await_(2 * count, width=WIDE)
        self.network.wait_until_recorded()
        return flows(self.network.marks.stages(), count)

    def time_command(self, verb: str, count: int) -> float:
        """Return the seconds that the program took for something by its own clock."""
        return json.loads(self._drive(verb, str(count)))

    def _enqueue(self, verb: str, count: int) -> None:
        with self.network.hold(PROCESSOR):
            self._drive(verb, str(count))
            self.network.marks.clear()

    def _drive(self, verb: str, count: str) -> str:
        return self.project.run(sys.executable, PROGRAM, verb, count)

    def _serving_processes(self) -> list[psutil.Process]:
        processes = self.network.cluster.processes()
        return [process for process in processes if PROGRAM not in process.cmdline()]
