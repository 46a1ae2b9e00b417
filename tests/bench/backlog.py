"""A million messages that wait: memory stays flat, and they drain as fast as a few do.

The first 20,000 of the queue are drained each time, by the same worker. On RabbitMQ a bare consumer
takes as many from the same queue, without flowctl: what is lost there is the broker's.
"""

import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pika
import psutil

from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.services.control import Control
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.race.marks import WARM, Marks, rate
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

DRAINED = 20_000
TOGETHER = 5_000
GOES = 3
QUEUE = "deep.p.mark"
WORK = Path(__file__).parent / "race"
RECIPE = """
version: 1
network: deep
processors:
  p:
    source: {{path: {here}, module: work}}
    env: {{RACE_MARKS: {marks}}}
    sockets: {{mark: mark}}
"""


@dataclass(frozen=True, slots=True)
class Deep:
    """One network on one pair of broker and database, with a queue that is filled and drained."""

    cluster: Cluster
    control: Control
    marks: Marks
    server: RabbitServer | None

    def fill(self, count: int) -> None:
        """Put so many messages into the queue; the worker takes none."""
        self.hold()
        for start in range(0, count, TOGETHER):
            ids = [new_id() for _ in range(min(TOGETHER, count - start))]
            self.control.broker.publish(
                [
                    Outgoing(queue=QUEUE, message=Message(id=CallId(i), run_id=RunId(i), body=b"1"))
                    for i in ids
                ],
                timeout=300,
            )

    def hold(self) -> None:
        """Let the worker take nothing."""
        self.cluster.flowctl("pause", "deep/p", "--wait")

    def drain(self) -> dict[str, float]:
        """Return calls a second while so many drain, and what each costs the processes, in µs of cpu."""
        self.hold()
        self.marks.clear()
        before = self._cpu_seconds()
        self.cluster.flowctl("resume", "deep/p")
        until(lambda: self.marks.path.stat().st_size >= 8 * DRAINED, "calls drain", timeout=300)
        after = self._cpu_seconds()
        costs = {
            f"cpu of {who}, µs a call": 1e6 * (after[who] - before[who]) / DRAINED for who in after
        }
        return {"calls/s": rate(self.marks.moments()[:DRAINED]), **costs}

    def memory(self) -> dict[str, float]:
        """Return the memory of everything that runs, in MB, shared pages divided."""
        return {
            who: sum(item.memory_full_info().pss for item in group) / 1e6
            for who, group in self._groups().items()
        }

    def _cpu_seconds(self) -> dict[str, float]:
        return {
            who: sum(sum(item.cpu_times()[:2]) for item in group)
            for who, group in self._groups().items()
        }

    def _groups(self) -> Mapping[str, list[psutil.Process]]:
        groups = {"flowctl": self.cluster.processes()}
        return (
            groups
            if self.server is None
            else groups | {"RabbitMQ": [psutil.Process(self.server.pid)]}
        )


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Measure on both brokers."""
    home.chmod(0o755)
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            deep = _start(stack, name, home / str(number))
            notes.take(name, partial(measure_drain, deep, options.backlog))


def _start(stack: ExitStack, name: str, home: Path) -> Deep:
    home.mkdir()
    urls: dict[str, str] = {}
    server: RabbitServer | None = None
    if name == OURS:
        server, postgres = RabbitServer(), PostgresServer(careful=True)
        for item in (server, postgres):
            stack.callback(item.close)
            item.start()
        urls = {"broker": server.url, "state": postgres.url}
    cluster = Cluster(home, env={"FLOWCTL_NETWORK": "deep"}, **urls)
    stack.callback(cluster.stop)
    control = stack.enter_context(cluster.start().control())
    marks = Marks(home / "marks")
    file = home / "recipe.yaml"
    file.write_text(RECIPE.format(here=WORK, marks=marks.path))
    cluster.flowctl("apply", str(file), "-y")
    cluster.flowctl("call", "p.mark", "1")
    return Deep(cluster, control, marks, server)


def measure_drain(deep: Deep, large: int) -> dict[str, float]:
    """Return what drains of a few and of many, and the memory before, while they wait, and after."""
    deep.fill(DRAINED)
    deep.drain()
    few = _best([_measure_refill(deep) for _ in range(GOES)])
    memory = {"nothing queued": deep.memory()}
    deep.hold()
    began = time.perf_counter()
    deep.fill(large)
    filled = large / (time.perf_counter() - began)
    memory[f"{large:,} queued"] = deep.memory()
    many = _best([deep.drain() for _ in range(GOES)])
    memory[f"{large:,} queued, draining"] = deep.memory()
    deep.hold()
    if deep.server is not None:
        many["a bare consumer, messages/s"] = bare(deep.server, DRAINED)
    many["of the small case, %"] = 100 * many["calls/s"] / few["calls/s"]
    many["queued in the first place, messages/s"] = filled
    found = {f"{DRAINED:,} queued: {what}": value for what, value in few.items()}
    found |= {f"{large:,} queued: {what}": value for what, value in many.items()}
    for when, groups in memory.items():
        found |= {f"{when}: memory of {who}, MB": value for who, value in groups.items()}
    return found


def _measure_refill(deep: Deep) -> dict[str, float]:
    alone: dict[str, float] = {}
    if deep.server is not None:
        deep.fill(DRAINED)
        alone["a bare consumer, messages/s"] = bare(deep.server, DRAINED)
    deep.fill(DRAINED)
    return {**deep.drain(), **alone}


def _best(goes: list[dict[str, float]]) -> dict[str, float]:
    return max(goes, key=lambda found: found["calls/s"])


def bare(server: RabbitServer, count: int) -> float:
    """Return messages a second of a consumer that only acknowledges: what the broker itself gives."""
    connection = pika.BlockingConnection(pika.URLParameters(server.url))
    channel = connection.channel()
    channel.basic_qos(prefetch_count=512)
    moments = []
    for method, _, _ in channel.consume(QUEUE):
        moments.append(time.perf_counter())
        if len(moments) % 64 == 0 or len(moments) == count:
            channel.basic_ack(method.delivery_tag, multiple=True)
        if len(moments) == count:
            break
    connection.close()
    first = int(count * WARM)
    return (count - first) / (moments[-1] - moments[first])
