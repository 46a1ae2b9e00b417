"""Networks of processors, sockets and plugs: as users declare them, and as they are recorded.

A `...Spec` contains what recipes declare. The record, named without `Spec`, adds identity,
requested and observed status, and a receipt. Durations are in seconds, sizes in bytes.

A processor can stand for another network (`embedding.py`).
"""

from datetime import datetime
from enum import StrEnum
from typing import Annotated

import msgspec
from msgspec import Struct, structs

from flowctl.model.addresses import (
    NO_QUEUE,
    NO_SOCKET,
    Address,
    QueueName,
    SocketName,
    SocketReference,
    address_of,
    named_queue,
    network_of,
)
from flowctl.model.declarations import CommandOption, RecipeKey
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.container import Container
from flowctl.model.networks.limits import (
    Batch,
    Canary,
    Debounce,
    Fairness,
    PartitionLimit,
    QueueLimits,
    Rate,
    Replacement,
    Retry,
    Scale,
)
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.nodes import TYPE_HELP, Inline, ProcessorType
from flowctl.model.networks.pages import Page
from flowctl.model.networks.reservations import Reservation, executors_for
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.schedule import schedule_text as schedule_text
from flowctl.model.networks.secret import EnvFile, SecretReference
from flowctl.model.networks.source import Source as Source
from flowctl.model.networks.source import SourceKind as SourceKind
from flowctl.model.networks.waits import Delay
from flowctl.model.networks.waits import Join as Join
from flowctl.model.networks.waits import JoinMode as JoinMode
from flowctl.model.networks.webhooks import Webhook
from flowctl.model.states import Desired, ProcessorStatus

DEFAULT_MAX_ROUNDS = 1000


class Original(Struct, frozen=True, kw_only=True):
    """The processor that another one is a copy of."""

    network: str
    name: str
    user: str
    """The processor of the same network as the copy that stands for `network`."""
    concurrency: int = msgspec.field(name="cpus")
    """The concurrency that was copied; that of the copy is kept until this changes."""


class Track(StrEnum):
    """Which calls are recorded."""

    ALL = "all"  # every call, its result and its events
    ERRORS = "errors"  # failures only: a repeated delivery of a successful call is not recognised
    NONE = "none"  # failures only, and without their payloads


class SocketSpec(Struct, frozen=True, kw_only=True):
    """A function of a processor that can be called."""

    name: str
    task: Annotated[
        str,
        RecipeKey(
            "Function to run; module:function for one of another module.",
            "function",
            "the socket's name",
        ),
        CommandOption("Function to run (default: the name of the socket).", "-t --task"),
    ] = ""
    """The function, or method of the module's class; ignored by commands."""
    schedule: Schedule | None = None
    join: Annotated[
        Join,
        RecipeKey(
            "How values for several arguments are combined.",
            default="values of one call are paired, and never those of different runs",
        ),
    ] = Join()
    queue: Annotated[QueueLimits, RecipeKey("Limits of the queue.")] = QueueLimits()
    wait_all: Annotated[
        bool,
        RecipeKey("Run when all incoming plugs have delivered.", "all_plugs", name="wait"),
        CommandOption(
            "Run when all incoming plugs have delivered a value, or for each value.",
            "--wait-all/--no-wait-all",
        ),
    ] = False
    """The function gets the values as positional arguments."""
    routes: Annotated[
        dict[str, str],
        RecipeKey("router: function of each route.", "named task"),
        CommandOption(
            "router: function that decides on a route; NAME= removes the route.",
            "--route",
            "NAME=FUNCTION",
        ),
    ] = {}
    """The input is sent over each route whose function returns true."""
    timeout: Annotated[
        float | None,
        RecipeKey("Time limit of a call; 0 for none.", default="that of the processor"),
    ] = None
    retry: Annotated[
        Retry | None, RecipeKey("Retries of failed calls.", default="those of the processor")
    ] = None
    rate: Annotated[
        Rate | None,
        RecipeKey(
            "Rate limit of this socket, in addition to that of the processor.", default="no limit"
        ),
    ] = None
    webhook: Annotated[
        Webhook | None,
        RecipeKey("Accept HTTP requests without a token, at an address that `apply` prints."),
    ] = None
    batch: Annotated[
        Batch | None,
        RecipeKey(
            "Call the function with lists of values; each value remains a separate call.",
            default="single values",
        ),
    ] = None
    link: Annotated[
        str,
        RecipeKey("approval: address of the HTTP API, for links that decide.", "web", "no links"),
    ] = ""
    with_approver: Annotated[
        bool, RecipeKey("approval: pass on `{id, value, by, comment}` instead of the value.")
    ] = False
    named_by: Annotated[
        str,
        RecipeKey(
            "event: field with the name of an event; calls wait for it at the socket "
            "wait_for_SOCKET.",
            "field",
            "none: calls wait at this socket",
        ),
    ] = ""
    limit: Annotated[
        PartitionLimit | None,
        RecipeKey("Concurrency and rate for each value of a field.", default="no limit"),
    ] = None
    fair: Annotated[
        Fairness | None,
        RecipeKey("Values of a field take turns.", default="the partitions of `limit`"),
    ] = None
    debounce: Annotated[
        Debounce | None, RecipeKey("Run only the last of calls that follow each other closely.")
    ] = None
    stream: Annotated[
        bool,
        RecipeKey(
            "Pass on each value of the generator when it is yielded, not when the call ends."
        ),
    ] = False
    max_rounds: Annotated[
        int | None,
        RecipeKey(
            "Maximum number of calls in the loop of a task that returns a call of itself.",
            default=str(DEFAULT_MAX_ROUNDS),
            least=1,
            most=1_000_000_000,
        ),
    ] = None
    priority: Annotated[
        str,
        RecipeKey(
            "Priority of calls that have none; later calls of their runs inherit it.",
            "priority",
            "normal",
        ),
    ] = ""
    celery_queue: Annotated[
        str,
        RecipeKey(
            "Celery queue whose tasks it receives; `apply` sets it for the queues of a worker.",
            "some_text",
            "that with the name of the processor",
        ),
    ] = ""
    tags: Annotated[
        dict[str, str],
        RecipeKey(
            "Tags of the run, each with a path into the input, for `flowctl find` and --tag.",
            "tag field",
        ),
    ] = {}
    pure: Annotated[
        bool,
        RecipeKey("The function has no effects, so `flowctl plan --against` may run it."),
    ] = False
    at_most_once: Annotated[
        bool,
        RecipeKey("Never start a call twice: after a crash, it fails instead of running again."),
    ] = False
    hide_input: Annotated[
        bool, RecipeKey("Keep the inputs of calls out of records, logs and screens.")
    ] = False
    schemas: dict[str, str] = {}
    """JSON Schemas by argument; the empty name is for the whole input."""
    inline: Inline | None = None
    """data: the object, if it is not in the module."""

    @property
    def has_period(self) -> bool:
        """Whether its first argument is a period, which identifies its call."""
        return self.schedule is not None and self.schedule.period is not None

    @property
    def keeps_order(self) -> bool:
        """Whether the order of its messages decides that of its calls, or which of them runs."""
        return bool(self.debounce or (self.limit and self.limit.concurrency == 1))

    @property
    def has_partitions(self) -> bool:
        """Whether its calls wait in the database for their turn."""
        return bool(self.limit or self.fair or self.debounce)

    def limit_name(self, queue: QueueName) -> QueueName:
        """Return the name of its limit in all networks, given its queue; empty without a limit."""
        if self.limit is None:
            return NO_QUEUE
        return named_queue(network_of(queue), self.limit.name) if self.limit.name else queue

    def functions(self) -> tuple[str, ...]:
        """Return the functions of the module that this socket needs."""
        return tuple(name for name in (self.task, *self.routes.values()) if name)


class PlugKind(StrEnum):
    """The outcomes that a plug forwards."""

    RESULT = "result"
    ERROR = "error"
    REJECT = "reject"  # input that a gate or an approval rejected
    REQUEST = "request"  # a call has begun to wait at an approval


class OnFailure(StrEnum):
    """What a gather does if the call of one of its values fails."""

    WAIT = "wait"  # for the retry
    FAIL = "fail"  # it fails, and runs after the retry
    OMIT = "omit"  # it runs without the value
    OMIT_ITEMS = "omit_items"  # the same, but it waits for a failed stream; stored as None


class PlugSpec(Struct, frozen=True, kw_only=True):
    """A connection from a socket to another, or to one of its arguments."""

    source: Annotated[
        SocketReference,
        RecipeKey("Socket that sends, or NETWORK/SOCKET.", "end", name="from"),
        CommandOption(names="-s --source"),
    ]
    target: Annotated[
        SocketReference,
        RecipeKey("Socket that receives, or NETWORK/SOCKET.", "end", name="to"),
        CommandOption(names="-t --target"),
    ]
    kind: Annotated[PlugKind, RecipeKey("Outcome to forward.", name="on")] = PlugKind.RESULT
    route: Annotated[str, RecipeKey("Route of a router.", "named"), CommandOption()] = ""
    argument: Annotated[
        str,
        RecipeKey("Argument of the target that receives the value.", "argument"),
        CommandOption("Parameter of the target that receives the value.", "-a --argument"),
    ] = ""
    gather: Annotated[
        SocketName,
        RecipeKey("Collect all results of one call of this socket into a list.", "address"),
        CommandOption(
            "Collect all results of one call of this generator into a list.", metavar="SOCKET"
        ),
    ] = NO_SOCKET
    """A generator; the list is in the order of its values."""
    on_failure: Annotated[
        OnFailure | None,
        RecipeKey(
            "gather: wait for the retry of a failed value, fail with it, or omit it;"
            " omit_items omits values, but waits for a failed stream.",
            default="wait",
        ),
        CommandOption(
            "Let the gather wait for the retry of a failed value (default), fail with it,"
            " or omit it."
        ),
    ] = None
    """With `gather`, None is `omit_items`; see `default_rules.py`."""
    delay: Annotated[
        Delay, RecipeKey("Time that messages wait before their delivery.", default="none")
    ] = Delay()
    priority: Annotated[
        str,
        RecipeKey(
            "Priority of values that have none; later calls of their runs inherit it.",
            "priority",
            "that of the target",
        ),
    ] = ""
    none_as_default: Annotated[
        bool,
        RecipeKey("Treat null as no input, so that the target runs with its default arguments."),
    ] = False
    allow_cycle: Annotated[bool, RecipeKey("Allow the plug to close a cycle."), CommandOption()] = (
        False
    )
    name: Annotated[
        str,
        RecipeKey("Name of the plug.", "plug_name", "derived from its ends"),
        CommandOption("Name of the plug; if it changes, waiting messages move to the new queue."),
    ] = ""
    """If empty, `naming.plug_name` derives it."""
    queue: Annotated[QueueLimits, RecipeKey("Limits of the queue.")] = QueueLimits()

    def __post_init__(self) -> None:
        if self.gather and self.on_failure is OnFailure.OMIT_ITEMS:
            structs.force_setattr(self, "on_failure", None)


class ProcessorSpec(Struct, frozen=True, kw_only=True):
    """Code with its settings, independent of hosts."""

    name: str
    source: Source
    type: Annotated[ProcessorType, RecipeKey(TYPE_HELP)] = ProcessorType.TASK
    network: Annotated[str, RecipeKey("Network to use as this processor.", "named")] = ""
    open_sockets: Annotated[
        dict[str, str], RecipeKey("network: own names for its open sockets.", "named address")
    ] = {}
    wiring: tuple[PlugSpec, ...] = ()
    """network: the plugs of the recipe at this processor; those that carry messages end at copies.
    """
    original: Original | None = None
    """Set only in a copy."""
    canvas: str = ""
    """pipeline, parallel, funnel, segment: the calls, in the syntax of `recipe.expression`."""
    sockets: tuple[SocketSpec, ...] = ()
    requirements: Annotated[
        tuple[str, ...],
        RecipeKey("Packages that the code needs.", "requirement"),
        CommandOption(
            "Package that the code needs (repeatable); replaces the list.", "--requirement"
        ),
    ] = ()
    concurrency: Annotated[
        int,
        RecipeKey(
            "Concurrent calls over all hosts; auto: one per core of this machine.",
            "concurrency",
            name="concurrency",
        ),
        CommandOption("Concurrency: maximum number of calls at the same time."),
    ] = msgspec.field(default=1, name="cpus")
    """With `scale` the initial concurrency."""
    calls_per_executor: Annotated[
        int,
        RecipeKey(
            "Calls that share one process and slot: async functions in an event loop, "
            "others in threads.",
            least=1,
            most=100_000,
        ),
        CommandOption(),
    ] = 1
    fork_executors: Annotated[
        bool | None,
        RecipeKey(
            "Import the code once on each host, and fork the executors from that process.",
            default="only for Celery's prefork pool",
        ),
    ] = None
    replace_after: Annotated[
        Replacement,
        RecipeKey("Replace an executor between calls when it reaches a limit.", default="never"),
    ] = Replacement()
    scale: Annotated[Scale | None, RecipeKey("Adapt the concurrency to the load.")] = None
    idle_after: Annotated[
        float,
        RecipeKey("Time without calls after which its workers end.", default="never"),
        CommandOption("End its workers after this time without calls, such as 10m; 0 for never."),
    ] = 0.0
    """The next message starts them again."""
    timeout: Annotated[
        float,
        RecipeKey("Time limit of a call.", default="no limit"),
        CommandOption("Time limit of a call, such as 30s; 0 for no limit."),
    ] = 0.0
    retry: Annotated[Retry, RecipeKey("Retries of failed calls.", default="0")] = Retry()
    rate: Annotated[Rate | None, RecipeKey("Rate limit of calls.", default="no limit")] = None
    env: Annotated[
        dict[str, str | SecretReference],
        RecipeKey("Environment variables of the code.", "variable"),
        CommandOption(
            "Environment variable of the code (repeatable); KEY= removes it.", metavar="KEY=VALUE"
        ),
    ] = {}
    env_file: tuple[EnvFile, ...] = ()
    """Later files override earlier ones, and `env` overrides all."""
    python: Annotated[
        str,
        RecipeKey(
            "Version of Python, such as 3.12, or the path of an interpreter that has the packages; "
            "the host must have it.",
            "python",
            "that of the agent, if requires-python of the project allows it",
        ),
    ] = ""
    labels: Annotated[
        dict[str, str], RecipeKey("Labels that an agent must have.", "some_text")
    ] = {}
    host: Annotated[str, RecipeKey("Run only on this agent.", "host"), CommandOption()] = ""
    container: Annotated[Container, RecipeKey("Run the code in a container of this image.")] = (
        Container()
    )
    memory: Annotated[
        int, RecipeKey("Memory limit of each executor.", "size", default="no limit")
    ] = 0
    resources: Annotated[
        Reservation, RecipeKey("Memory and GPUs to reserve for each executor.", default="none")
    ] = Reservation()
    typed: Annotated[
        bool,
        RecipeKey("Convert and check arguments and results by the annotations of the functions."),
    ] = False
    track: Annotated[Track, RecipeKey("Calls to record.")] = Track.ALL
    canary: Annotated[
        Canary | None,
        RecipeKey(
            "Let `apply` run new code beside the old for a share of the runs, "
            "and keep it only if it is as good.",
            default="new code gets all runs at once",
        ),
    ] = None
    enabled: Annotated[bool, RecipeKey("Deploy the processor.")] = True
    description: Annotated[str, RecipeKey("Description of the processor."), CommandOption()] = ""
    group: Annotated[
        str, RecipeKey("Group that frames the processor in graphs.", "named"), CommandOption()
    ] = ""
    library: Annotated[
        str, RecipeKey("Library entry that it was made from, as ENTRY/PROCESSOR@VERSION.")
    ] = ""

    def executors_for(self, concurrency: int) -> int:
        """Return the slots that one deployment needs for this concurrency."""
        return executors_for(concurrency, self.calls_per_executor)

    @property
    def fork_conflict(self) -> str:
        """Why its executors cannot be forked; empty if they can."""
        if self.source.kind is SourceKind.COMMAND:
            return "a command has no code to import"
        if self.container.image:
            return "each executor has a separate container"
        return "each executor starts with other GPUs" if self.resources.gpu else ""

    def secrets(self) -> frozenset[str]:
        """Return the names of the secrets that its environment variables and its container use."""
        names = {
            variable.secret
            for variable in self.env.values()
            if isinstance(variable, SecretReference)
        }
        names |= {file.secret for file in self.env_file}
        return frozenset(names | {self.container.credentials} - {""})

    def all_secrets(self) -> frozenset[str]:
        """Return its `secrets` and those of its webhooks, which only the HTTP API needs."""
        return self.secrets().union(
            *(socket.webhook.secrets() for socket in self.sockets if socket.webhook)
        )

    @property
    def interpreter(self) -> str:
        """The path in `python`, for which nothing is built; empty if that is a version."""
        return self.python if self.python.startswith("/") else ""

    @property
    def may_return_compositions(self) -> bool:
        """Whether its functions can be the tasks of an `App`."""
        is_foreign = self.source.kind is SourceKind.COMMAND or self.source.application
        return self.type is ProcessorType.TASK and not (self.network or is_foreign)


class AgentSpec(Struct, frozen=True, kw_only=True):
    """The settings of an agent in a recipe."""

    name: str
    hostname: Annotated[str, RecipeKey("Host of the agent.", "host", "its name")] = ""
    slots: Annotated[
        int,
        RecipeKey(
            "Maximum number of executors on the agent.",
            default="one per core",
            name="slots",
        ),
    ] = msgspec.field(default=0, name="cpus")
    labels: Annotated[dict[str, str], RecipeKey("Labels of the agent.", "some_text")] = {}
    ssh_user: Annotated[str, RecipeKey("User to log in as.", "host", name="user")] = ""
    ssh_key: Annotated[str, RecipeKey("Private key file.", "some_text", name="key")] = ""
    path: Annotated[str, RecipeKey("Installation folder on the host.", "some_text")] = ""
    enabled: Annotated[bool, RecipeKey("Use the agent.")] = True


class DeploymentSpec(Struct, frozen=True, kw_only=True):
    """A placement pinned by the user; the scheduler makes the others."""

    name: str
    processor: Annotated[str, RecipeKey("Processor to run.", "named")]
    agent: Annotated[str, RecipeKey("Agent to run on.", "host")] = ""
    concurrency: Annotated[
        int, RecipeKey("Concurrency on this agent.", least=1, name="concurrency")
    ] = msgspec.field(default=1, name="cpus")


class NetworkSpec(Struct, frozen=True, kw_only=True):
    """A recipe.

    All tuples are sorted by name (plugs by derived name), except comments and pages.
    """

    name: str
    processors: tuple[ProcessorSpec, ...] = ()
    plugs: tuple[PlugSpec, ...] = ()
    agents: tuple[AgentSpec, ...] = ()
    deployments: tuple[DeploymentSpec, ...] = ()
    strategy: str = "BALANCED"
    description: str = ""
    comments: tuple[Comment, ...] = ()
    pages: tuple[Page, ...] = ()

    def alone(self) -> NetworkSpec:
        """Return the network with its settings, without the objects in it."""
        return structs.replace(self, processors=(), plugs=(), agents=(), deployments=())


class Record(Struct, frozen=True, kw_only=True):
    """The fields of every recorded object."""

    id: str
    name: str
    receipt: str
    """Changes with every write; a write must contain the receipt that was read before."""
    created_at: datetime
    updated_at: datetime


class Network(Record, frozen=True, kw_only=True):
    """A named namespace."""

    revision: int
    """Increases with every change of the desired state of this network."""
    strategy: str = "BALANCED"
    recipe: str = ""
    """The file that was applied, for display."""
    description: str = ""
    lock: Lock | None = None
    """Set as in `Processor`."""


class Processor(Record, frozen=True, kw_only=True):
    """The record of a processor."""

    network: str
    spec: ProcessorSpec
    generation: int
    """Increases with changes that need new executors (source, requirements, env, container)."""
    restarts: int
    """Increases with every requested restart."""
    network_version: int = 0
    """The version of the network that last changed more than its concurrency; for a copy, that of
    its original.
    """
    requested_status: Desired
    status: ProcessorStatus
    error: str = ""
    deployed_concurrency: int = msgspec.field(default=0, name="deployed_cpus")
    """Sum of the concurrency of its deployments."""
    running_concurrency: int = msgspec.field(default=0, name="running_cpus")
    """Calls that its ready executors can run at once."""
    rollout: str = ""
    """The ID of the rollout in which `spec` is the canary; empty if it has one version."""
    closed: bool = False
    """gate: closed by a user; messages wait in its queues."""
    paused_sockets: tuple[SocketName, ...] = ()
    """Those of its sockets that a user has paused."""
    lock: Lock | None = None
    """Its lock, or that of its network; only set in a `Topology`, and by `services.locks`."""

    @property
    def address(self) -> Address:
        """`network/processor`."""
        return address_of(self.network, self.name)

    @property
    def version(self) -> int:
        """Increases whenever its executors must be replaced."""
        return self.generation + self.restarts


class Argument(Struct, frozen=True, kw_only=True):
    """A parameter of a task."""

    name: str
    position: int
    kind: str  # as in `inspect.Parameter.kind.name`
    has_default: bool = False
    schema: str = ""
    """The JSON Schema of its annotation, if the task is typed."""


class Task(Struct, frozen=True, kw_only=True):
    """The function of a socket, as found in its module."""

    name: str
    processor: str
    module: str
    arguments: tuple[Argument, ...] = ()
    source: str = ""  # source code of the function
    code: str = ""  # code that overrides the function
    result: str = ""
    """The JSON Schema of its result, if it is typed."""


class Socket(Record, frozen=True, kw_only=True):
    """The record of a socket."""

    name: SocketName
    network: str
    processor: str
    spec: SocketSpec
    queue: QueueName
    """The broker queue of direct calls."""
    timed_at: datetime
    """Start of its schedule; the intervals of `every` begin here."""
    task: Task | None = None
    key_scope: str = ""
    """Its first queue, or another lasting name; empty only before the migration to 0.7.0."""
    paused: bool = False
    """Paused by a user, apart from its processor: its calls wait."""

    @property
    def address(self) -> Address:
        """`network/processor.socket`."""
        return address_of(self.network, self.name)

    @property
    def scope_of_keys(self) -> str:
        """The text from which the IDs of its calls with keys are derived."""
        return self.key_scope or self.queue

    @property
    def parameters(self) -> tuple[str, ...]:
        """The names of the parameters of its function, once a worker has reported them."""
        return tuple(argument.name for argument in self.task.arguments) if self.task else ()

    def default_priority(self, inbound: Plug | None) -> str:
        """Return the priority of messages that have none, in its queue or that of a plug to it."""
        return (inbound.spec.priority if inbound else "") or self.spec.priority


class Plug(Record, frozen=True, kw_only=True):
    """The record of a plug."""

    network: str
    spec: PlugSpec
    queue: QueueName

    @property
    def address(self) -> Address:
        """`network/name`."""
        return address_of(self.network, self.name)


class Topology(Struct, frozen=True, kw_only=True):
    """A network with its objects, read in one transaction."""

    network: Network
    processors: tuple[Processor, ...]
    sockets: tuple[Socket, ...]
    plugs: tuple[Plug, ...]
    sends: tuple[tuple[str, str], ...] = ()
    """The sockets that send and that receive, as learned from the calls; read only for graphs."""
    catches: tuple[tuple[str, str], ...] = ()
    """The same for steps of compositions, and the tasks that receive their failures."""


def on_failure_text(plug: PlugSpec) -> str:
    """Return what the gather of a plug does about a failed value; empty for other plugs."""
    return str(plug.on_failure or OnFailure.OMIT_ITEMS) if plug.gather else ""


def join_text(spec: SocketSpec, *, for_json: bool = False) -> str:
    """Return the join rule of a socket: `values of one call`, `latest by run`, `zip, wait all`."""
    rule = spec.join.json_text if for_json else spec.join.text
    return f"{rule}, wait all" if spec.wait_all else rule
