"""Takes the part of the agents: places workers, tells them of changes, and starts again what has crashed."""

import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from math import inf

from msgspec import structs

from agentd.execution.identity import Identity
from agentd.local.shared_process import SharedPython
from flowctl.model.cluster.fleet import CallReport, Resources
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import AgentBeat, WorkerBeat
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, DeploymentStatus, WorkerStatus
from flowctl.services.control import Control, LazyBroker
from flowctl.services.priority_broker import PriorityBroker
from schedulerd.fleet.fleet_health import write_health
from tests.simulation.workers.broker import BrokerFile, SteppedBroker
from tests.simulation.workers.crashes import Crashes
from tests.simulation.workers.executors import Durations, Head
from tests.simulation.workers.long_calls import LongCalls
from tests.simulation.workers.scheduler import SchedulerProcess
from tests.simulation.workers.servers import Servers
from tests.simulation.workers.stepping import Process
from tests.simulation.workers.worker import WorkerProcess

_AGENT = "simulated"
_SLOTS = 1000
_RESTART_DELAYS = (0.0, 0.0, 1.0, 25.0, 90.0)
"""Seconds; the last two outlast an expiry and a lease."""


def connect(control: Control, shared: BrokerFile, worker: Process | None = None) -> Control:
    """Return a `Control` with the broker of a further process."""
    broker = PriorityBroker(SteppedBroker(shared, worker), control.store, control.clock)
    return replace(control, lazy_broker=LazyBroker(lambda: broker))


class Agent:
    def __init__(
        self,
        control: Control,
        shared: BrokerFile,
        durations: Durations,
        crashes: Crashes,
        servers: Servers,
    ) -> None:
        self.workers: dict[str, WorkerProcess] = {}
        """The living ones, by name."""
        self._control = control
        self._shared = shared
        self.threads = shared.threads
        self.durations = durations
        self.crashes = crashes
        self.servers = servers
        self.long_calls = LongCalls(control, self.threads, servers)
        self._scheduler: SchedulerProcess | None = None
        self._process = Process()
        self._announcer = self.threads.start(self._process, self._announce_change)
        self._revision = control.store.revision()
        self._pids = count(1)
        self._code: dict[tuple[str, str], SharedPython] = {}
        self._modules: set[str] = set()

    def start(self, networks: Sequence[str], workers: int) -> None:
        """Start the scheduler, and divide the concurrency of each processor among so many workers."""
        store = self._control.store
        store.fleet.beat(_agent_beat())
        processors = [own for network in networks for own in store.flows.processors(network)]
        steps = [step for processor in processors for step in _placement(processor, workers)]
        rejected = store.fleet.place(steps, term=None)
        assert not rejected, rejected
        self._start_scheduler()
        for step in steps:
            self._start_worker(self._identity(step))
            store.fleet.report(step.deployment, step.network, DeploymentStatus.RUNNING)
        write_health(self._control, store.fleet.snapshot(), ())
        self._revision = store.revision()

    def notice_changes(self) -> None:
        """Wake all daemons soon if the desired state has changed."""
        if (revision := self._control.store.revision()) != self._revision:
            self._revision = revision
            self._announcer.wake()

    def wake_daemons(self) -> None:
        """Wake all daemons soon; the scheduler here does not look for new schedules by itself."""
        self._announcer.wake()

    def close(self) -> None:
        for name in self._modules:
            sys.modules.pop(name, None)

    def _announce_change(self) -> float:
        for process in filter(None, (self._scheduler, *self.workers.values())):
            process.announce_change()
        return inf

    def _identity(self, step: Create) -> Identity:
        name = f"{step.network}.{step.deployment}"
        return Identity(
            worker=name,
            deployment=step.deployment,
            network=step.network,
            agent=_AGENT,
            python=sys.executable,
            status=str(self._control.settings.paths.run / f"{name}.status"),
        )

    def _start_scheduler(self) -> None:
        control = connect(self._control, self._shared)
        self._scheduler = SchedulerProcess(self.threads, control, self._replace_scheduler)

    def _replace_scheduler(self) -> None:
        self._scheduler = None
        self._restart_later(self._start_scheduler)

    def _start_worker(self, identity: Identity) -> None:
        pid = next(self._pids)
        self._control.store.fleet.beat_worker(_worker_beat(identity, pid))
        self.workers[identity.worker] = WorkerProcess(self, identity, pid)

    def connect(self, worker: Process) -> Control:
        return connect(self._control, self._shared, worker)

    def record_report(self, own: WorkerProcess, report: CallReport) -> None:
        beat = structs.replace(_worker_beat(own.identity, own.pid), call_report=report)
        self._control.store.fleet.beat_worker(beat)

    def replace_worker(self, dead: WorkerProcess) -> None:
        del self.workers[dead.identity.worker]
        self.crashes.lose_outcomes(dead.pid, dead.held_calls())
        if self.crashes.trial.flow.cluster.long_calls:
            self.long_calls.cut_short([call_id for call_id, _ in dead.held_calls()])
        self._control.store.fleet.beat_worker(_worker_beat(dead.identity, pid=0))
        self._restart_later(partial(self._start_worker, dead.identity))

    def _restart_later(self, start: Callable[[], None]) -> None:
        delay = self.threads.random.choice(_RESTART_DELAYS)
        self.crashes.note_outage(delay)
        restart = self.threads.start(self._process, start, is_punctual=True)
        restart.due = self.threads.clock.seconds + delay

    def load(self, worker: str, setup: Head) -> SharedPython:
        """Return the code of a worker; its executors share it, also after a crash."""
        key = worker, repr((setup["code"], setup["overrides"], setup["batches"]))
        if key not in self._code:
            self._code[key] = SharedPython(setup | {"scratch": ""}, None)
            self._modules.add(self._code[key]._application.name)
        return self._code[key]


def _placement(processor: Processor, workers: int) -> list[Create]:
    concurrency = processor.spec.concurrency
    shares = [len(range(first, concurrency, workers)) for first in range(workers)]
    return [
        Create(
            network=processor.network,
            processor=processor.name,
            agent=_AGENT,
            deployment=f"{processor.name}.deploy{number}",
            concurrency=share,
        )
        for number, share in enumerate(filter(None, shares), 1)
    ]


def _agent_beat() -> AgentBeat:
    return AgentBeat(
        name=_AGENT,
        hostname=_AGENT,
        boot_id="",
        pid=1,
        version="",
        slots=_SLOTS,
        labels={},
        port=0,
        sentence="",
        resources=Resources(),
        status=AgentStatus.RUNNING,
    )


def _worker_beat(identity: Identity, pid: int) -> WorkerBeat:
    return WorkerBeat(
        name=identity.worker,
        deployment=identity.deployment,
        agent=_AGENT,
        network=identity.network,
        processor=identity.deployment.partition(".")[0],
        pid=pid,
        executors=1 if pid else 0,
        busy=0,
        restarts=0,
        cpu_percent=0.0,
        memory=0,
        commit="",
        reason="",
        status=WorkerStatus.RUNNING if pid else WorkerStatus.STARTING,
    )
