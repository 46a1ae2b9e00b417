"""Placement: the fleet, changes that the scheduler plans, and what an agent runs."""

from msgspec import Struct, structs

from flowctl.model.addresses import QueueName
from flowctl.model.cluster.fleet import Agent, Deployment, Worker
from flowctl.model.cluster.rollouts import CanarySide
from flowctl.model.networks.collectors import NO_COLLECTORS, Collectors
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.name_history import NO_NAMES, SocketNames
from flowctl.model.networks.secret import Secret


class Assignment(Struct, frozen=True, kw_only=True):
    """Everything that an agent needs to run one deployment."""

    deployment: Deployment
    processor: Processor
    sockets: tuple[Socket, ...]
    """The sockets of the processor."""
    inbound: tuple[Plug, ...]
    """Plugs whose target is one of the sockets."""
    outbound: tuple[Plug, ...]
    """Plugs whose source is one of the sockets."""
    targets: tuple[Socket, ...]
    """The targets of the outbound plugs."""
    collectors: Collectors = NO_COLLECTORS
    """The gathers and joins of the network."""
    unpaced: frozenset[str] = frozenset()
    """Names of the plugs whose source must not wait for their queue or held calls: the target may
    wait for the source.
    """
    linked: dict[str, frozenset[str]] = {}
    """The arguments that plugs of other networks fill, by socket that joins by a field."""
    environment: str = ""
    """The environment of the network, if it is a copy."""
    queues: dict[str, QueueName] = {}
    """The queues of all sockets of the network, by name: functions may send to them."""
    tagging: frozenset[QueueName] = frozenset()
    """Those of `queues` whose sockets take tags from their inputs."""
    names: SocketNames = NO_NAMES
    """What differs from `queues` after renamings and moves."""
    priorities: dict[QueueName, tuple[str, ...]] = {}
    """The priorities that have a separate queue, by the queue of a socket or inbound plug."""
    successors: dict[QueueName, tuple[QueueName, ...]] = {}
    """The further queues to consume, by the part of a queue whose limits have changed."""
    secrets: tuple[Secret, ...] = ()
    """The secrets of the processor that have a value."""
    value_folders: tuple[str, ...] = ()
    """The directories that are stores of large values, or have been; apps are kept from them."""
    workers: int = 1
    """Number of deployments of the processor, which share its rate limit."""
    doomed: int = 0
    """Process ID of a worker that a user wants to kill; 0 for none."""
    superseded: int = 0
    """Process ID of a worker that is to be replaced after its running calls; 0 for none."""
    commit: str = ""
    """For a git source without a commit: the one that other workers of this version run."""
    canary: CanarySide | None = None
    """During a rollout: the new version; `processor` then has the previous one."""

    def of_canary(self) -> Assignment:
        """Return the assignment by which the canary is built and run."""
        assert self.canary is not None
        side = self.canary
        sockets = tuple(socket for socket in self.sockets if socket.name not in side.old_sockets)
        return structs.replace(
            self, processor=side.processor, sockets=sockets, commit="", canary=None
        )

    @property
    def records_all_calls(self) -> bool:
        """Whether each call gets a record, also on a canary."""
        sides = (self.processor, self.canary.processor) if self.canary else (self.processor,)
        return all(side.spec.track == "all" for side in sides)

    @property
    def stable_sockets(self) -> tuple[Socket, ...]:
        """The sockets whose functions the code of `processor` has."""
        new = self.canary.new_sockets if self.canary else ()
        return tuple(socket for socket in self.sockets if socket.name not in new)

    @property
    def served_sockets(self) -> tuple[Socket, ...]:
        """The sockets that are not paused."""
        return tuple(socket for socket in self.sockets if not socket.paused)

    @property
    def executors(self) -> int:
        """The desired number of executors."""
        return self.processor.spec.executors_for(self.deployment.concurrency)


class FleetDigest(Struct, frozen=True):
    """Values that change with parts of the fleet; none changes with the heartbeats of agents."""

    states: object
    """The desired state, and the status of all objects."""
    calls: object
    """What workers report about their calls."""
    beats: object
    """The heartbeats of workers, with their measurements."""


class Fleet(Struct, frozen=True, kw_only=True):
    """The agents and the desired state, read in one transaction."""

    revision: int
    processors: tuple[Processor, ...]
    agents: tuple[Agent, ...]
    deployments: tuple[Deployment, ...]
    workers: tuple[Worker, ...]
    strategies: dict[str, str]
    """Name of each network to that of its placement strategy, in upper case."""
    copies: frozenset[str] = frozenset()
    """The networks that are copies in an environment."""
    closed_to_copies: frozenset[str] = frozenset()
    """The agents on which the leader is making room for production; not stored."""


class PlacementStep(Struct, frozen=True, kw_only=True, tag_field="step"):
    """A change of the placement: planned by the scheduler, accepted or rejected by the store."""

    network: str
    processor: str
    agent: str
    deployment: str
    """Its name; for `Create` a new one, `<processor>.deploy<N>`."""


class Create(PlacementStep, frozen=True, kw_only=True, tag="create"):
    """Reserve slots of an agent for a processor."""

    concurrency: int
    is_standby: bool = False
    """Whether it starts paused, and gets calls only after `Resume`."""


class Resize(PlacementStep, frozen=True, kw_only=True, tag="resize"):
    """Change the number of reserved slots, and of executors."""

    concurrency: int


class Resume(PlacementStep, frozen=True, kw_only=True, tag="resume"):
    """Let a standby start calls."""


class Retire(PlacementStep, frozen=True, kw_only=True, tag="retire"):
    """Remove the deployment after its worker has finished its calls."""
