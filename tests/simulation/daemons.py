"""Runs flows on a cluster of real daemons. Starting a worker takes a second, so the flows of a round share theirs."""

import shutil
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import psutil

from flowctl.errors import RecipeError
from flowctl.model.addresses import DEAD
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import ACTIVE
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.waits import waits
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.simulation import course, local, report
from tests.simulation.course import Outcome
from tests.simulation.grammar import draw
from tests.simulation.graph import FAR, HOME, Flow
from tests.simulation.key_laws import SCHEDULE_PERIODS
from tests.simulation.recipes import REAL, Layout, documents
from tests.simulation.trial import Trial, apply, read_recipe
from tests.support.cluster import TIMEOUT, Cluster

KINDS = ("daemons-embedded", "daemons-servers")
ROUND = 25
"""Flows that run at the same time."""
_QUIET = 4.0
"""Seconds without any work after which flows are at rest; the scheduler passes on decisions and timers within one."""
_PAUSE = 0.7


@dataclass(frozen=True)
class Rounds:
    """The seeds of one round, and of further ones as long as they fit into some seconds."""

    first: int
    seconds: float

    def __iter__(self) -> Iterator[Sequence[int]]:
        start = time.monotonic()
        for done in count(1):
            yield range(self.first + (done - 1) * ROUND, self.first + done * ROUND)
            if (time.monotonic() - start) / done * (done + 1) > self.seconds:
                return


def simulate(kind: str, rounds: Iterable[Sequence[int]]) -> Iterator[Outcome]:
    """Start a cluster, and yield the outcomes of its rounds of seeds."""
    home = Path(tempfile.mkdtemp(prefix="simulation-"))
    print(f"{kind}: logs and ledgers are in {home}, and stay unless all flows pass", flush=True)
    outcomes = []
    with _running_cluster(kind, home) as cluster:
        for seeds in rounds:
            for outcome in _run_round(cluster, list(map(draw, seeds))):
                outcomes.append(outcome)
                yield outcome
    if not report.failed(outcomes):
        shutil.rmtree(home)


@contextmanager
def _running_cluster(kind: str, home: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        urls = {}
        if kind == "daemons-servers":
            rabbit = stack.enter_context(closing(RabbitServer()))
            postgres = stack.enter_context(closing(PostgresServer()))
            rabbit.start()
            postgres.start()
            urls = {"broker": rabbit.url, "state": postgres.database()}
        cluster = Cluster(home, slots=200, **urls)
        try:
            yield cluster.start()
            cluster.stop()
        finally:
            _kill(cluster)


def _kill(cluster: Cluster) -> None:
    """End what is left when the time is over; workers would take too long to drain."""
    for daemon in cluster.daemons.values():
        daemon.abandon()
    while left := cluster.processes():
        for process in left:
            with suppress(psutil.NoSuchProcess):
                process.kill()


def _run_round(cluster: Cluster, flows: Sequence[Flow]) -> Iterator[Outcome]:
    accepted = []
    for flow in flows:
        if reason := local.refusal(flow):
            yield Outcome(flow, refusal=reason)
        else:
            accepted.append(flow)

    layout = Layout(cluster.home, REAL, suffix=str(flows[0].seed))
    while blocked := _blocked_by_others(accepted, layout):
        accepted.remove(blocked.flow)
        yield blocked

    if accepted:
        with cluster.control() as control:
            yield from _ClusterRuntime(cluster, control, layout, accepted).run()


def _blocked_by_others(flows: Sequence[Flow], layout: Layout) -> Outcome | None:
    """Return a flow whose stream is refused because other flows share its processors."""
    try:
        for name, document in documents(flows, layout).items():
            read_recipe(document, name)
    except RecipeError as error:
        refusal = course.refusal_of(error)
        for flow in flows:
            if "would block the processor" in refusal and layout.prefix(flow) in refusal:
                return Outcome(flow, refusal=refusal)
        raise
    return None


class _ClusterRuntime:
    is_local = False
    has_steps = False

    def __init__(
        self, cluster: Cluster, control: Control, layout: Layout, flows: Sequence[Flow]
    ) -> None:
        self.control = control
        self.layout = layout
        self._cluster = cluster
        self._flows = flows
        self._recipes = documents(flows, layout)
        self._networks = [n for n in map(layout.network, (HOME, FAR)) if n in self._recipes]

    def run(self) -> list[Outcome]:
        apply(self.control, self._recipes)
        self._stop([name for name in self._recipes if name not in self._networks])
        self.reload()
        outcomes = course.run(self, self._flows)
        for network in reversed(self._recipes):  # hundreds of queues would slow RabbitMQ down
            self._cluster.flowctl("delete", "network", network, "--purge", "--force", "-y")
        return outcomes

    def _stop(self, networks: Sequence[str]) -> None:
        for network in networks:
            self._cluster.flowctl("stop", "network", network)

    def reload(self) -> None:
        for network in self._networks:
            self._cluster.flowctl("wait", "network", network, "--timeout", f"{TIMEOUT:.0f}s")

    def begin(self, trials: Sequence[Trial]) -> None:
        scheduled = [trial for trial in trials if trial.flow.scheduled]
        for trial in trials:
            trial.start()
        end = time.monotonic() + SCHEDULE_PERIODS * REAL["period"]
        while scheduled and time.monotonic() < end:
            self._act(trials)
        for trial in scheduled:
            trial.stop_schedule()

    def _act(self, trials: Sequence[Trial]) -> bool:
        threading.Event().wait(_PAUSE)
        return any([trial.act() for trial in trials])  # noqa: C419 - all must act

    def come_to_rest(self, trials: Sequence[Trial]) -> None:
        deadline = time.monotonic() + TIMEOUT
        busy_at = time.monotonic()
        size = 0
        while time.monotonic() - busy_at < _QUIET:
            has_acted = self._act(trials)
            before = size
            size = sum(t.ledger.path.stat().st_size for t in trials if t.ledger.path.exists())
            work = self._work(trials)
            if has_acted or size != before or work:
                busy_at = time.monotonic()
            if busy_at > deadline:
                raise TimeoutError(f"the flows of {self._networks[0]} do not come to rest: {work}")

    def _work(self, trials: Sequence[Trial]) -> list[str]:
        """Return what is queued, runs, or waits for a time."""
        control = self.control
        # A full queue leaves a message in the outbox for longer than `_QUIET`.
        unsent = control.store.traffic.outbox.list_unsent(control.clock.now(), ROUND)
        found: list[str] = [f"outbox: {sent.queue}" for sent in unsent]
        for network in self._networks:
            own = waits.list_waits(control, network, groups=0)
            for trial in trials:
                trial.note_waits(own)
            found += [wait.name for wait in own if wait.reason != "join" or wait.due_at]
            active = calls.page(control, CallFilter(network=network, status=ACTIVE))[0]
            found += [f"{call.socket}: {call.status}" for call in active]
            flows = control.store.flows
            queues = {item.queue for item in (*flows.sockets(network), *flows.plugs(network))}
            depths = control.broker.depth(name for name in queues if not name.endswith(DEAD))
            found += [name for name, depth in depths.items() if depth.ready]
        return found

    def rows(self) -> dict[str, int]:
        return {}
