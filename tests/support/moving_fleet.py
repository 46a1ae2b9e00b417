"""A fleet with simulated agents and time, under the pure planner of moves."""

from collections import Counter
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent, Deployment, Worker
from flowctl.model.cluster.placement import Create, PlacementStep, Resize, Retire
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.planning.desired_concurrency import ready_concurrency
from flowctl.planning.moving.move import Move
from flowctl.planning.moving.mover import Mover
from flowctl.planning.placement import CallStrategy, without_extensions
from tests.support import fleets

DELAY = 5.0


class MovingFleet:
    """Each second the planner runs once; executors need `start_time` to start, and workers `end_time` to end."""

    def __init__(
        self,
        processors: Iterable[Processor],
        agents: Iterable[Agent],
        deployments: Iterable[Deployment] = (),
        *,
        strategy: str = "BALANCED",
        extension: CallStrategy = without_extensions,
    ) -> None:
        self.fleet = fleets.fleet(processors, agents, deployments, strategy=strategy)
        self.now = 0.0
        self.start_time = 3.0
        self.end_time = 2.0
        self.broken: set[str] = set()
        """Agents on which nothing can be built."""
        self.unreachable: set[str] = set()
        """Agents whose workers cannot reach the broker."""
        self.busy: dict[str, float] = {}
        """Deployments whose executors all run a call, until this time."""
        self.memory: dict[str, int] = {}
        """The memory that the workers of deployments use."""
        self.unplaced: dict[str, str] = {}
        self.steps: list[PlacementStep] = []
        self.moves: list[Move] = []
        self.staying: list[tuple[str, str]] = []
        self.check: Callable[[], None] = lambda: None
        """Is called after each plan."""
        self._extension = extension
        self._due: dict[str, float] = {}
        self._ready = {item.name: self._executors(item) for item in self.fleet.deployments}
        self.replace_leader()
        self._run_agents()

    def replace_leader(self) -> None:
        self.mover = Mover(DELAY, extension=self._extension)

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            moving = self.mover.plan(self.fleet, self.now)
            self.moves += moving.begun
            self.staying += [(item.name, reason) for item, reason in moving.staying]
            self.unplaced = {lack.processor: lack.reason for lack in moving.placement.unplaced}
            self._apply(moving.placement.steps)
            self.now += 1
            self._run_agents()
            self.check()

    def change_agent(self, name: str, **fields) -> None:
        agents = [replace(a, **fields) if a.name == name else a for a in self.fleet.agents]
        self.fleet = replace(self.fleet, agents=tuple(agents))

    def change_processor(self, name: str, **fields) -> None:
        found = [replace(p, **fields) if p.name == name else p for p in self.fleet.processors]
        self.fleet = replace(self.fleet, processors=tuple(found))

    def add(self, processor: Processor) -> None:
        larger = fleets.fleet([*self.fleet.processors, processor])
        strategies = larger.strategies | self.fleet.strategies
        self.fleet = replace(
            self.fleet, processors=larger.processors, copies=larger.copies, strategies=strategies
        )

    def scale(self, name: str, concurrency: int) -> None:
        self.change_processor(
            name, spec=replace(self.processor(name).spec, concurrency=concurrency)
        )

    def evacuate(self, name: str) -> None:
        self.change_agent(
            name, status=AgentStatus.DRAINING, requested_status=Desired.PAUSED, moves_work=True
        )

    def processor(self, name: str) -> Processor:
        return next(item for item in self.fleet.processors if item.name == name)

    def load(self, *processors: str) -> dict[str, int]:
        """Return the executors of each agent: all, or those of some processors."""
        found = dict.fromkeys((agent.name for agent in self.fleet.agents), 0)
        for item in self.fleet.deployments:
            if not processors or item.processor in processors:
                found[item.agent] += self._executors(item)
        return found

    def ready(self) -> Counter[str]:
        """Return the concurrency of each processor whose executors are ready and not to end."""
        found = Counter[str]()
        for item in self.fleet.deployments:
            if item.requested_status is not Desired.REMOVED:
                spec, executors = self.processor(item.processor).spec, self._ready[item.name]
                found[item.processor] += ready_concurrency(executors, spec, item.concurrency)
        return found

    def calling(self) -> Counter[str]:
        """Return the number of workers of each processor that may be in a call."""
        return Counter(
            item.processor
            for item in self.fleet.deployments
            if item.requested_status is not Desired.PAUSED and self._ready[item.name]
        )

    def _executors(self, item: Deployment) -> int:
        return self.processor(item.processor).spec.executors_for(item.concurrency)

    def _apply(self, steps: Iterable[PlacementStep]) -> None:
        for step in steps:
            self.steps.append(step)
            if isinstance(step, Create):
                self._ready[step.deployment] = 0
            if isinstance(step, Create | Resize):
                self._due[step.deployment] = self.now + self.start_time
            if isinstance(step, Retire):
                is_standby = self._find(step.deployment).requested_status is Desired.PAUSED
                if is_standby:  # it never had a call
                    self._ready[step.deployment] = 0
                self._due[step.deployment] = max(
                    self.now + self.end_time, self.busy.get(step.deployment, 0.0)
                )
            self.fleet = fleets.apply_steps(self.fleet, [step])

    def _find(self, name: str) -> Deployment:
        return next(item for item in self.fleet.deployments if item.name == name)

    def _run_agents(self) -> None:
        gone = {a.name for a in self.fleet.agents if a.status is AgentStatus.LOST}
        deployments, workers = [], []
        for item in self.fleet.deployments:
            is_due = self.now >= self._due.get(item.name, 0.0)
            if item.requested_status is Desired.REMOVED and (is_due or item.agent in gone):
                continue
            deployments.append(self._serve(item, is_due=is_due))
            if self._ready[item.name]:
                workers.append(self._worker(item))
        self.fleet = replace(self.fleet, deployments=tuple(deployments), workers=tuple(workers))

    def _serve(self, item: Deployment, *, is_due: bool) -> Deployment:
        if item.requested_status is Desired.REMOVED:
            return replace(item, status=DeploymentStatus.STOPPING)
        if is_due and item.agent in self.broken:
            return replace(item, status=DeploymentStatus.ERROR, reason="no compiler\nmore")
        desired = self._executors(item)
        self._ready[item.name] = desired if is_due else min(desired, self._ready[item.name])
        if not self._ready[item.name]:
            return replace(item, status=DeploymentStatus.BUILDING)
        if item.requested_status is Desired.PAUSED:
            return replace(item, status=DeploymentStatus.PAUSED)
        is_complete = self._ready[item.name] == desired
        status = DeploymentStatus.RUNNING if is_complete else DeploymentStatus.UPDATING
        return replace(item, status=status)

    def _worker(self, item: Deployment) -> Worker:
        statuses = {Desired.PAUSED: WorkerStatus.PAUSED, Desired.REMOVED: WorkerStatus.DRAINING}
        status = statuses.get(item.requested_status, WorkerStatus.RUNNING)
        if item.agent in self.unreachable:
            status = WorkerStatus.UNREACHABLE
        ready = self._ready[item.name]
        busy = ready if self.now < self.busy.get(item.name, 0.0) else 0
        return fleets.worker(
            item.name,
            ready,
            agent=item.agent,
            network=item.network,
            status=status,
            busy=busy,
            memory=self.memory.get(item.name, 0),
        )
