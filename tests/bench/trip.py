"""Where the time of a call to an idle worker goes: the steps of its round trip, and the cpu time of each program."""

import gc
import statistics
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from timeit import timeit

import psutil

from flowctl import Flow
from flowctl.base.clock import boot_id
from flowctl.broker.base import QueueSpec
from flowctl.model.calls.timing import CallTimes
from flowctl.services.calls import calls
from flowctl.services.calls.replies import Requester
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.idle import family, start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.race import bare

WARM, TRIPS = 50, 400
TURNS, TURN = 8, 150
CLIENT = "round trip of the Python client, ms"
BARE = "round trip to a program that only receives, records and replies, ms"
SERVERS = {"beam.smp": "RabbitMQ", "postgres": "Postgres"}


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on both pairs of broker and database."""
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name)
            with cluster.control() as control:
                trips = Trips(control, "p.f")
                trips.take(WARM)
                before = cpu_seconds(cluster, control)
                notes.take(name, lambda trips=trips: medians(trips.take(TRIPS)))
                after = cpu_seconds(cluster, control)
            for program, seconds in after.items():
                notes.keep(
                    f"{name}/cpu time of {program}, ms", 1000 * (seconds - before[program]) / TRIPS
                )
            if name == OURS:
                notes.take(name, partial(beside_bare, cluster))


def beside_bare(cluster: Cluster) -> dict[str, float]:
    """Compare calls of the Python client with those to a program that only receives, records and replies.

    They take turns, because the speed of a machine and of its disk changes over time.
    """
    state, broker, queue = cluster.settings.state, cluster.settings.broker, "idle.bare"
    with cluster.control() as control:
        control.broker.declare([QueueSpec(name=queue)])
    ours, least = [], []
    with Flow("idle", state=state, broker=broker) as flow:
        for _ in range(TURNS):
            ours += [timeit(partial(flow.p.f, 1), gc.enable, number=1) for _ in range(WARM + TURN)][
                WARM:
            ]
            least += bare.trips(broker, state, queue, WARM + TURN)[WARM:]
    return {CLIENT: 1000 * statistics.median(ours), BARE: 1000 * statistics.median(least)}


class Trips:
    """Calls a socket again and again, each time after the reply to the last call."""

    def __init__(self, control: Control, socket: str) -> None:
        self._control, self._requester = control, Requester(control)
        self._socket = sockets.find(control, socket)

    def take(self, count: int) -> list[dict[str, float]]:
        """Return the seconds of each step of so many calls."""
        return [dict(self._take()) for _ in range(count)]

    def _take(self) -> list[tuple[str, float]]:
        clock = self._control.clock
        times = CallTimes(boot_id(), clock.monotonic())
        payloads = [calls.json_payload("1")]
        pending = self._requester.send(self._socket, payloads, times=times, will_wait=True)
        pending.wait(self._control, 60)
        times.ended = clock.monotonic()
        assert times.worker is not None, "the worker reported no times"
        return [*times.steps(), ("total", times.ended - times.began)]


def medians(trips: list[dict[str, float]]) -> dict[str, float]:
    """Return the median of each step in milliseconds."""
    return {
        f"{step}, ms": 1000 * statistics.median(trip[step] for trip in trips) for step in trips[0]
    }


def cpu_seconds(cluster: Cluster, control: Control) -> dict[str, float]:
    """Return the cpu seconds so far of each program that a call passes."""
    (worker,) = cluster.workers(control)
    groups = {"client": [psutil.Process()], "worker": [psutil.Process(worker.pid)]}
    groups["executor"] = family(worker.pid)[1:]
    for process in psutil.Process().children(recursive=True):
        if program := SERVERS.get(process.name()):
            groups.setdefault(program, []).append(process)
    return {
        program: sum(sum(process.cpu_times()[:2]) for process in group)
        for program, group in groups.items()
    }
