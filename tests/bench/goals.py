"""What is to be reached, held against what was measured in the same run (pure)."""

from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from tests.bench.figures import Figures
from tests.bench.names import (
    CELERY,
    CELERY_REDIS,
    DBOS,
    DRAMATIQ,
    EMBEDDED,
    GUARANTEES,
    OURS,
    WAITING_PEERS,
)

Value = Callable[[Figures], float | None]
FLAT = 10.0
"""Percent by which memory may grow and still be called flat."""
_RETURNED = [(name, verb) for name in (OURS, EMBEDDED) for verb in ("chains", "maps", "sagas")]
_MILLION = "1,000,000"
_UNUSED_EMBEDDED = f"unused-embedded/{EMBEDDED}"
_UNUSED_SERVERS = f"unused-servers/{OURS}"


class Goal(NamedTuple):
    """One goal: where it stands, what it says, the figure that is held against it."""

    number: str
    text: str
    value: Value
    bound: float
    at_most: bool = True
    unit: str = ""


class Verdict(NamedTuple):
    """One goal, and what became of it."""

    goal: Goal
    value: float | None

    @property
    def is_met(self) -> bool:
        """Whether it is reached; what was not measured is not."""
        if self.value is None:
            return False
        if self.goal.at_most:
            return self.value <= self.goal.bound
        return self.value >= self.goal.bound

    @property
    def word(self) -> str:
        """The verdict in words."""
        if self.value is None:
            return "not measured"
        return "met" if self.is_met else "**not met**"


def verdicts(figures: Figures) -> list[Verdict]:
    """Return what became of every goal."""
    return [Verdict(goal, goal.value(figures)) for goal in GOALS]


# How a figure comes about


def of(name: str) -> Value:
    """Take a figure as it is."""
    return lambda figures: figures.get(name)


def _among_many(retry: str) -> Value:
    return ratio(f"repairs/{OURS}/{retry}, among 20,000", f"repairs/{OURS}/{retry}, among 20")


def ratio(one: str, other: str) -> Value:
    """Divide two figures of the same run."""

    def value(figures: Figures) -> float | None:
        first, second = figures.get(one), figures.get(other)
        return first / second if first is not None and second else None

    return value


def worst(*names: str) -> Value:
    """Take the largest; none where one is missing."""
    return _largest(*map(of, names))


def _largest(*values: Value) -> Value:
    def value(figures: Figures) -> float | None:
        found = [read(figures) for read in values]
        known = [item for item in found if item is not None]
        return max(known) if known and len(known) == len(found) else None

    return value


def _growth(name: str, who: str) -> Value:
    """How much the memory grew from before to the most with a million queued, in percent."""

    def value(figures: Figures) -> float | None:
        before, *later = (
            figures.get(f"backlog/{name}/{when}: memory of {who}, MB")
            for when in ("nothing queued", f"{_MILLION} queued", f"{_MILLION} queued, draining")
        )
        known = [item for item in later if item is not None]
        return 100 * (max(known) / before - 1) if before and known else None

    return value


def _percent(value: Value) -> Value:
    return lambda figures: None if (found := value(figures)) is None else 100 * found


def _against_waiting_peers(figures: Figures) -> float | None:
    times = [figures.get(f"waiting/{peer}/time, s") for peer in WAITING_PEERS.values()]
    ours, known = figures.get(f"waiting/{OURS}/time, s"), list(filter(None, times))
    return min(known) / ours if ours and known else None


def _against_fastest_peer(what: str) -> Value:
    """Divide the shortest time of the other systems by that of flowctl."""

    def value(figures: Figures) -> float | None:
        peers = GUARANTEES.keys() - {OURS, EMBEDDED}
        times = [found for peer in peers if (found := figures.get(_race(peer, what)))]
        ours = figures.get(_race(OURS, what))
        return min(times) / ours if times and ours else None

    return value


def _against_composing_peers(figures: Figures) -> float | None:
    """The lowest rate of returned compositions, divided by that of Celery or DBOS."""
    inverse = _largest(
        *(
            ratio(f"compositions/{peer}/{verb}", f"compositions/{name}/{verb}")
            for name, verb in _RETURNED
            for peer in (CELERY_REDIS, DBOS)
        )
    )(figures)
    return 1 / inverse if inverse else None


def series(figures: Figures, prefix: str) -> dict[int, float]:
    """Return the figures whose names end with a size, by size."""
    return dict(sorted((int(size), value) for size, value in figures.below(prefix).items()))


def _steepest_payload(figures: Figures) -> float | None:
    """The largest factor between the round trips of two successive sizes."""
    factors = [
        larger / smaller
        for name in (EMBEDDED, OURS)
        for smaller, larger in pairwise(series(figures, f"payloads/{name}/").values())
    ]
    return max(factors, default=None)


def _scheduler_growth(figures: Figures) -> float | None:
    """How much the memory grew after the first tenth of the calls, in percent."""
    memory = list(series(figures, "endurance/schedulerd/").values())[1:]
    return 100 * (max(memory) / memory[0] - 1) if memory else None


def _unused_figure(what: str) -> Value:
    """The worse figure of both pairs."""
    return _largest(*(_of_unused(pair, what) for pair in (_UNUSED_EMBEDDED, _UNUSED_SERVERS)))


def _of_unused(pair: str, what: str) -> Value:
    """A figure of one pair, if it was measured with 1,000 processors or more."""

    def value(figures: Figures) -> float | None:
        count = figures.get(f"{pair}/processors") or 0
        return figures.get(f"{pair}/{what}") if count >= 1000 else None

    return value


def _against_heavy_celery(what: str) -> Value:
    return ratio(f"heavy/{OURS}/{what}", f"heavy/{CELERY_REDIS}/{what}")


def _everyday(name: str, what: str) -> Value:
    return ratio(f"everyday/{name}/{what}", f"everyday/{CELERY_REDIS}/{what}")


def _ordinary(what: str) -> Value:
    """The larger figure of both brokers."""
    return worst(*(f"ordinary/{name}/{what}" for name in (EMBEDDED, OURS)))


def _requests_per_further_task(figures: Figures) -> float | None:
    one, sixty = (figures.get(f"tasks/{count}/requests") for count in (1, 60))
    return None if one is None or sixty is None else (sixty - one) / 59


def _retention_ratio(one: str, other: str) -> Value:
    """The larger ratio of the two databases."""
    databases = ("SQLite", "Postgres")
    return _largest(
        *(ratio(f"retention/{db}/{one}", f"retention/{db}/{other}") for db in databases)
    )


def _large(what: str, size: int, *operation: str) -> Value:
    return worst(
        *(f"large/{db}/{what}/{size}/{item}" for db in ("SQLite", "Postgres") for item in operation)
    )


def _against_rabbit_peers(who: str, what: str, best: Callable[..., float] = min) -> Value:
    """Divide a figure of the headline by the better of those of Celery and Dramatiq."""

    def value(figures: Figures) -> float | None:
        ours, *peers = (
            figures.get(f"headline/{name}/{what}") for name in (who, CELERY_REDIS, DRAMATIQ)
        )
        return ours / best(peers) if ours and all(peers) else None

    return value


def _race(who: str, what: str) -> str:
    return f"race/{who}/{what}"


_ONE, _PASS = _race(OURS, "one"), ("a pass with nothing to do", "a pass after it")
_TEN = 10_000_000

GOALS = (
    Goal("1a", "calls per second of one executor (RabbitMQ + Postgres)", of(_ONE), 4000, False, unit="calls/s"),
    Goal("1b", "calls per second of one executor, compared with a Celery process, results in Postgres", ratio(_ONE, _race(CELERY, "one")), 25, False, unit="x"),
    Goal("1c", "calls per second of one executor, compared with a Dramatiq process, results in Redis", ratio(_ONE, _race(DRAMATIQ, "one")), 3.5, False, unit="x"),
    Goal("1d", "calls per second of two executors, compared with one", ratio(_race(OURS, "two"), _ONE), 1, False, unit="x"),
    Goal("1e", "calls per second of one executor (SQLite)", of(_race(EMBEDDED, "one")), 3000, False, unit="calls/s"),
    Goal("1f", "calls per second of one executor, compared with a program that only receives, records and acknowledges", _percent(ratio(_ONE, _race(OURS, "bare"))), 70, False, unit="%"),
    Goal("2a", "two-stage flows per second, compared with Dramatiq, results in Redis", ratio(_race(OURS, "flows"), _race(DRAMATIQ, "flows")), 3.5, False, unit="x"),
    Goal("2b", "two-stage flows per second, compared with Celery, results in Postgres", ratio(_race(OURS, "flows"), _race(CELERY, "flows")), 25, False, unit="x"),
    Goal("3a", "time from calling an idle worker to the result, compared with a program that only receives, records and replies", ratio(f"trip/{OURS}/round trip of the Python client, ms", f"trip/{OURS}/round trip to a program that only receives, records and replies, ms"), 1.5, unit="x"),
    Goal("3b", "time from calling an idle worker to the result, 99th percentile", of(_race(OURS, "p99")), 4, unit="ms"),
    Goal("3c", "speed of this round trip, compared with Celery, results in Redis", ratio(_race(CELERY_REDIS, "p50"), _race(OURS, "p50")), 1, False, unit="x"),
    Goal("3d", "speed of the round trip to an idle worker (SQLite), compared with Celery, results in Redis", ratio(_race(CELERY_REDIS, "p50"), _race(EMBEDDED, "p50")), 1, False, unit="x"),
    Goal("3f", "time of a round trip with a value of ten times the size, from 1 kB to 10 MB, the steepest step", _steepest_payload, 10, unit="x"),
    Goal("3g", "1 GB between two steps through a directory, compared with writing it with fsync and reading it", ratio("values/directory/time, s", "values/directory/written and read directly, s"), 2, unit="x"),
    Goal("3h", "the same through Postgres, compared with its client", ratio("values/Postgres/time, s", "values/Postgres/written and read directly, s"), 1.5, unit="x"),
    Goal("3i", "the same through MinIO, compared with its client", ratio("values/MinIO/time, s", "values/MinIO/written and read directly, s"), 1.5, unit="x"),
    Goal("3j", "memory of a worker that passes 1 GB, with any store", worst(*(f"values/{store}/worker, MB" for store in ("directory", "Postgres", "MinIO"))), 150, unit="MB"),
    Goal("4a", "messages per second sent from Python and confirmed by the broker", of(_race(OURS, "sends, Python")), 5000, False, unit="messages/s"),
    Goal("4b", "messages per second sent by `flowctl send --each`, with its start", of(_race(OURS, "sends, shell")), 3000, False, unit="messages/s"),
    Goal("5", "240 calls of 1 ms to 2 s on four workers: total time, compared with the ideal", of(_race(OURS, "makespan")), 1.15, unit="x"),
    Goal("5b", "2,000 calls that wait for 0.5 s, 500 at once in one executor: time, compared with the ideal", of(f"waiting/{OURS}/times the ideal"), 1.2, unit="x"),
    Goal("5c", "speed of these calls, compared with the fastest other system", _against_waiting_peers, 1, False, unit="x"),
    Goal("5d", "memory of worker and executor for these calls", of(f"waiting/{OURS}/memory, MB"), 100, unit="MB"),
    Goal("5e", "memory of worker and executor with 10,000 calls at once", of("waiting/10,000 at once/memory, MB"), 250, unit="MB"),
    Goal("5f", "of these 10,000 calls, lost or recorded twice after `kill -9`", of("waiting/10,000 at once/lost or recorded twice"), 0),
    Goal("6a", "calls that compute for 5 ms: rate of two executors, compared with one", ratio(_race(OURS, "5 ms of cpu, 2"), _race(OURS, "5 ms of cpu, 1")), 1.85, False, unit="x"),
    Goal("6b", "calls that compute for 20 ms: rate of two executors, compared with one", ratio(_race(OURS, "20 ms of cpu, 2"), _race(OURS, "20 ms of cpu, 1")), 1.85, False, unit="x"),
    Goal("6c", "additional run time of `make demo` on one core, compared with `multiprocessing.Pool`", of("codestats/1/overhead, %"), 10, unit="%"),
    Goal("6d", "additional run time of `make demo` on two cores, compared with `multiprocessing.Pool`", of("codestats/2/overhead, %"), 10, unit="%"),
    Goal("6e", "function of 20 ms a call and 0.1 ms a value: rate with `batch`, compared with calling it directly with full batches", ratio(f"batches/{OURS}/values a second", "batches/called directly/values a second"), 0.8, False, unit="x"),
    Goal("6f", "time from the first `yield` of a stream to the start of the next function", of(f"streams/{OURS}/streamed value, ms"), 20, unit="ms"),
    Goal("6g", "memory of both workers and executors while a CSV file of 2 GB is streamed row by row", of(f"streams/{OURS}/memory, MB"), 200, unit="MB"),
    Goal("7a", "CPU use of an idle worker with its executor, of one core", worst(*(f"idle/{n}/worker, % of a cpu" for n in (EMBEDDED, OURS))), 0.3, unit="%"),
    Goal("7b", "CPU use of an idle agentd, of one core", worst(*(f"idle/{n}/agentd, % of a cpu" for n in (EMBEDDED, OURS))), 0.5, unit="%"),
    Goal("7c", "CPU use of an idle schedulerd, of one core", worst(*(f"idle/{n}/schedulerd, % of a cpu" for n in (EMBEDDED, OURS))), 0.5, unit="%"),
    Goal("7d", "memory of an idle worker, agentd or schedulerd, the largest", worst(*(f"idle/{n}/{who}, MB" for n in (EMBEDDED, OURS) for who in ("worker", "agentd", "schedulerd"))), 45, unit="MB"),
    Goal("7e", "time from entering `flowctl scale price=+1` to the first call of the new executor", worst(_race(OURS, "grown"), _race(EMBEDDED, "grown")), 0.5, unit="s"),
    Goal("7f", "memory of an agent with 1,000 processors that nobody calls (`idle_after`)", _unused_figure("MB"), 1000, unit="MB"),
    Goal("7g", "CPU use of this agent, of one core", _unused_figure("% of a cpu"), 2, unit="%"),
    Goal("7h", "time from the first call of such a processor to its result", _unused_figure("first call, ms"), 150, unit="ms"),
    Goal("7i", "additional memory of schedulerd after the first tenth of 5,000,000 calls", _scheduler_growth, FLAT, unit="%"),
    Goal("7j", "CPU use of daemons, worker and database with 100,000 waiting runs, compared with none", _largest(*(ratio(f"waits/{n}/with waiting runs, % of a cpu", f"waits/{n}/without waiting runs, % of a cpu") for n in (EMBEDDED, OURS))), 1.5, unit="x"),
    Goal("7k", "waiting runs that use an executor, or are lost by retention, a restart or a restore", worst(*(f"waits/{n}/{what}" for n in (EMBEDDED, OURS) for what in ("busy executors", "lost by retention and a restart", "lost by a restore"))), 0),
    Goal("8a", "run time of `flowctl ls`, compared with starting Python", of("startup/commands/ls, times bare Python"), 12, unit="x"),
    Goal("8b", "run time of `flowctl --help`, compared with starting Python", of("startup/commands/--help, times bare Python"), 12, unit="x"),
    Goal("8c", "run time of a completion in the shell, compared with starting Python", of("startup/commands/completion, times bare Python"), 12, unit="x"),
    Goal("8d", "time for `flowctl up -d`, `apply` and a first `call` with its result (SQLite)", of("startup/from up to the first result, s"), 3, unit="s"),
    Goal("8e", "CPU time of a key in the graph editor, network of 200 processors, the slowest", worst(*(f"editing/200/{key}, CPU ms" for key in ("move", "scale", "undo"))), 50, unit="ms"),
    Goal("9a", "listing 1,000 processors or their 2,000 plugs", _large("processors", 1000, "ls processors", "ls plugs"), 1, unit="s"),
    Goal("9b", "applying one change to a network of 1,000 processors", _large("processors", 1000, "apply of one change"), 1, unit="s"),
    Goal("9c", "one planning cycle of the scheduler with 1,000 processors", _large("processors", 1000, *_PASS), 1, unit="s"),
    Goal("9d", "planning 10,000 deployments on 1,000 agents", worst("planner/BALANCED/plan, s", "planner/EFFICIENT/plan, s"), 1, unit="s"),
    Goal("9e", "storing a plan of 10,000 deployments on 1,000 agents", worst("planner/SQLite/commit, s", "planner/Postgres/commit, s"), 3, unit="s"),
    Goal("9f", "overloaded agents after planning 10,000 deployments on 1,000 agents", worst(*(f"planner/{item}/overfilled" for item in ("BALANCED", "EFFICIENT", "SQLite", "Postgres"))), 0),
    Goal("9g", "listing the latest of 10,000,000 recorded calls", _large("calls", _TEN, "ls calls", "ls calls of a network that has few"), 1, unit="s"),
    Goal("9h", "reading the trace of one of 10,000,000 recorded calls", _large("calls", _TEN, "trace"), 1, unit="s"),
    Goal("9i", "deleting 500 of 10,000,000 recorded calls", _large("calls", _TEN, "retention, one transaction"), 1, unit="s"),
    Goal("9j", "workers on 10 agents that ran calls, on a Postgres with max_connections = 100", of("workers/all have calls/workers that ran calls"), 200, False),
    Goal("9k", "connections that this Postgres refused", of("workers/connections that Postgres refused"), 0),
    Goal("10a", "rate with 1,000,000 waiting messages, compared with 20,000 (SQLite)", of(f"backlog/{EMBEDDED}/{_MILLION} queued: of the small case, %"), 90, False, unit="%"),
    Goal("10b", "rate with 1,000,000 waiting messages, compared with 20,000 (RabbitMQ + Postgres)", of(f"backlog/{OURS}/{_MILLION} queued: of the small case, %"), 90, False, unit="%"),
    Goal("10c", "additional memory of flowctl with 1,000,000 waiting messages (SQLite)", _growth(EMBEDDED, "flowctl"), FLAT, unit="%"),
    Goal("10d", "additional memory of flowctl with 1,000,000 waiting messages (RabbitMQ + Postgres)", _growth(OURS, "flowctl"), FLAT, unit="%"),
    Goal("10e", "additional memory of RabbitMQ with 1,000,000 waiting messages", _growth(OURS, "RabbitMQ"), FLAT, unit="%"),
    Goal("11a", "canvas of 1,000 parallel calls: speed, compared with Celery's chord", ratio(_race(CELERY, "wide"), _race(OURS, "wide")), 1, False, unit="x"),
    Goal("11b", "canvas of 100 successive calls: speed, compared with Celery's chain", ratio(_race(CELERY, "deep"), _race(OURS, "deep")), 1, False, unit="x"),
    Goal("11c", "time of a canvas of 100 successive calls", of(_race(OURS, "deep")), 0.5, unit="s"),
    Goal("11d", "speed of this canvas, compared with the fastest other system", _against_fastest_peer("deep"), 1, False, unit="x"),
    Goal("12a", "additional time of a call if its function runs in a container", of("containers/call/more, %"), 10, unit="%"),
    Goal("12b", "time for `flowctl scale NAME=2 --wait` of a processor in a container, local image", of("containers/scale, s/container"), 1, unit="s"),
    Goal("13a", "start of a call of another partition while 100,000 are held and an executor is free", worst(*(f"partitions/{n}/start beside 100,000 held, ms" for n in (EMBEDDED, OURS))), 100, unit="ms"),
    Goal("13b", "start of such a call directly behind a burst of 100,000", worst(*(f"partitions/{n}/start behind a burst, s" for n in (EMBEDDED, OURS))), 15, unit="s"),
    Goal("13c", "calls per second with a limit and 10,000 partitions, including their sending", of(f"partitions/{OURS}/calls a second, 1,000 held"), 2000, False, unit="/s"),
    Goal("13d", "the same with SQLite", of(f"partitions/{EMBEDDED}/calls a second, 1,000 held"), 2000, False, unit="/s"),
    Goal("13e", "this rate, compared with a partitioned queue of DBOS", ratio(f"partitions/{OURS}/calls a second, 1,000 held", "partitions/DBOS, Postgres/calls a second, 1,000 held"), 1, False, unit="x"),
    Goal("13f", "this rate with 1,000,000 held calls, compared with 1,000", ratio(f"partitions/{OURS}/calls a second, 1,000,000 held", f"partitions/{OURS}/calls a second, 1,000 held"), 0.9, False, unit="x"),
    Goal("13g", "the same with SQLite", ratio(f"partitions/{EMBEDDED}/calls a second, 1,000,000 held", f"partitions/{EMBEDDED}/calls a second, 1,000 held"), 0.9, False, unit="x"),
    Goal("14a", "calls per second of a Celery application, compared with Celery's workers and results in Postgres", ratio(f"celery/{OURS}/calls a second", f"celery/{CELERY}/calls a second"), 10, False, unit="x"),
    Goal("14b", "the same, compared with results in Redis", ratio(f"celery/{OURS}/calls a second", f"celery/{CELERY_REDIS}/calls a second"), 3, False, unit="x"),
    Goal("14c", "its tasks that are lost when workers are killed", of(f"celery/{OURS}/lost tasks"), 0),
    Goal("14d", "its chords that do not fire exactly once when workers are killed", of(f"celery/{OURS}/chords that did not fire once"), 0),
    Goal("17a", "withdrawal of a canary that fails every call, or is three times slower (50 calls a second, 10 %)", worst(*(f"releases/{n}/withdrawn after, s" for n in ("fails every call", "three times slower"))), 120, unit="s"),
    Goal("17b", "withdrawal of a canary that fails 5 % of its calls, beside 1 %", of("releases/fails 5 %/withdrawn after, s"), 300, unit="s"),
    Goal("17c", "messages that these releases lose", worst(*(f"releases/{n}/lost" for n in ("fails every call", "fails 5 %", "three times slower", "equally good"))), 0),
    Goal("17d", "simulated releases of equal code that are promoted within ten minutes, of 100", of("releases/100 simulated releases of equal code/promoted within ten minutes"), 95, False),
    Goal("17e", "those that are withdrawn", of("releases/100 simulated releases of equal code/withdrawn"), 1),
    Goal("18a", "finding one run by a tag among 10,000,000 recorded calls, with its place or its calls", _large("calls", _TEN, "find", "ls calls --tag"), 0.1, unit="s"),
    Goal("18b", "additional time per call with a tag on every run, including the sending", worst(*(f"tags/{n}/tags, added time per call, %" for n in (EMBEDDED, OURS))), 5, unit="%"),
    Goal("18c", "the same for versions and tags, compared with 0.4.0", worst(*(f"tags/{n}/versions and tags, added time per call, %" for n in (EMBEDDED, OURS))), 5, unit="%"),
    Goal("19a", "planted causes that `errors explain` finds among noise, without a false one", of("causes/simulated/planted causes found, and no other, %"), 95, False, unit="%"),
    Goal("19b", "simulations of random failures in which it reports a cause", of("causes/simulated/random failures with a cause, %"), 1, unit="%"),
    Goal("19c", "its time among 1,100,000 calls", worst(*(f"causes/{n}/1,100,000 calls, s" for n in ("SQLite", "Postgres"))), 2, unit="s"),
    Goal("20a", "start of a program and its first send, compared with the faster of Celery and Dramatiq", _against_rabbit_peers(OURS, "first send"), 1, unit="x"),
    Goal("20b", "CPU time of daemons and worker at 100 calls a second, compared with the lower of theirs", _against_rabbit_peers(OURS, "cpu"), 1, unit="x"),
    Goal("20c", "the same with SQLite", _against_rabbit_peers(EMBEDDED, "cpu"), 1, unit="x"),
    Goal("20d", "round trip, compared with Celery", ratio(f"headline/{OURS}/trip", f"headline/{CELERY_REDIS}/trip"), 1, unit="x"),
    Goal("20e", "calls per second from a loop of single sends, compared with the faster of Celery and Dramatiq", _against_rabbit_peers(OURS, "loop", max), 1, False, unit="x"),
    Goal("21a", "memory of an application with Django and pandas, compared with Celery", _against_heavy_celery("memory"), 0.75, unit="x"),
    Goal("21b", "CPU time of its deploy on a host, compared with Celery", _against_heavy_celery("deploy"), 1, unit="x"),
    Goal("21c", "the same with `flowctl apply`", _against_heavy_celery("deploy with its command"), 1, unit="x"),
    Goal("21d", "CPU time of a new executor and its call, compared with Celery", _against_heavy_celery("new process"), 1, unit="x"),
    Goal("21e", "requests to consume or cancel during 15 calls of 1 s, for each further task of the app", _requests_per_further_task, 0.1),
    Goal("21f", "time until an app with 200 tasks is ready on the servers, compared with 0.6.0", ratio("tasks/200/ready, s", "tasks/200/ready with 0.6.0, s"), 0.5, unit="x"),
    Goal("21g", "calls that one executor runs in a second, compared with those that retention deletes", _retention_ratio("calls run a second", "calls deleted a second"), 1, unit="x"),
    Goal("21h", "size of the database after 8 times the retention time, compared with 4 times", _retention_ratio("MB/8", "MB/4"), 1 + FLAT / 100, unit="x"),
    Goal("21i", "CPU use of an idle schedulerd with 1,000 processors, of one core (SQLite)", _of_unused(_UNUSED_EMBEDDED, "schedulerd, % of a cpu"), 2, unit="%"),
    Goal("21j", "the same with RabbitMQ and Postgres", _of_unused(_UNUSED_SERVERS, "schedulerd, % of a cpu"), 2, unit="%"),
    Goal("21k", "CPU time of its workers per call, compared with Celery", _against_heavy_celery("cpu"), 1, unit="x"),
    Goal("21l", "CPU time of its servers per call, compared with Celery", _against_heavy_celery("cpu of servers"), 1.5, unit="x"),
    Goal("22a", "CPU use of an idle schedulerd with 100,000 schedules, of one core", worst(*(f"schedules/{n}/idle leader, % of a cpu" for n in (EMBEDDED, OURS))), 2, unit="%"),
    Goal("22b", "time until 10,000 schedules with the same due time have fired, if the leader is killed", worst(*(f"schedules/{n}/burst with a killed leader, s" for n in (EMBEDDED, OURS))), 60, unit="s"),
    Goal("22c", "calls that run twice in that case", worst(*(f"schedules/{n}/burst with a killed leader, calls that ran twice" for n in (EMBEDDED, OURS))), 0),
    Goal("23a", "CPU time of a function in a returned chain, map or saga, compared with a bare call", worst(*(f"compositions/{n}/cpu of {verb}" for n, verb in _RETURNED)), 2, unit="x"),
    Goal("23b", "such runs a second, compared with the faster of Celery and DBOS", _against_composing_peers, 5, False, unit="x"),
    Goal("23e", "time of a chain of 100 calls, compared with DBOS", _largest(*(ratio(f"headline/{n}/deep", f"headline/{DBOS}/deep") for n in (EMBEDDED, OURS))), 1, unit="x"),
    Goal("24a", "busy share of the executors while calls wait (RabbitMQ + Postgres)", of(f"ordinary/{OURS}/busy"), 0.95, False),
    Goal("24b", "the same with SQLite", of(f"ordinary/{EMBEDDED}/busy"), 0.95, False),
    Goal("24c", "median wait at 80 % load", _ordinary("wait"), 0.05, unit="s"),
    Goal("24d", "calls of the busier of two workers, of a batch of 400", _ordinary("split"), 230),
    Goal("24e", "deliveries for each call of a backlog", _ordinary("deliveries"), 1.5),
    Goal("24f", "wait of one call beside another task's backlog", _ordinary("rare"), 0.5, unit="s"),
    Goal("24g", "mixed traffic: time that executors are idle beside a waiting call", _ordinary("mixed idle"), 3, unit="%"),
    Goal("24h", "mixed traffic: mean wait, compared with an ideal dispatcher", _ordinary("mixed wait"), 1.2, unit="x"),
    Goal("25a", "CPU time of `errors rm --all` for 20,000 failures, with both servers", of(f"repairs/{OURS}/errors rm --all, 20,000 failures"), 10, unit="s"),
    Goal("25b", "the same for `cancel --tag`", of(f"repairs/{OURS}/cancel --tag, 20,000 failures"), 10, unit="s"),
    Goal("25c", "CPU time of `errors retry ID` among 20,000 failures, compared with 20", _among_many("errors retry ID"), 1.2, unit="x"),
    Goal("25d", "the same for `errors retry --tag` with one match", _among_many("errors retry --tag"), 1.2, unit="x"),
    Goal("26a", "everyday load: CPU time of a call, with both servers, compared with Celery", _everyday(OURS, "cpu"), 1.5, unit="x"),
    Goal("26b", "the same while idle", _everyday(OURS, "idle cpu"), 1.5, unit="x"),
    Goal("26c", "everyday load: CPU time of a call (SQLite), compared with Celery", _everyday(EMBEDDED, "cpu"), 0.5, unit="x"),
    Goal("26d", "the same while idle", _everyday(EMBEDDED, "idle cpu"), 0.5, unit="x"),
)  # fmt: skip
