"""200 workers on 10 agents in network namespaces, with a Postgres that allows 100 connections; needs root."""

import statistics
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg2

from flowctl import Flow
from flowctl.model.states import WorkerStatus
from flowctl.services.calls import calls
from flowctl.services.networks.sockets import find
from flowctl.state.backends.connections import TOO_MANY
from tests.bench.figures import Notes
from tests.bench.idle import family
from tests.bench.options import Options
from tests.faults import hosts, servers
from tests.faults.scenario import Site
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

AGENTS, PER_AGENT, MAX_CONNECTIONS = 10, 20, 100
CALLS = 10
"""Calls for each worker; each waits half a second, so that all workers have one at the same time."""
IDLE_SECONDS = 30.0
"""The longest interval of the frequent periodic work for a worker."""
TRANSACTIONS = "SELECT sum(xact_commit) FROM pg_stat_database"
CHANGE_SECONDS = 10.0
PROCESSOR = """
  p{number}:
    source: {{code: "import time\\ndef f(x): time.sleep(x)"}}
    sockets: {{f: f}}
    host: a{agent}
"""


def measure(home: Path, _notes: Notes, _options: Options) -> None:
    """Run `main` in namespaces; it writes the notes."""
    isolated = Path(hosts.__file__).with_name("isolated")
    subprocess.run(["sh", isolated, sys.executable, "-m", __name__, home], check=True)


def main(
    home: Path, agents: int = AGENTS, per_agent: int = PER_AGENT, limit: int = MAX_CONNECTIONS
) -> None:
    """Start all workers at once, give all of them calls at once, then leave them idle."""
    notes = Notes(home / "notes", "workers")
    hosts.run("ip", "address", "add", f"{hosts.SERVERS}/32", "dev", "lo")
    with ExitStack() as stack:
        broker = stack.enter_context(servers.rabbit())
        database = stack.enter_context(servers.postgres(max_connections=limit))
        cluster = ManyWorkers(stack, home, database, broker)
        cluster.start_daemons(agents, per_agent)
        count = agents * per_agent
        notes.keep("agents", agents)
        notes.take("start", lambda: cluster.start_workers(agents, count))
        notes.take("all have calls", lambda: cluster.call_all(count))
        notes.take("idle", cluster.watch_idle)
        notes.take("idle/worker with executor, MB", lambda: cluster.memory(count))
        notes.take("pause of one processor/transactions", cluster.pause_one)
        notes.take("idle/first call, ms", lambda: cluster.first_calls(count))
        log = (database.folder / "server.out").read_text()
        notes.keep("connections that Postgres refused", len(TOO_MANY.findall(log)))


class ManyWorkers:
    """Agents and a scheduler, each on its own host."""

    def __init__(
        self, stack: ExitStack, home: Path, database: PostgresServer, broker: RabbitServer
    ) -> None:
        self._stack, self._home, self._broker = stack, home, broker
        database.restrict(is_pooled=False)
        state, queues = map(servers.for_hosts, (database.database(), broker.url))
        self._site = Site(stack, home, state, queues)
        self._flow = stack.enter_context(Flow("many", state=state, broker=queues))
        self._observer = stack.enter_context(closing(psycopg2.connect(state)))
        self._observer.autocommit = True
        self._postgres = int((database.folder / "server.pid").read_text())
        (self._rabbit,) = (p for p in psutil.process_iter() if p.name() == "beam.smp")

    def start_daemons(self, agents: int, slots: int) -> None:
        """Start the daemons, and wait until all agents have registered."""
        self._site.start_daemon("s", "schedulerd")
        for number in range(agents):
            self._site.start_daemon(f"a{number}", "agentd", "--cpus", str(slots))
        # In a real cluster, they would not share two cpus with 200 processes that start.
        for pid in (self._rabbit.pid, *(each.process.pid for each in self._site.daemons.values())):
            with suppress(OSError):
                Path(f"/proc/{pid}/autogroup").write_text("-10")
        fleet = self._site.control.store.fleet
        until(lambda: len(fleet.agents()) == agents, "all agents register", pause=0.5)

    def start_workers(self, agents: int, processors: int) -> dict[str, float]:
        """Apply processors with one worker each."""
        recipe, fleet = self._home / "many.yaml", self._site.control.store.fleet
        specs = (
            PROCESSOR.format(number=number, agent=number % agents) for number in range(processors)
        )
        recipe.write_text(f"version: 1\nnetwork: many\nprocessors:{''.join(specs)}")

        def running() -> int:
            return sum(worker.status is WorkerStatus.RUNNING for worker in fleet.workers())

        with self._phase() as found:
            self._command("apply", str(recipe), "-y")
            until(lambda: running() == processors, "all workers run", timeout=600, pause=1)
        return found | {"running workers": running()}

    def call_all(self, processors: int) -> dict[str, float]:
        """Give all workers calls, and run a command meanwhile."""
        control, count = self._site.control, processors * CALLS
        sockets = [find(control, f"many/p{number}.f") for number in range(processors)]
        finished = "SELECT count(*) FROM call WHERE status = 'finished' AND attempt = 1"
        with self._phase() as found:
            for socket in sockets:
                calls.send(control, socket, [calls.json_payload("0.5")] * CALLS)
            self._command("ls", "workers")
            until(lambda: self._number(finished) == count, "all calls finish", pause=0.5)
        return found | {
            "calls finished at their first attempt": self._number(finished),
            "workers that ran calls": self._number("SELECT count(DISTINCT worker) FROM call"),
        }

    def watch_idle(self) -> dict[str, float]:
        """Return the load of servers and hosts without calls."""
        pause = threading.Event()
        pause.wait(IDLE_SECONDS)
        beam = self._rabbit
        groups = {"Postgres": family(self._postgres), "RabbitMQ": [beam]}
        groups["the scheduler"] = self._site.hosts["s"].processes()
        groups["one host with its workers"] = self._site.hosts["a0"].processes()
        groups["all hosts with their workers"] = self._on_agents()
        before = {name: _cpu_seconds(group) for name, group in groups.items()}
        committed = self._number(TRANSACTIONS)
        pause.wait(IDLE_SECONDS)
        ports = Counter(link.laddr.port for link in beam.net_connections() if link.raddr)
        return {
            **{
                f"{name}, % of a cpu": 100 * (_cpu_seconds(group) - before[name]) / IDLE_SECONDS
                for name, group in groups.items()
            },
            "transactions/s": (self._number(TRANSACTIONS) - committed) / IDLE_SECONDS,
            "connections to Postgres": self._connections(),
            "connections to RabbitMQ": ports[self._broker.port],
            "memory of RabbitMQ, MB": beam.memory_info().rss / 1e6,
        }

    def memory(self, workers: int) -> float:
        """Return the proportional memory of all that the agents have started, for each worker."""
        daemons = {daemon.process.pid for daemon in self._site.daemons.values()}
        started = [process for process in self._on_agents() if process.pid not in daemons]
        return sum(process.memory_full_info().pss for process in started) / workers / 1e6

    def pause_one(self) -> float:
        """Return the transactions of the whole cluster in the ten seconds from a change, with those of idling."""
        before, began = self._number(TRANSACTIONS), time.monotonic()
        self._command("pause", "p1")
        threading.Event().wait(began + CHANGE_SECONDS - time.monotonic())
        return self._number(TRANSACTIONS) - before

    def _on_agents(self) -> list[psutil.Process]:
        agents = [host for name, host in self._site.hosts.items() if name != "s"]
        return [process for host in agents for process in host.processes()]

    def first_calls(self, processors: int) -> float:
        """Return the median milliseconds of one call to each of some processors, which the client looks up first."""
        took = []
        for number in range(0, processors, 7):
            began = time.perf_counter()
            self._flow[f"p{number}.f"](0, timeout=60)
            took.append(1000 * (time.perf_counter() - began))
        return statistics.median(took)

    @contextmanager
    def _phase(self) -> Iterator[dict[str, float]]:
        """Yield figures, which contain the time and the most connections after the block."""
        found, over, counts = {}, threading.Event(), [0]

        def sample() -> None:
            while not over.wait(0.25):
                counts.append(self._connections())

        used = _cpu_of_all()
        began, sampler = time.monotonic(), threading.Thread(target=sample)
        sampler.start()
        try:
            yield found
        finally:
            over.set()
            sampler.join()
        found |= {"s": time.monotonic() - began, "most connections to Postgres": max(counts)}
        found["CPU time of all processes, s"] = _cpu_of_all() - used

    def _command(self, *words: str) -> None:
        done = self._site.flowctl(*words)
        assert done.returncode == 0, done.stdout

    def _connections(self) -> int:
        return self._number("SELECT count(*) FROM pg_stat_activity WHERE usename = current_user")

    def _number(self, query: str) -> int:
        cursor: Any = self._observer.cursor()
        cursor.execute(query)
        return int(cursor.fetchone()[0])


def _cpu_seconds(group: list[psutil.Process]) -> float:
    seconds = 0.0
    for process in group:
        with suppress(psutil.NoSuchProcess, OSError):
            # The clock of the process: `cpu_times` rounds to 10 ms, more than an idle worker needs.
            seconds += time.clock_gettime(~process.pid << 3 | 2) + sum(process.cpu_times()[2:4])
    return seconds


def _cpu_of_all() -> float:
    """Return the CPU time of all processes in these namespaces, on which other load has little effect."""
    return _cpu_seconds(list(psutil.process_iter()))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(int, sys.argv[2:]))
