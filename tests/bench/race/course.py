"""The race: who runs, and in which order.

The machine is noisy, so the systems take turns, round after round, and the middle of their rounds
counts. Only ratios within one run say something.
"""

import random
import statistics
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.bench.cluster import SHORT_CLAIM, Cluster
from tests.bench.figures import Found, Notes, log
from tests.bench.names import (
    BARE_DRAMATIQ,
    CAREFUL_CELERY,
    CELERY,
    CELERY_REDIS,
    DASK,
    DBOS,
    DRAMATIQ,
    EMBEDDED,
    HUEY,
    OURS,
    RAY,
    TASKIQ,
)
from tests.bench.options import Options
from tests.bench.race.flow import WORKERS, FlowSystem
from tests.bench.race.marks import Marks, Nap, idle, makespan
from tests.bench.race.peers import (
    DEFAULT_PREFETCH,
    LARGE_PREFETCH,
    OFFLINE,
    MemoryPeer,
    Peer,
    python,
)
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer

Acts = Mapping[str, Callable[[], Found]]
PROGRAMS = ("celery", "dramatiq", "dbos", "taskiq", "huey", "dask", "ray")
TRIPS = 300
NAPS = 240
"""Calls for fairness: about a minute of work for four, so that the last long one does not decide."""
WIDE, DEEP = 1000, 100
AHEAD = 160
"""Calls that wait while something grows: eight seconds for one."""
PACE = {OURS: 4000.0, EMBEDDED: 3000.0}
"""About how many calls a second flowctl takes: a run is made as long as wanted."""
METHOD = (
    f"Celery and taskiq have a prefetch of {LARGE_PREFETCH}, as their manuals recommend for many short tasks; taskiq has uvloop.",
)


@dataclass(frozen=True, slots=True)
class Course:
    """The servers and everybody who runs on them."""

    ours: dict[str, FlowSystem]
    peers: dict[str, Peer]
    seconds: float
    notes: Notes

    @property
    def servers(self) -> FlowSystem:
        """flowctl on the servers that the peers use, too."""
        return self.ours[OURS]

    def count(self, pace: float) -> int:
        """Return how many calls make a run of the wanted length."""
        return max(100, int(pace * self.seconds))

    def those(self, *names: str) -> list[Peer]:
        """Return some peers, without those that could not be installed."""
        return [self.peers[name] for name in names if name in self.peers]


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Run the race; a peer that cannot be installed is reported and left out."""
    with set_up_course(home, notes, options.seconds, install_peers(notes)) as course:
        for number in range(options.rounds):
            for part in PARTS:
                log(f"round {number + 1} of {options.rounds}: {part.__name__}")
                part(course)


def install_peers(notes: Notes, programs: Sequence[str] = PROGRAMS) -> list[str]:
    """Install the programs of the peers, and return those that can run."""
    found = []
    for program in programs:
        try:
            python(program)
        except (OSError, subprocess.SubprocessError) as error:
            notes.record_failure(program, error)
        else:
            found.append(program)
    return found


@contextmanager
def set_up_course(
    home: Path, notes: Notes, seconds: float, programs: Sequence[str]
) -> Iterator[Course]:
    """Start the servers and flowctl on both pairs, and list the peers that use these programs."""
    with ExitStack() as stack:
        rabbit, postgres, redis = RabbitServer(), PostgresServer(careful=True), RedisServer()
        for server in (rabbit, postgres, redis):
            stack.callback(server.close)
            server.start()
        on_servers = {"state": postgres.database(), "broker": rabbit.url}
        yield Course(
            ours={
                OURS: _flowctl(stack, home / "servers", on_servers),
                EMBEDDED: _flowctl(stack, home / "embedded", {}),
            },
            peers={
                peer.name: peer
                for peer in _peers(home, rabbit, postgres, redis.url)
                if peer.program in programs
            },
            seconds=seconds,
            notes=notes,
        )


def _flowctl(stack: ExitStack, home: Path, urls: dict[str, str]) -> FlowSystem:
    home.mkdir()
    env = {"FLOWCTL_NETWORK": "race", **SHORT_CLAIM}
    cluster = Cluster(home, agents=WORKERS, slots=32, env=env, **urls)
    stack.callback(cluster.stop)
    control = stack.enter_context(cluster.start().control())
    stack.enter_context(cluster.history())
    made = FlowSystem(cluster, control, Marks(home / "marks"))
    made.apply()
    return made


def _peers(home: Path, rabbit: RabbitServer, postgres: PostgresServer, redis: str) -> list[Peer]:
    sql = "db+" + postgres.database().replace("postgresql://", "postgresql+psycopg2://")

    def peer(
        name: str,
        program: str,
        results: str,
        pace: float,
        file: str,
        prefetch: int = LARGE_PREFETCH,
    ) -> Peer:
        return Peer(name, program, rabbit.url, results, Marks(home / file), pace, prefetch)

    return [
        peer(CELERY, "celery", sql, 180, "celery-sql"),
        peer(CAREFUL_CELERY, "celery", sql, 180, "celery-careful", prefetch=1),
        peer(CELERY_REDIS, "celery", redis, 600, "celery-redis"),
        peer(DRAMATIQ, "dramatiq", redis, 1200, "dramatiq"),
        peer(BARE_DRAMATIQ, "dramatiq", "", 1700, "dramatiq-bare"),
        peer(DBOS, "dbos", postgres.database(), 250, "dbos"),
        peer(TASKIQ, "taskiq", redis, 600, "taskiq"),
        peer(HUEY, "huey", redis, 1000, "huey"),
        MemoryPeer(DASK, "dask", "", "memory", Marks(home / "dask"), 1000),
        MemoryPeer(RAY, "ray", "", "memory", Marks(home / "ray"), 2000, wrapper=OFFLINE),
    ]


# What is measured


def turn(course: Course, name: str, processors: Sequence[str], acts: Acts) -> None:
    """Let some processors of flowctl run, measure, and let them rest again."""

    def go() -> dict[str, float]:
        with course.ours[name].serve(*processors):
            for what, act in acts.items():
                course.notes.take(f"{name}/{what}" if what else name, act)
        return {}

    course.notes.take(name, go)


def hops(course: Course) -> None:
    """One durable hop: no-op calls a second with one and with two processes; two-stage flows."""
    for name, system in course.ours.items():
        count = course.count(PACE[name])
        acts: Acts = {
            "one": partial(system.rate, "one", count),
            "two": partial(system.rate, "two", count),
            "flows": partial(system.flows, count // 2),
        }
        turn(course, name, ("one", "two", "stages"), acts)
        if name == OURS:
            course.notes.take(f"{name}/bare", partial(system.bare_rate, 2 * count))
    for name, peer in course.peers.items():
        if name != CAREFUL_CELERY:
            count = course.count(peer.pace)
            course.notes.take(f"{name}/one", partial(peer.rate, count))
            course.notes.take(f"{name}/two", partial(peer.rate, 2 * count, 2))
            course.notes.take(f"{name}/flows", partial(peer.flows, max(100, count // 3)))


def trips(course: Course) -> None:
    """The round trip of one call to an idle worker."""
    for name, system in course.ours.items():
        turn(course, name, ["one"], {"": partial(_percentiles, system.trips)})
        if name == OURS:
            course.notes.take(f"{name}/bare trip", partial(_percentiles, system.bare_trips))
    for name, peer in course.peers.items():
        if peer.has_results and name != CAREFUL_CELERY:
            course.notes.take(name, partial(_percentiles, peer.trips))
    for what, act in (("commit", course.servers.commits), ("confirm", course.servers.confirms)):
        found = partial(_percentiles, act)
        course.notes.take(f"{OURS}/one {what}", found)


def _percentiles(measured: Callable[[int], list[float]]) -> dict[str, float]:
    found = sorted(1000 * seconds for seconds in measured(TRIPS))
    return {"p50": statistics.median(found), "p99": found[int(0.99 * len(found))]}


def lighter(course: Course) -> None:
    """What it brings to record less; joins; sends."""
    system, count = course.servers, course.count(PACE[OURS])
    for track in ("errors", "none"):
        turn(course, OURS, [track], {f"track {track}": partial(system.rate, track, count)})
    turn(course, OURS, ("sides", "pair"), {"pairs": partial(system.pairs, count // 3)})
    course.notes.take(f"{OURS}/sends, Python", partial(system.measure_sends, count))
    course.notes.take(f"{OURS}/sends, shell", partial(system.measure_shell_sends, count))


def measure_cpu_bound(course: Course) -> None:
    """Calls that use a cpu: what a second executor brings."""
    for processor, executors in (("burn1", 1), ("burn2", 2)):
        acts: Acts = {
            f"{1000 * cost:.0f} ms of cpu, {executors}": partial(
                course.servers.measure_cpu_bound,
                processor,
                cost,
                int(executors * course.seconds / cost),
            )
            for cost in (0.005, 0.02)
        }
        turn(course, OURS, [processor], acts)


def fairness(course: Course) -> None:
    """Four workers and calls of 1 ms to 2 s, mixed: who waits while others hoard."""
    dice = random.Random(7)
    naps = [round(0.001 * 2000 ** dice.random(), 4) for _ in range(NAPS)]
    ideal = max(sum(naps) / WORKERS, *naps)
    turn(course, OURS, ["naps"], {"": lambda: _fair(course.servers.naps(naps), ideal)})
    for peer in (*_default_celery(course), *course.those(CAREFUL_CELERY, DRAMATIQ)):
        course.notes.take(peer.name, lambda peer=peer: _fair(peer.naps(naps, WORKERS), ideal))


def _default_celery(course: Course) -> list[Peer]:
    """Return Celery without the large prefetch, which is meant for short calls only."""
    return [replace(peer, prefetch=DEFAULT_PREFETCH) for peer in course.those(CELERY)]


def _fair(seen: list[Nap], ideal: float) -> dict[str, float]:
    return {"makespan": makespan(seen) / ideal, "idle": idle(seen, WORKERS)}


def measure_scale_out(course: Course) -> None:
    """One executor more, by command, until it runs its first call."""
    for name, system in course.ours.items():
        acts: Acts = {"grown": lambda system=system: _median(lambda: system.time_scale_out(AHEAD))}
        turn(course, name, ["grow"], acts)
    for peer in _default_celery(course):
        course.notes.take(f"{peer.name}/grown", partial(peer.time_scale_out, AHEAD))


def _median(act: Callable[[], float]) -> float:
    return statistics.median(act() for _ in range(3))


def canvases(course: Course) -> None:
    """Calls made of calls: a fan-in of a thousand, and a hundred in a row."""
    acts: Acts = {
        "wide": partial(course.servers.wide, WIDE), "deep": partial(course.servers.deep, DEEP)
    }  # fmt: skip
    turn(course, OURS, ["steps"], acts)
    both = ("steps", "other")
    turn(course, OURS, both, {"deep, two processors": partial(course.servers.deep, DEEP, both)})
    for peer in course.those(CELERY, CELERY_REDIS, DBOS, HUEY, DASK, RAY):
        course.notes.take(f"{peer.name}/wide", partial(peer.time_command, "wide", WIDE))
    for peer in course.those(CELERY, CELERY_REDIS, DBOS, TASKIQ, HUEY, DASK, RAY):
        course.notes.take(f"{peer.name}/deep", partial(peer.time_command, "deep", DEEP))


PARTS: tuple[Callable[[Course], None], ...] = (
    hops, trips, lighter, measure_cpu_bound, trips, fairness, measure_scale_out, trips, canvases,
)  # fmt: skip
"""Round trips depend most on the moment, so the median of three turns counts."""
