"""The table of the README: flowctl beside other task queues, under steady load and with a backlog.

The systems take turns, round after round. Only the processes of one of them run at a time, so the
CPU time of the servers is its own.
"""

import statistics
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.bench.cluster import REAL_TIME, SHORT_CLAIM, Cluster
from tests.bench.figures import Notes, log
from tests.bench.names import (
    CELERY_REDIS,
    DBOS,
    DRAMATIQ,
    EMBEDDED,
    HUEY,
    OURS,
    PGQUEUER,
    QUEUE_ALONE,
)
from tests.bench.options import Options
from tests.bench.race.app import FILES, PROCESSOR, AppSystem
from tests.bench.race.course import DEEP, WIDE, install_peers
from tests.bench.race.flow import NETWORK, FlowSystem
from tests.bench.race.marks import Marks
from tests.bench.race.peers import LARGE_PREFETCH, Peer
from tests.bench.race.project import Project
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
WITH_COMPOSITIONS = (OURS, EMBEDDED, CELERY_REDIS, HUEY)
METHOD = (
    "flowctl runs an `App` with typed tasks and default settings, as in the README.",
    f"Celery has the prefork pool and a prefetch of {LARGE_PREFETCH}, as its manual recommends for short tasks.",
    "Dramatiq has its default of 8 threads; its manual recommends nothing else for such tasks.",
    "Huey has a worker thread, as its manual recommends for tasks that neither compute nor wait.",
    "PgQueuer takes 1,024 jobs at a time; its manual recommends more than the default of 10 for short jobs. It has its settings of autovacuum, and a pool for sends from jobs.",
    "DBOS takes part only in the compositions. The chain is one workflow with 100 steps, and each parallel call is a queued workflow.",
)


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure at least `ROUNDS` rounds; a peer that cannot be installed is reported and left out."""
    programs = install_peers(notes, ("celery", "dramatiq", "huey", "pgqueuer", "dbos", "queue"))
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
        all_peers = _peers(home, rabbit.url, postgres, redis.url)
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


def _prepare_flowctl(stack: ExitStack, home: Path, urls: dict[str, str]) -> AppSystem:
    """Return a cluster with a history and the app; its daemons are stopped."""
    home.mkdir()
    env = {"FLOWCTL_NETWORK": NETWORK, **REAL_TIME, **SHORT_CLAIM}
    cluster = Cluster(home, slots=32, env=env, **urls)
    network = FlowSystem(cluster, stack.enter_context(cluster.control()), Marks(home / "marks"))
    project_env = cluster.env | {"RACE_MARKS": str(network.marks.path)}
    system = AppSystem(network, Project(home.with_name(f"{home.name}-app"), FILES, project_env))
    with running(cluster):
        with cluster.history():
            system.apply()
        cluster.flowctl("stop", "history/past", "--wait")
    return system


@contextmanager
def running(cluster: Cluster) -> Iterator[None]:
    """Run the daemons of a cluster during the block."""
    cluster.start()
    try:
        yield
    finally:
        cluster.stop()


def _peers(home: Path, rabbit: str, postgres: PostgresServer, redis: str) -> list[Peer]:
    return [
        Peer(CELERY_REDIS, "celery", rabbit, redis, Marks(home / "celery"), 700, LARGE_PREFETCH),
        Peer(DRAMATIQ, "dramatiq", rabbit, redis, Marks(home / "dramatiq"), 900),
        Peer(HUEY, "huey", "", redis, Marks(home / "huey"), 1400, worker_type="thread"),
        Peer(PGQUEUER, "pgqueuer", "", postgres.database(), Marks(home / "pgqueuer"), PACE),
        Peer(DBOS, "dbos", "", postgres.database(), Marks(home / "dbos"), 0),
        Peer(QUEUE_ALONE, "queue", rabbit, "", Marks(home / "queue"), 0),
    ]


def _turn_of_flowctl(notes: Notes, name: str, system: AppSystem) -> None:
    network = system.network
    with running(network.cluster), network.serve(PROCESSOR):
        notes.take(name, partial(system.measure_steady_load, SERVERS[name]))
        if name == OURS:
            notes.take(f"{QUEUE_ALONE}/trip", partial(_median_ms, network.bare_trips))
            notes.take(f"{QUEUE_ALONE}/commit", partial(_median_ms, network.commits))
        _measure_calls(notes, name, system, PACE)


def _turn_of_peer(notes: Notes, peer: Peer) -> None:
    if peer.name == DBOS:
        _measure_compositions(notes, peer.name, peer)
        return
    notes.take(peer.name, partial(peer.measure_steady_load, SERVERS[peer.name]))
    if peer.name != QUEUE_ALONE:
        _measure_calls(notes, peer.name, peer, peer.pace)


def _measure_calls(notes: Notes, name: str, system: AppSystem | Peer, pace: float) -> None:
    """Measure the round trip, the backlogs and the compositions."""
    count = int(pace * SECONDS)
    trips = FEW_TRIPS if name == PGQUEUER else TRIPS
    notes.take(f"{name}/trip", partial(_median_ms, system.trips, trips))
    notes.take(f"{name}/one", partial(system.rate, count))
    notes.take(f"{name}/flows", partial(system.flows, count // 3))
    if name in WITH_COMPOSITIONS:
        _measure_compositions(notes, name, system)


def _measure_compositions(notes: Notes, name: str, system: AppSystem | Peer) -> None:
    notes.take(f"{name}/wide", partial(system.time_command, "wide", WIDE))
    notes.take(f"{name}/deep", partial(system.time_command, "deep", DEEP))


def _median_ms(measured: Callable[[int], list[float]], count: int = TRIPS) -> float:
    return 1000 * statistics.median(measured(count))
