"""Draws what a flow has besides its shape: keys, failures, sizes and forms of sending.

Each flow has only a few kinds of them, but often several times, so that these meet each other.
"""

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from tests.simulation import values
from tests.simulation.graph import HOME, INNER, Flow, Node, Plug

MEDIUM, LARGE = 100_000, 1_500_000
FUNCTIONS = ("task", "generator", "listing", "chooser", "gate", "router")
_PRIORITIES = ("high", "normal", "low")


def add_options(flow: Flow, random: Random) -> None:
    options = _Options(flow, random)
    for add, share in (
        (options.failures, 0.5),
        (options.retries, 0.3),
        (options.divergence, 0.3),
        (options.schemas, 0.05),
        (options.alarms, 0.3),
        (options.limits, 0.3),
        (options.debounces, 0.15),
        (options.batches, 0.2),
        (options.rates, 0.1),
        (options.priorities, 0.15),
        (options.delays, 0.2),
        (options.cancellations, 0.08),
        (options.join_ends, 0.3),
        (options.lengths, 0.15),
        (options.expiry, 0.15),
        (options.forms, 0.4),
        (options.schedule, 0.06),
        (options.tags, 0.1),
        (options.processors, 0.35),
        (options.sizes, 0.12),
        (options.ending, 0.15),
        (options.side_debounce, 0.06),
        (options.side_join, 0.05),
        (options.side_backlog, 0.05),
        (options.serial_canvas, 0.1),
        (options.side_retry, 0.05),
        (options.commits, 0.5),
    ):
        if random.random() < share:
            add()


def add_step_options(
    flow: Flow, random: Random, steps: Sequence[Node], composing: Sequence[Node]
) -> None:
    """Draw the options of the steps of compositions, and further ones for the tasks that return them."""
    of_steps = _Options(flow, random, steps)
    of_tasks = _Options(flow, random, [node for node in composing if _can_wait(flow, node)])
    for add, share in (
        (of_steps.failures, 0.65),
        (of_steps.retries, 0.4),
        (of_steps.limits, 0.4),
        (of_steps.batches, 0.35),
        (of_steps.rates, 0.3),
        (of_steps.lengths_of_steps, 0.25),
        (of_steps.processors, 0.2),
        (of_steps.sizes_of_steps, 0.08),
        (of_steps.shared_processor, 0.6),
        (of_tasks.limits, 0.5),
        (of_tasks.rates, 0.5),
    ):
        if random.random() < share:
            add()


def _can_wait(flow: Flow, node: Node) -> bool:
    """Return whether a further limit or rate fits the keys that a task and its plugs have."""
    has_queue_limits = any("queue" in plug.keys for plug in flow.entering(node.name))
    return not (has_queue_limits or {"limit", "fair", "queue", "overlap"} & node.keys.keys())


class _Options:
    def __init__(self, flow: Flow, random: Random, only: Sequence[Node] | None = None) -> None:
        """Draw for all nodes, or `only` for some."""
        self._flow = flow
        self._random = random
        self._only = only

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _nodes(self, *kinds: str, share: float = 0.35) -> Iterator[Node]:
        for node in list(self._flow.nodes.values()) if self._only is None else self._only:
            if node.kind in kinds and self._chance(share):
                yield node

    def _plugs(self, share: float = 0.3) -> Iterator[Plug]:
        for plug in self._flow.plugs:
            if plug.on != "send" and self._chance(share):
                yield plug

    def _is_simple(self, node: Node) -> bool:
        """Return whether each message to a socket is one call of a plain function."""
        is_gathered = any(plug.gather for plug in self._flow.entering(node.name))
        return node.kind == "task" and node.parameters == ("x",) and not is_gathered

    def _failure_table(self, failure: str) -> tuple[str, ...]:
        table = [failure, *[""] * self._random.randint(0, 2)]
        self._random.shuffle(table)
        return tuple(table)

    def failures(self) -> None:
        for node in self._nodes(*FUNCTIONS, share=0.25):
            if node.name != "s0" or self._chance(0.3):
                node.failures = self._failure_table("broken")
                node.fails_after = self._random.randint(0, 2)

    def retries(self) -> None:
        for node in self._nodes(*FUNCTIONS):
            retry: dict[str, Any] = {"max": self._random.randint(1, 2), "backoff": "backoff"}
            if self._chance(0.3):
                retry |= {"cap": "backoff", "on": ["DrawnError"]}
            node.keys["retry"] = retry
            node.failures = node.failures or self._failure_table("once")
            node.fails_after = self._random.randint(0, 2)

    def commits(self) -> None:
        for node in self._flow.nodes.values():
            node.commits = bool(self._flow.leaving(node.name, "send"))

    def divergence(self) -> None:
        for node in self._nodes("generator", share=0.7):
            node.diverges = node.is_stream and "broken" in node.failures

    def schemas(self) -> None:
        for node in self._nodes("task", share=0.3):
            if self._is_simple(node) and not node.is_step and "retry" not in node.keys:
                node.keys["arguments"] = {"x": {"schema": values.SCHEMA}}

    def alarms(self) -> None:
        flow = self._flow
        for node in self._nodes(*FUNCTIONS, "pipeline", "funnel", "schema", share=0.7):
            can_fail = "broken" in node.failures or node.steps or not self._is_simple(node)
            if can_fail and not node.is_step and not flow.leaving(node.name, "error"):
                alarm = Node(f"s{len(flow.nodes)}", network=node.network)
                if node.network != INNER or all(
                    flow.nodes[plug.target].network == INNER for plug in flow.leaving(node.name)
                ):
                    flow.nodes[alarm.name] = alarm
                    flow.plugs.append(Plug(node.name, alarm.name, on="error"))

    def limits(self) -> None:
        for node in self._nodes("task", "generator", "gate", "pipeline"):
            limit: dict[str, Any] = {"by": "part"} if self._chance(0.7) else {}
            if self._chance(0.2):
                node.keys["fair"] = {"by": "part"}
                continue
            if self._chance(0.15):
                limit |= {"concurrency": 1, "name": "shared"}
            elif self._chance(0.35):
                limit["rate"] = {"calls": 1, "per": "turn"}
            else:
                limit["concurrency"] = self._random.choice((1, 1, 2))
            node.keys["limit"] = limit

    def debounces(self) -> None:
        for node in self._nodes("task", share=0.4):
            if self._is_simple(node) and not node.lap and not node.is_step:
                by = self._random.choice(({}, {"by": "part"}, {"by": "name", "max": "longest"}))
                node.keys["debounce"] = {"wait": "quiet", **by}

    def batches(self) -> None:
        for node in self._nodes("task"):
            if node.parameters == ("x",) and not node.optional and node.processor == "plain":
                node.keys["batch"] = {"size": self._random.randint(2, 3), "wait": "batch"}

    def rates(self) -> None:
        for node in self._nodes("task", "generator"):
            scope = self._random.choice(({}, {"scope": "worker"}))
            node.keys["rate"] = {"calls": 1, "per": "turn", **scope}

    def priorities(self) -> None:
        for node in self._nodes("task", "generator", share=0.2):
            node.keys["priority"] = self._random.choice(_PRIORITIES)
        for plug in self._plugs(0.2):
            plug.keys["priority"] = self._random.choice(_PRIORITIES)
        for send in self._flow.sends:
            send.priority = self._random.choice(("", *_PRIORITIES))

    def delays(self) -> None:
        flow = self._flow
        for plug in self._plugs():
            plug.keys["delay"] = {"duration": "delay"}
            is_value = flow.nodes[plug.source].kind in ("task", "generator") and plug.on == "result"
            if is_value and not plug.gather and not flow.is_link(plug) and self._chance(0.2):
                plug.keys["delay"] |= {"until": "past", "timezone": "Europe/Berlin"}
        for send in flow.sends:
            send.is_delayed = self._chance(0.2)

    def cancellations(self) -> None:
        for node in self._nodes("task", share=0.3):
            entering = self._flow.entering(node.name)
            is_direct = all(p.on != "send" and not self._flow.is_link(p) for p in entering)
            if entering and is_direct and self._is_simple(node) and not node.lap:
                node.cancels = "delayed"
                node.keys.pop("retry", None)
                node.failures = ()
                for plug in entering:
                    plug.keys.pop("delay", None)
                self._random.choice(entering).keys["delay"] = {"duration": "cancel"}
                return

    def join_ends(self) -> None:
        """Let the values of one join time out, or cancel them."""
        joins = [node for node in self._flow.nodes.values() if len(node.parameters) > 1]
        if joins:
            node = self._random.choice(joins)
            if node.join == {"by": "key"} and self._chance(0.6):
                node.cancels = "waiting"
            elif node.join.get("mode") != "latest":
                node.keys["join"] = {**node.join, "timeout": "partner"}

    def _takes_queue_limits(self, plug: Plug) -> bool:
        """Return whether `plan` accepts limits of a queue; some that it may refuse are drawn, too."""
        is_held = {"limit", "fair", "debounce"} & self._flow.nodes[plug.target].keys.keys()
        is_stream = self._flow.nodes[plug.source].is_stream
        return not self._flow.is_link(plug) and (not (is_held or is_stream) or self._chance(0.5))

    def lengths(self) -> None:
        for plug in self._plugs(0.4):
            if self._takes_queue_limits(plug):
                plug.keys["queue"] = {"max_length": self._random.randint(1, 2)}
        entry = self._flow.nodes["s0"]
        if not {"limit", "fair", "debounce"} & entry.keys.keys():
            entry.keys["queue"] = {"max_length": 10}

    def expiry(self) -> None:
        flow = self._flow

        def can_expire(node: Node) -> bool:
            is_plain = not {"retry", "debounce", "arguments"} & node.keys.keys()
            return is_plain and self._is_simple(node) and not (node.lap or node.cancels)

        for plug in self._plugs(0.4):
            is_only = len(flow.entering(plug.target)) == 1 and "delay" not in plug.keys
            if is_only and can_expire(flow.nodes[plug.target]) and self._takes_queue_limits(plug):
                plug.keys.setdefault("queue", {})["ttl"] = "life"
                flow.nodes[plug.source].stalls = self._chance(0.7)
        for send in flow.sends:
            entry = flow.nodes[send.target]
            if can_expire(entry) and not send.is_delayed and self._chance(0.4):
                send.expires = True
                if "batch" in entry.keys and self._chance(0.5):
                    entry.keys["batch"] = {"size": 4, "wait": "linger"}
                if not {"limit", "fair"} & entry.keys.keys() and self._chance(0.3):
                    entry.keys["queue"] = {"ttl": "life"}

    def forms(self) -> None:
        for send in self._flow.sends:
            entry = self._flow.nodes[send.target]
            send.form = self._random.choice(("plain", "named", "typed", "optional", "twice"))
            if entry.kind == "data":
                send.form = "plain"
            if send.form == "optional" and {"batch", "debounce"} & entry.keys.keys():
                send.form = "named"
            if send.form == "twice" and (send.expires or "queue" in entry.keys):
                send.form = "plain"
            if send.form == "optional":
                entry.optional = ("extra",)

    def schedule(self) -> None:
        flow = self._flow
        entry = flow.nodes["s0"]
        can_expire = any("ttl" in plug.keys.get("queue", {}) for plug in flow.plugs)
        if can_expire or entry.kind == "data" or {"debounce", "queue", "limit"} & entry.keys.keys():
            return
        if all(send.target == "s0" for send in flow.sends):
            flow.sends = [type(flow.sends[0])("s0", 0)]
            times = self._random.choice(({"every": "period"}, {"cron": "times", "timezone": "UTC"}))
            overlap = self._random.choice(("allow", "skip", "queue-one"))
            entry.keys |= {**times, "overlap": overlap}
            if self._chance(0.2):
                entry.keys["paused"] = True

    def tags(self) -> None:
        for node in self._nodes("task", "generator"):
            if node.parameters == ("x",) and not node.is_step:
                node.keys["tags"] = {node.name: "part"}

    def processors(self) -> None:
        """Move functions to a processor with other keys, unless they need the records of all calls."""
        name = self._random.choice(("wide", "wide", "typed", "rated", "errors", "none"))
        is_keyed = {send.target for send in self._flow.sends if send.form == "twice"}
        for node in self._nodes("task", "generator", share=0.6):
            needs_records = (
                bool({"debounce", "overlap"} & node.keys.keys() or node.cancels)
                or node.name in is_keyed
                or bool(self._flow.leaving(node.name, "error"))
            )
            is_unfit = "batch" in node.keys if name == "typed" else False
            if name in ("errors", "none"):
                is_unfit = needs_records
            if node.processor == "plain" and node.network == HOME and not is_unfit:
                node.processor = name

    def sizes(self) -> None:
        size = LARGE if self._chance(0.2) else MEDIUM
        nodes = [node for node in self._flow.nodes.values() if node.kind in ("task", "generator")]
        for node in self._random.sample(nodes, min(len(nodes), 1 if size == LARGE else 3)):
            node.padding = size
        if not self._flow.scheduled and self._chance(0.4):
            self._random.choice(self._flow.sends).padding = size

    def ending(self) -> None:
        has_streams = any(n.is_stream and "broken" in n.failures for n in self._flow.nodes.values())
        self._flow.ending = "unstream" if has_streams else "cancel"

    def lengths_of_steps(self) -> None:
        for node in self._nodes("task", share=0.5):
            if not {"limit", "fair"} & node.keys.keys():
                node.keys["queue"] = {"max_length": self._random.randint(1, 2)}

    def sizes_of_steps(self) -> None:
        size = LARGE if self._chance(0.2) else MEDIUM
        if steps := list(self._nodes("task", share=1)):
            self._random.choice(steps).padding = size

    def shared_processor(self) -> None:
        """Put steps beside the tasks that return them, as an app does by default."""
        for node in self._nodes("task", "generator", share=1):
            if node.processor == "plain" and "batch" not in node.keys:
                node.processor = "typed"

    # These cases need so many conditions at once that the independent choices above almost never meet them.

    def _add(self, kind: str = "task", **fields: Any) -> Node:
        name = f"s{len(self._flow.nodes)}"
        node = self._flow.nodes[name] = Node(name, kind, **fields)
        return node

    def _connect(self, source: Node, target: Node, **fields: Any) -> None:
        self._flow.plugs.append(Plug(source.name, target.name, **fields))

    def _scatters(self) -> list[Node]:
        """Return the generators that can have several values, and take a further plug."""
        generators = self._nodes("generator", share=1)
        return [n for n in generators if n.network == HOME and not n.is_step and max(n.table) > 1]

    def side_debounce(self) -> None:
        """Debounce the values of a gathered generator on a branch that leads to no gather."""
        gathered = {plug.gather for plug in self._flow.plugs}
        if generators := [node for node in self._scatters() if node.name in gathered]:
            last = self._add(keys={"debounce": {"wait": "quiet"}})
            self._connect(self._random.choice(generators), last)

    def side_join(self) -> None:
        """Fork and join the values of a generator, while retries change their order on one branch."""
        if generators := self._scatters():
            generator = self._random.choice(generators)
            late = self._add(keys={"retry": {"max": 1, "backoff": "backoff"}})
            late.failures = ("once", "")
            keys = self._random.choice(({}, {"join": {"by": "run"}}))
            join = self._add(keys=keys, parameters=("a", "b"))
            self._connect(generator, late)
            self._connect(late, join, argument="a")
            self._connect(generator, join, argument="b")

    def side_backlog(self) -> None:
        """Send more values to a slow limit than the length of its plug allows."""
        entry = self._flow.nodes["s0"]
        generator = self._add("generator", table=(5,), keys={"stream": self._chance(0.5)})
        limit = {"rate": {"calls": 1, "per": "turn"}}
        slow = self._add(processor="wide", keys={"limit": limit})
        self._connect(entry, generator)
        self._connect(generator, slow, keys={"queue": {"max_length": 1}})

    def serial_canvas(self) -> None:
        """Limit a pipeline whose last step waits for a retry. If `plan` accepts that, it must hold."""
        for node in self._nodes("pipeline", share=1):
            last = self._flow.nodes[node.steps[-1]]
            if not {"queue", "fair"} & node.keys.keys() and not last.failures:
                node.keys["limit"] = {"concurrency": 1}
                last.keys["retry"] = {"max": 1, "backoff": "backoff"}
                last.failures = ("once",)

    def side_retry(self) -> None:
        """Break a function two steps before a gather, so that a retried value has further to go."""
        if generators := self._scatters():
            generator = self._random.choice(generators)
            broken = self._add(failures=("broken", ""))
            step, side, last = self._add(), self._add(), self._add()
            self._connect(generator, broken)
            self._connect(broken, step)
            self._connect(step, side)
            self._connect(step, last, gather=generator.name, keys={"on_failure": "omit_items"})
