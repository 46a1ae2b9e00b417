"""The table of the README: flowctl beside other task queues, under steady load and with a backlog.

The systems take turns, round after round. Only the processes of one of them run at a time, so the
CPU time of the servers is its own.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.bench.cluster import SHORT_CLAIM, Cluster
from tests.bench.figures import Notes, log
from tests.bench.names import CELERY_REDIS, DRAMATIQ, EMBEDDED, HUEY, OURS, PGQUEUER, QUEUE_ALONE
from tests.bench.options import Options
from tests.bench.race.course import DEEP, WIDE, install_peers
from tests.bench.race.flow import NETWORK, FlowSystem
from tests.bench.race.marks import Marks
from tests.bench.race.peers import Peer
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer

ROUNDS = 3
TRIPS = 200
FEW_TRIPS = 20
"""For PgQueuer, which takes a tenth of a second for each."""
SECONDS = 1.5
"""About how long a backlog lasts."""
PACE = 8000
"""About how many calls of a backlog flowctl runs in a second."""
RABBITMQ, POSTGRES, REDIS = "beam.smp", "postgres", "redis-server"
SERVERS = {
    OURS: (RABBITMQ, POSTGRES),
    EMBEDDED: (),
    CELERY_REDIS: (RABBITMQ, REDIS),
    DRAMATIQ: (RABBITMQ, REDIS),
    HUEY: (REDIS,),
    PGQUEUER: (POSTGRES,),
    QUEUE_ALONE: (RABBITMQ,),
}
WITH_CANVASES = (CELERY_REDIS, HUEY)


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure at least `ROUNDS` rounds; a peer that cannot be installed is reported and left out."""
    programs = install_peers(notes, ("celery", "dramatiq", "huey", "pgqueuer", "queue"))
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        on_servers = {"state": postgres.database(), "broker": rabbit.url}
        ours = {
            OURS: _prepare_flowctl(stack, home / "servers", on_servers),
            EMBEDDED: _prepare_flowctl(stack, home / "embedded", {}),
        }
        all_peers = _peers(home, rabbit.url, postgres.database(), redis.url)
        peers = [peer for peer in all_peers if peer.program in programs]
        for peer in peers:
            peer.install()
        rounds = max(ROUNDS, options.rounds)
        for number in range(rounds):
            log(f"round {number + 1} of {rounds}")
            for name, system in ours.items():
                _turn_of_flowctl(notes, name, system)
            for peer in peers:
                _turn_of_peer(notes, peer)


def _prepare_flowctl(stack: ExitStack, home: Path, urls: dict[str, str]) -> FlowSystem:
    """Return a cluster with a history and the network of the race; its daemons are stopped."""
    home.mkdir()
    env = {"FLOWCTL_NETWORK": NETWORK, "FLOWCTL_TIME_SCALE": "1", **SHORT_CLAIM}
    cluster = Cluster(home, slots=32, env=env, **urls)
    system = FlowSystem(cluster, stack.enter_context(cluster.control()), Marks(home / "marks"))
    with _running(cluster):
        with cluster.history():
            system.apply()
        cluster.flowctl("stop", "history/past", "--wait")
    return system


@contextmanager
def _running(cluster: Cluster) -> Iterator[None]:
    cluster.start()
    try:
        yield
    finally:
        cluster.stop()


def _peers(home: Path, rabbit: str, postgres: str, redis: str) -> list[Peer]:
    return [
        Peer(CELERY_REDIS, "celery", rabbit, redis, Marks(home / "celery"), 500),
        Peer(DRAMATIQ, "dramatiq", rabbit, redis, Marks(home / "dramatiq"), 900),
        Peer(HUEY, "huey", "", redis, Marks(home / "huey"), 1400),
        Peer(PGQUEUER, "pgqueuer", "", postgres, Marks(home / "pgqueuer"), 1400),
        Peer(QUEUE_ALONE, "queue", rabbit, "", Marks(home / "queue"), 0),
    ]


def _turn_of_flowctl(notes: Notes, name: str, system: FlowSystem) -> None:
    count = int(PACE * SECONDS)
    with _running(system.cluster):
        with system.serve("one"):
            notes.take(name, partial(system.measure_steady_load, SERVERS[name]))
            notes.take(f"{name}/trip", partial(_median_ms, system.trips))
            if name == OURS:
                notes.take(f"{QUEUE_ALONE}/trip", partial(_median_ms, system.bare_trips))
                notes.take(f"{QUEUE_ALONE}/commit", partial(_median_ms, system.commits))
            notes.take(f"{name}/one", partial(system.rate, "one", count))
        with system.serve("stages"):
            notes.take(f"{name}/flows", partial(system.flows, count // 3))
        with system.serve("steps"):
            notes.take(f"{name}/wide", partial(system.wide, WIDE))
            notes.take(f"{name}/deep", partial(system.deep, DEEP))


def _turn_of_peer(notes: Notes, peer: Peer) -> None:
    name = peer.name
    notes.take(name, partial(peer.measure_steady_load, SERVERS[name]))
    if name == QUEUE_ALONE:
        return
    count = int(peer.pace * SECONDS)
    trips = FEW_TRIPS if name == PGQUEUER else TRIPS
    notes.take(f"{name}/trip", partial(_median_ms, peer.trips, trips))
    notes.take(f"{name}/one", partial(peer.rate, count))
    notes.take(f"{name}/flows", partial(peer.flows, count // 3))
    if name in WITH_CANVASES:
        notes.take(f"{name}/wide", partial(peer.time_command, "wide", WIDE))
        notes.take(f"{name}/deep", partial(peer.time_command, "deep", DEEP))


def _median_ms(measured: Callable[[int], list[float]], count: int = TRIPS) -> float:
    return 1000 * statistics.median(measured(count))
