"""A generated flow: sockets, plugs and sends. It imports nothing of flowctl."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

HOME, FAR, INNER = "home", "far", "inner"
"""The network that receives the sends, one behind plugs between networks, and one that is used as a processor."""
GUARDS = ("catch", "always")
OPTIONS = ("deadline", "delay", "priority")


@dataclass(frozen=True)
class Part:
    """A composition, or a part of one; `expressions.py` writes it in Python."""

    form: str
    """call, chain, parallel or map; in a canvas also segment; around one part also one of `GUARDS` or `OPTIONS`."""
    task: str = ""
    """The node of a call, or the handler of a guard."""
    parts: tuple[Part, ...] = ()
    size: int = 0
    """The number of items of a map, or in each chunk of a segment."""
    on_failure: str = "stop"
    """stop, omit (in a map), keep (in a canvas) or catch (what tasks call "keep")."""
    input: str = "result"
    """Later in a chain: the previous "result", that and an "extra" argument, or its "own" arguments instead."""

    def walk(self) -> Iterator[Part]:
        """Yield it, and all parts within it."""
        yield self
        for part in self.parts:
            yield from part.walk()


@dataclass
class Node:
    """A socket and what its function does. A table has the choice for each input; see `values.choose`."""

    name: str
    kind: str = "task"
    """task, generator, listing, chooser, gate, router, schema, data, approval, or a type of canvas.

    A "program" has no socket: a send to it sends the composition in `returns`.
    """
    network: str = HOME
    processor: str = "plain"
    """For functions, one of `recipes.PROCESSORS`."""
    keys: dict[str, Any] = field(default_factory=dict)
    """Recipe keys of the socket. Durations are names in `recipes.Durations`."""
    parameters: tuple[str, ...] = ("x",)
    optional: tuple[str, ...] = ()
    table: tuple[Any, ...] = ()
    """Numbers of values, names of routes, verdicts of an approval, or whether a gate passes or a task `returns`."""
    routes: tuple[str, ...] = ()
    """For a generator that chooses one plug for each value: a table of their routes."""
    failures: tuple[str, ...] = ()
    """A table of "", "once" (the first attempt fails) and "broken" (all fail until the repair)."""
    fails_after: int = 0
    """The number of values that a generator yields before it fails."""
    diverges: bool = False
    """Whether a stream yields other values while it is broken."""
    commits: bool = False
    """Whether it sends from Django's `on_commit`, in the first attempt of each call."""
    padding: int = 0
    """Characters that are added to each output."""
    lap: str = ""
    """In a loop, "count" for its first socket and "test" for the gate that repeats it."""
    cancels: str = ""
    """The calls that a person cancels: "delayed" ones, or those "waiting" in the join at rest."""
    stalls: bool = False
    """Whether all workers of a local run pause after its first call, so that messages expire."""
    steps: tuple[str, ...] = ()
    """The sockets of a canvas; the last of a funnel is `final`."""
    canvas_keys: dict[str, Any] = field(default_factory=dict)
    returns: Part | None = None
    """The composition that a task returns."""
    loop: Part | None = None
    """The composition, with a call of itself, that it returns instead until the last of its `rounds`."""
    rounds: int = 0
    is_step: bool = False
    """Whether only compositions and canvases call it."""
    role: str = ""
    """For a step: "handler", one that "reraises" its failure, the "clean-up" that one returns, or one that "polls" for ever."""

    @property
    def cleans_up(self) -> bool:
        return self.role in ("handler", "reraises", "clean-up")

    @property
    def composes(self) -> bool:
        return bool(self.returns or self.loop)

    @property
    def parts(self) -> list[Part]:
        """All parts of its compositions."""
        return [part for root in (self.loop, self.returns) if root for part in root.walk()]

    @property
    def called(self) -> tuple[str, ...]:
        """The direct steps of its canvas or compositions."""
        return self.steps or tuple(dict.fromkeys(part.task for part in self.parts if part.task))

    @property
    def is_canvas_processor(self) -> bool:
        return bool(self.steps)

    @property
    def socket(self) -> str:
        """Its processor and name, as far as they decide the order of plugs."""
        is_typed = self.kind in ("gate", "router", "approval", "schema", "data")
        processor = self.kind if is_typed else self.processor
        prefix = "sub-" if self.network == INNER else ""
        return f"{self.name}.start" if self.steps else f"{prefix}{processor}.{self.name}"

    @property
    def has_function(self) -> bool:
        """Whether its calls write to the ledger."""
        return not (self.steps or self.kind in ("approval", "schema", "data", "program"))

    @property
    def records_all(self) -> bool:
        """Whether the `track` of its processor omits no records."""
        return self.processor not in ("errors", "none")

    @property
    def records_failed_inputs(self) -> bool:
        return self.processor != "none"

    @property
    def is_stream(self) -> bool:
        return bool(self.keys.get("stream"))

    @property
    def is_checked(self) -> bool:
        """Whether a schema refuses the values of the partition `p1`."""
        return self.kind == "schema" or "arguments" in self.keys

    @property
    def join(self) -> dict[str, Any]:
        """The key `join` in its long form."""
        rule = self.keys.get("join", {})
        return {"mode": rule} if isinstance(rule, str) else rule


@dataclass(eq=False)
class Plug:
    """A plug, or with `on="send"` a send inside the function of its source."""

    source: str
    target: str
    on: str = "result"
    route: str = ""
    argument: str = ""
    """With `wait: all`, the parameter that the name of the plug selects."""
    gather: str = ""
    keys: dict[str, Any] = field(default_factory=dict)
    options: tuple[str, ...] = ()
    """For a send: the names of its options. With "key", the task sends twice."""


@dataclass
class Send:
    """The start of a run."""

    target: str
    number: int
    form: str = "plain"
    """plain, named, typed (as a task sends it), optional (with a further argument), or twice (with one key)."""
    padding: int = 0
    priority: str = ""
    expires: bool = False
    is_delayed: bool = False


@dataclass(frozen=True)
class Outage:
    """A time in which no daemon reaches a server."""

    server: str
    """Either "database" or "broker"."""
    moves: int
    """It is due after so many moves."""
    seconds: float
    requests: int = 0
    """So many requests are still answered then."""


@dataclass(frozen=True)
class LongCall:
    node: str
    number: int
    """How often the function of the node has started before."""
    seconds: float


@dataclass
class Cluster:
    """The stepped workers on which a flow runs; see `workers/`."""

    workers: int = 1
    """Of each processor with functions."""
    hides_deliveries: bool = False
    """Whether the broker omits the messages that other processes hold, as RabbitMQ does."""
    send_pause: float = 0.0
    """Seconds between two sends."""
    prefetch: int = 1024
    """The most for short calls. With a small one, ten messages fill a worker as thousands otherwise do."""
    crashes: list[int] = field(default_factory=list)
    """A process crashes after each of these numbers of moves; see `workers.stepping.Threads`."""
    outages: list[Outage] = field(default_factory=list)
    long_calls: list[LongCall] = field(default_factory=list)
    claim_after: float = 300.0
    """The setting of the agent."""


@dataclass
class Flow:
    """The nodes are in the order of their plugs, except for those with `allow_cycle`."""

    seed: int
    nodes: dict[str, Node] = field(default_factory=dict)
    plugs: list[Plug] = field(default_factory=list)
    sends: list[Send] = field(default_factory=list)
    ending: str = "retry"
    """What follows the first rest: "retry" after a repair, "cancel" of all runs, "unstream" and a retry, or one
    of `extensions.ENDINGS`.
    """
    sequel: str = ""
    """What follows the last rest: nothing, or one of `extensions.SEQUELS`."""
    operations: list[tuple[int, str]] = field(default_factory=list)
    """Names in `operations.NAMES`, each after so many calls or waits."""
    disturbances: list[tuple[int, str]] = field(default_factory=list)
    """Names in `disturbances.NAMES`, each after so many lines of the ledger."""
    cluster: Cluster | None = None
    """None for a local run."""
    repeats_keys: bool = False
    """Whether the sends with a key are also repeated later; see `repeated_keys.py`."""
    corners: tuple[str, ...] = ()
    """The rare rules for which it was drawn; see `Expected.corners`."""
    is_extended: bool = False
    """Whether `extensions.py` has changed it; then the laws also compare all that flowctl reports about it."""

    @property
    def workers(self) -> int:
        """The number of workers of each processor with functions."""
        return self.cluster.workers if self.cluster else 1

    def leaving(self, name: str, *outcomes: str) -> list[Plug]:
        """Return the plugs from a socket, all or those for some outcomes."""
        return [p for p in self.plugs if p.source == name and (not outcomes or p.on in outcomes)]

    def entering(self, name: str) -> list[Plug]:
        return [plug for plug in self.plugs if plug.target == name]

    def order_of(self, plug: Plug) -> str:
        """Return a text that sorts the plugs from one socket as their names in the recipe do."""
        source, target = self.nodes[plug.source], self.nodes[plug.target]
        return self.name_of(plug) or f"{source.socket}-{target.socket}.{plug.argument}"

    def name_of(self, plug: Plug) -> str:
        """Return the name that a plug needs, if any.

        Its beginning orders the values of `wait: all`, and a function chooses it by its end.
        """
        is_chosen = plug.route and self.nodes[plug.source].kind in ("chooser", "generator")
        route = f"-{plug.route}" if is_chosen else ""
        if "wait" in self.nodes[plug.target].keys:
            return f"{plug.target}-{plug.argument}{route}"
        return f"{plug.source}-{plug.target}{route}" if is_chosen else ""

    def is_link(self, plug: Plug) -> bool:
        """Return whether a plug connects two running networks."""
        return (self.nodes[plug.source].network == FAR) != (self.nodes[plug.target].network == FAR)

    def keeps_descent(self, plug: Plug) -> bool:
        """Return whether the messages of a plug belong to the positions, gathers and joins of their sender."""
        return plug.on not in ("send", "request") and not self.is_link(plug)

    def reach(self, first: Iterable[Plug], last: Iterable[Plug] = ()) -> set[Plug]:
        """Return these plugs and those that their descendants can take, not continuing behind `last`."""
        found: set[Plug] = set()
        ends = set(last)
        waiting = list(first)
        while waiting:
            plug = waiting.pop()
            if plug not in found and self.keeps_descent(plug):
                found.add(plug)
                if plug not in ends:
                    waiting += self.leaving(plug.target)
        return found

    def join_rule(self, name: str) -> dict[str, Any]:
        """Return the key `join` of a socket; one without a fork must state a rule."""
        rule = self.nodes[name].join
        arguments = {plug.argument for plug in self.entering(name)} - {""}
        if rule.keys() - {"timeout"} or len(arguments) < 2:
            return rule

        for source in self.nodes:
            reached = self.reach(self.leaving(source), self.entering(name))
            if arguments <= {plug.argument for plug in reached if plug.target == name}:
                return rule
        return rule | {"mode": "fork_or_zip"}

    def joins_runs(self, name: str) -> bool:
        """Return whether the rule of a socket asks for values of different runs."""
        rule = self.join_rule(name)
        return rule["by"] != "run" if "by" in rule else "mode" in rule

    @property
    def records_all(self) -> bool:
        """Whether no processor omits records by `track`."""
        return all(node.records_all for node in self.nodes.values())

    @property
    def loses_dead_letters(self) -> bool:
        """Whether the user deletes them before the retry; only they have places in gathers and joins."""
        has_collectors = any(plug.gather or plug.argument for plug in self.plugs)
        return self.ending == "retry records" and self.records_all and not has_collectors

    @property
    def scheduled(self) -> Node | None:
        """The socket with a schedule."""
        return next((n for n in self.nodes.values() if "overlap" in n.keys), None)

    @property
    def has_keyed_schedule(self) -> bool:
        """Whether a program saves its schedule at run time, in place of the recipe."""
        node = self.scheduled
        is_task = node and node.kind in ("task", "generator") and node.parameters == ("x",)
        return bool(is_task) and self.seed % 2 == 1
