"""flowctl in the race: one network on one pair of broker and database."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2

from flowctl import Flow, funnel, pipeline
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from tests.bench.cluster import Cluster
from tests.bench.race import bare
from tests.bench.race.marks import WIDE, Marks, Nap, flows, rate, time_to_join
from tests.support.cluster import until

NETWORK = "race"
WORKERS = 4
NAP = b"0.05"
"""A call while something grows."""
HERE = Path(__file__).parent

_PROCESSOR = """
  {name}:
    source: {{path: {here}, module: work}}
    cpus: {cpus}
    track: {track}
    {host}
    env: {{RACE_MARKS: {marks}}}
    sockets: {sockets}"""

_PLUGS = """
plugs:
  - stages.first -> stages.second
  - {from: sides.left, to: pair.pair, argument: left}
  - {from: sides.right, to: pair.pair, argument: right}
"""


def recipe(marks: Path) -> str:
    """Return the network of the race; each processor is one row of the table."""
    made = [
        _processor(marks, "one", "{mark: mark}"),
        _processor(marks, "two", "{mark: mark}", concurrency=2),
        _processor(marks, "errors", "{mark: mark}", track="errors"),
        _processor(marks, "none", "{mark: mark}", track="none"),
        _processor(marks, "stages", "{first: first, second: second}"),
        _processor(marks, "sides", "{left: through, right: through}"),
        _processor(marks, "pair", "{pair: {join: zip}}", concurrency=2, host=""),
        _processor(marks, "naps", "{nap: nap}", concurrency=WORKERS, host=""),
        _processor(marks, "steps", "{through: through, total: total, more: more}"),
        _processor(marks, "other", "{more: more}"),
        _processor(marks, "burn1", "{burn: burn}"),
        _processor(marks, "burn2", "{burn: burn}", concurrency=2),
        _processor(marks, "grow", "{nap: nap}"),
        _processor(marks, "sent", "{python: mark, shell: mark, bare: mark}"),
    ]
    return f"version: 1\nnetwork: {NETWORK}\nprocessors:{''.join(made)}\n{_PLUGS}"


def _processor(
    marks: Path,
    name: str,
    sockets: str,
    *,
    concurrency: int = 1,
    track: str = "all",
    host: str = "a1",
) -> str:
    placed = f"host: {host}" if host else "labels: {}"
    return _PROCESSOR.format(
        name=name,
        here=HERE,
        cpus=concurrency,
        track=track,
        host=placed,
        marks=marks,
        sockets=sockets,
    )


@dataclass(frozen=True, slots=True)
class FlowSystem:
    """A running network, with one of its processors as the one that runs."""

    cluster: Cluster
    control: Control
    marks: Marks

    def apply(self) -> None:
        """Bring the network up, and let all of it rest until its turn comes."""
        file = self.cluster.home / "race.yaml"
        file.write_text(recipe(self.marks.path))
        self.cluster.flowctl("apply", str(file), "-y")
        until(self._is_up, "all workers run", timeout=180)
        processors = self.control.store.flows.processors(NETWORK)
        self._request("stop", *(processor.name for processor in processors))

    @contextmanager
    def serve(self, *processors: str) -> Iterator[None]:
        """Let these run in the block: what rests takes nothing from the others on this machine."""
        self._request("start", *processors)
        try:
            yield
        finally:
            self._request("stop", *processors)

    def _request(self, verb: str, *processors: str) -> None:
        self.cluster.flowctl(verb, *(f"{NETWORK}/{name}" for name in processors), "--wait")

    def rate(self, processor: str, count: int) -> float:
        """Return no-op calls a second of one processor, all queued before the first runs."""
        return self._measure_rate(processor, [f"{NETWORK}.{processor}.mark"], b"1", count)

    def bare_rate(self, count: int) -> float:
        """Return the same for a program that only receives, records and acknowledges."""
        queue, settings = f"{NETWORK}.sent.bare", self.control.settings
        self.publish(queue, [b"1"] * count)
        return bare.rate(settings.broker, settings.state, queue, count)

    def bare_trips(self, count: int) -> list[float]:
        """Return the seconds of single calls to a program that only receives, records and replies."""
        settings = self.control.settings
        return bare.trips(settings.broker, settings.state, f"{NETWORK}.sent.bare", count + 10)[10:]

    def flows(self, count: int) -> float:
        """Return two-stage flows a second of one worker, each proved to have run both stages."""
        bodies = [str(number).encode() for number in range(count)]
        self._enqueue("stages", {f"{NETWORK}.stages.first": bodies})
        self.marks.await_(2 * count, width=WIDE)
        self.wait_until_recorded()
        return flows(self.marks.stages(), count)

    def measure_cpu_bound(self, processor: str, seconds: float, count: int) -> float:
        """Return calls a second that use a cpu for so long each."""
        body = str(seconds).encode()
        return self._measure_rate(processor, [f"{NETWORK}.{processor}.burn"], body, count)

    def pairs(self, count: int) -> float:
        """Return joins a second: two values each, over two plugs, two workers."""
        plugs = self.control.store.flows.plugs(NETWORK)
        queues = [plug.queue for plug in plugs if plug.spec.argument]
        return self._measure_rate("pair", queues, b"1", count)

    def trips(self, count: int) -> list[float]:
        """Return the seconds of single calls by the client to an idle worker."""
        with self.flow() as flow:
            return [_time_call(flow, number) for number in range(count + 10)][10:]

    def commits(self, count: int) -> list[float]:
        """Return the seconds of one small commit of the database, and nothing else."""
        connection: Any = psycopg2.connect(self.control.settings.state)
        cursor = connection.cursor()
        cursor.execute("CREATE TABLE IF NOT EXISTS floor (n integer)")
        connection.commit()

        def commit() -> None:
            cursor.execute("INSERT INTO floor VALUES (1)")
            connection.commit()

        took = [_time_action(commit) for _ in range(count)]
        connection.close()
        return took

    def confirms(self, count: int) -> list[float]:
        """Return the seconds until the broker confirms one message, and nothing else."""
        queue = f"{NETWORK}.sent.python"
        return [_time_action(lambda: self.publish(queue, [b"1"])) for _ in range(count)]

    def naps(self, seconds: Sequence[float]) -> list[Nap]:
        """Run naps on the four workers."""
        self._enqueue("naps", {f"{NETWORK}.naps.nap": [str(second).encode() for second in seconds]})
        self.marks.await_(len(seconds), width=WIDE)
        return self.marks.naps()

    def time_scale_out(self, ahead: int) -> float:
        """Return the seconds from `flowctl scale grow=+1` to the first call of the new executor."""
        self.cluster.flowctl("scale", f"{NETWORK}/grow=1", "--wait")
        self._enqueue("grow", {f"{NETWORK}.grow.nap": [NAP] * ahead})
        self.marks.await_(3, width=WIDE)
        since = time.time_ns()
        self.cluster.flowctl("scale", f"{NETWORK}/grow=+1")
        self.marks.await_(ahead, width=WIDE)
        took = time_to_join(self.marks.naps(), since)
        assert took is not None, "no call ran in a new executor"
        return took

    def wide(self, count: int) -> float:
        """Return the seconds of a fan-out to so many calls, and one that gets all results."""
        with self.flow() as flow:
            branches = [flow.steps.through] * count
            return _seconds(flow, lambda: funnel(branches, flow.steps.total)(1), count)

    def deep(self, count: int, processors: Sequence[str] = ("steps",)) -> float:
        """Return the seconds of so many calls one after the other; the processors take turns."""
        with self.flow() as flow:
            steps = [flow[f"{processors[n % len(processors)]}.more"] for n in range(count)]
            return _seconds(flow, lambda: pipeline(*steps)(0), count)

    def measure_sends(self, count: int) -> float:
        """Return confirmed sends a second from Python, to a processor that rests."""
        with self.flow() as flow:
            flow.sent.python.send(0)
            began = time.perf_counter()
            handles = flow.sent.python.send_many(range(count))
            took = time.perf_counter() - began
        assert len(handles) == count
        return count / took

    def measure_shell_sends(self, count: int) -> float:
        """Return confirmed sends a second from the command line, its start included."""
        lines = "".join(f"{number}\n" for number in range(count))
        began = time.perf_counter()
        result = self.cluster.flowctl("send", "sent.shell", "--each", "-", stdin=lines)
        took = time.perf_counter() - began
        assert len(result.split()) == count
        return count / took

    def _measure_rate(
        self, processor: str, queues: Sequence[str], body: bytes, count: int
    ) -> float:
        self._enqueue(processor, {queue: [body] * count for queue in queues})
        self.marks.await_(count)
        self.wait_until_recorded()
        return rate(self.marks.moments())

    def _enqueue(self, processor: str, waiting: Mapping[str, Sequence[bytes]]) -> None:
        """Put everything into the queues before the first call runs."""
        with self.hold(processor):
            for queue, bodies in waiting.items():
                self.publish(queue, bodies)
            self.marks.clear()

    def publish(self, queue: str, bodies: Sequence[bytes]) -> None:
        """Put messages into a queue, confirmed."""
        self.control.broker.publish(
            [
                Outgoing(queue=queue, message=Message(id=CallId(i), run_id=RunId(i), body=body))
                for i, body in ((new_id(), body) for body in bodies)
            ],
            timeout=300,
        )

    def flow(self) -> Flow:
        """Return the network as programs see it."""
        return Flow(NETWORK, state=self.control.settings.state, broker=self.control.settings.broker)

    @contextmanager
    def hold(self, processor: str) -> Iterator[None]:
        """Let a processor take nothing until the end of the block."""
        self._request("pause", processor)
        try:
            yield
        finally:
            self.cluster.flowctl("resume", f"{NETWORK}/{processor}")

    def wait_until_recorded(self) -> None:
        """Wait until every call that ran is on record and nothing is left to be sent."""
        unfinished = (CallStatus.RUNNING, CallStatus.RECEIVED)
        running = CallFilter(network=NETWORK, status=unfinished, limit=1)
        until(lambda: self.control.store.traffic.calls.page(running)[1] == 0, "calls are on record")

    def _is_up(self) -> bool:
        return all(
            processor.running_concurrency == processor.spec.concurrency
            for processor in self.control.store.flows.processors(NETWORK)
        )


def _time_action(act: Callable[[], object]) -> float:
    began = time.perf_counter()
    act()
    return time.perf_counter() - began


def _seconds(flow: Flow, act: Callable[[], object], result: int) -> float:
    """Return the seconds of `act` after a first call, which connects; the other systems do the same."""
    flow.steps.through(0)
    began = time.perf_counter()
    assert act() == result
    return time.perf_counter() - began


def _time_call(flow: Flow, number: int) -> float:
    began = time.perf_counter()
    assert flow.one.mark(number, timeout=60) == number
    return time.perf_counter() - began
