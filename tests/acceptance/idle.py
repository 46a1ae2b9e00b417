"""Waiting for idle processors, and for the spare worker that serves their next message."""

from contextlib import suppress

import psutil

from tests.acceptance.network_driver import Stage
from tests.support.cluster import Cluster, until

IDLE = "idle, starts with the first message"
PIDS = "import os\ndef pids(n): return [os.getppid(), os.getpid()]"
"""Code that returns the process IDs of its worker and executor."""


def until_idle(net: Stage, name: str = "a") -> None:
    """Wait until a processor has no process."""

    def is_idle() -> bool:
        fleet = net.control.store.fleet
        (found,), (worker,) = fleet.deployments(net.name, name), fleet.workers(net.name, name)
        return found.reason == worker.reason == IDLE and not worker.pid

    until(is_idle, f"{name} is idle")


def until_spare(cluster: Cluster) -> tuple[psutil.Process, psutil.Process]:
    """Return the spare worker of the agent and its executor."""

    def find() -> tuple[psutil.Process, psutil.Process] | None:
        for process in psutil.Process(cluster.daemons["a1"].process.pid).children(recursive=True):
            with suppress(psutil.Error):
                if "spare" in process.cmdline() and (children := process.children()):
                    return process, children[0]
        return None

    found = until(find, "a spare worker waits")
    assert found is not None
    return found
