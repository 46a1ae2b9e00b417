"""The memory of scheduler and worker while millions of calls pass, on RabbitMQ and Postgres."""

from contextlib import ExitStack
from pathlib import Path

import psutil

from flowctl.services.calls import calls
from flowctl.services.networks import sockets
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import OURS
from tests.bench.options import Options
from tests.support.cluster import until

STAGES = 10
"""The memory is read at the start, and after each tenth of the calls."""
PORTION = 25_000
"""Calls that are sent whenever fewer wait."""


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Keep one worker busy."""
    with ExitStack() as stack:
        cluster = start_cluster(stack, home / "servers", OURS)
        control = stack.enter_context(cluster.control())
        socket, (worker,) = sockets.find(control, "p.f"), cluster.workers(control)
        watched = {
            "schedulerd": psutil.Process(cluster.daemons["s1"].process.pid),
            "worker": psutil.Process(worker.pid),
        }

        def wait_until_fewer_than(count: int) -> None:
            def is_low() -> bool:
                return control.broker.depth([socket.queue])[socket.queue].ready < count

            until(is_low, "calls run", pause=0.2)

        def note(done: int) -> None:
            for who, process in watched.items():
                notes.keep(f"{who}/{done}", process.memory_info().rss / 1e6)

        note(0)
        stage = options.endurance // STAGES
        for done in range(stage, options.endurance + 1, stage):
            for first in range(0, stage, PORTION):
                wait_until_fewer_than(PORTION)
                calls.send(control, socket, [calls.json_payload("1")] * min(PORTION, stage - first))
            wait_until_fewer_than(1)
            note(done)
