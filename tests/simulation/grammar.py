"""Draws flows. Each shape takes the open ends before it, and returns the open ends behind it."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

from tests.simulation.composition_grammar import add_compositions
from tests.simulation.graph import FAR, HOME, INNER, Flow, Node, Plug, Send
from tests.simulation.interpreter import Interpreter
from tests.simulation.options import add_options
from tests.simulation.unspecified import TooLong, Unspecified

DEPTH = 3
MOST_SOCKETS = 16
MOST_CALLS = 120
"""Larger flows take too long."""
MOST_STEPS = 30
"""Of all compositions of a flow together."""
_COMPOSING = 0.55
_MOST_EXTENSIONS = 8
SCHEDULED_RUNS = 4
"""The most runs that a schedule starts."""
Ends = list[Plug]
"""Plugs without a target."""


def draw(seed: int) -> Flow:
    """Return the flow of a seed. About half of them have compositions."""
    flow = draw_plugs(seed)
    random = Random(f"composition/{seed}")
    return _with_compositions(flow, random) if random.random() < _COMPOSING else flow


def draw_plugs(seed: int, *, with_choice: bool = False) -> Flow:
    """Return the flow of a seed without compositions: the first one that is small enough, and has one result.

    `with_choice` gives it a join behind a generator that chooses a plug for each value.
    """
    for attempt in count():
        random = Random(f"{seed}/{attempt}")
        shapes = _Shapes(seed, random)
        flow = shapes.around_choice() if with_choice else shapes.whole()
        if len(flow.nodes) <= MOST_SOCKETS:
            add_options(flow, random)
            if is_specified(flow):
                return flow
    raise AssertionError


def _with_compositions(flow: Flow, random: Random) -> Flow:
    """Return the first extension that is small enough and has one result, or else the flow itself."""
    ledger = Interpreter(flow).run(flow.sends).ledger
    for _ in range(_MOST_EXTENSIONS):
        extended = deepcopy(flow)
        add_compositions(extended, random, {socket for socket, _ in ledger})
        if is_specified(extended) and count_steps(extended) <= MOST_STEPS:
            return extended
    return flow


def count_steps(flow: Flow) -> int:
    """Return how many steps of compositions run before any retry."""
    compositions = Interpreter(flow).run(flow.sends).compositions
    return sum(len(own.steps) for own in compositions if own.node.composes)


def is_specified(flow: Flow) -> bool:
    """Return whether a flow is small enough, and has one result before any retry.

    Only a flow that was drawn for its `corners` may have any, so that other seeds keep their flows.
    """
    found = corners_of(flow)
    return found is not None and (bool(flow.corners) or not found)


def corners_of(flow: Flow) -> set[str] | None:
    """Return the rare rules that decide the result; None if there is no single result."""
    sends = flow.sends * (SCHEDULED_RUNS if flow.scheduled else 1)
    try:
        return Interpreter(flow, most_calls=MOST_CALLS).run(sends).corners
    except TooLong, Unspecified:
        return None


def draw_corner(seed: int) -> Flow:
    """Return the first flow of a seed whose result depends on a rare rule."""
    for attempt in count():
        random = Random(f"corner/{seed}/{attempt}")
        shapes = _Shapes(seed, random)
        if seed % 7 == 3:
            flow = shapes.around_chosen_pairs()
        else:
            flow = shapes.around_choice() if random.random() < 0.1 else shapes.whole()
        if len(flow.nodes) <= MOST_SOCKETS:
            add_options(flow, random)
            if found := corners_of(flow):
                return replace(flow, corners=tuple(sorted(found)))
    raise AssertionError


class _Shapes:
    def __init__(self, seed: int, random: Random) -> None:
        self._random = random
        self._flow = Flow(seed)
        self._network = HOME
        self._entries: list[str] = []

    def whole(self) -> Flow:
        random, flow = self._random, self._flow
        ends = self._entry("data" if self._chance(0.03) else "task")
        for _ in range(random.choice((1, 1, 1, 2))):
            ends = self._any(ends, random.randint(1, DEPTH))
        if any(end.gather or end.on != "result" or end.route for end in ends) or self._chance(0.4):
            self._node(ends)
        for _ in range(random.choice((0, 0, 0, 1, 2))):
            self._cross()
        for number in range(random.choice((1, 1, 2, 3))):
            flow.sends += [Send(name, number) for name in self._entries]
        return flow

    def around_choice(self) -> Flow:
        ends = self._entry()
        if self._chance(0.3):
            generator = self._generator(ends)
            (joined,) = self._join_behind_choice(_ends(generator))
            self._task([self._gathered(joined, generator)])
        elif self._chance(0.3):
            self._task(self._joined([ends, self._join_behind_choice(ends)], {}))
        else:
            self._task(self._join_behind_choice(ends))
        self._flow.sends += [Send(self._entries[0], number) for number in range(2)]
        return self._flow

    def around_chosen_pairs(self) -> Flow:
        """Return a flow in which the generator that chooses is the fork itself."""
        ends = self._entry()
        outer = self._generator(ends) if self._chance(0.3) else None
        generator = self._generator(_ends(outer) if outer else ends)
        generator.table, generator.routes = self._table(1, 3, 4, 5), ("a", "b")

        branches = [self._task(_ends(generator, route=route)) for route in "ab"]
        branches = [self._gate(own, 0) if self._chance(0.4) else own for own in branches]
        (joined,) = self._joined(branches, {})
        self._task([self._gathered(joined, outer) if outer else joined])
        self._flow.sends += [Send(self._entries[0], number) for number in range(2)]
        return self._flow

    def _join_behind_choice(self, ends: Ends) -> Ends:
        generator = self._generator(self._scatter(ends, 0) if self._chance(0.25) else ends)
        generator.routes = self._table("a", "b")
        if self._chance(0.4):
            generator.keys["stream"] = True

        branches = [self._branch(ends, 0)]
        for route in "ab":
            chosen = _ends(generator, route=route)
            branches.append(chosen if self._chance(0.5) else self._gate(self._task(chosen), 0))
        return self._joined(branches, {})

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _table(self, *choices: Any) -> tuple[Any, ...]:
        return tuple(self._random.choice(choices) for _ in range(self._random.randint(1, 3)))

    def _node(self, ends: Ends, kind: str = "task", **fields: Any) -> Node:
        name = f"s{len(self._flow.nodes)}"
        node = self._flow.nodes[name] = Node(name, kind, self._network, **fields)
        self._flow.plugs += [replace(end, target=name, keys=dict(end.keys)) for end in ends]
        return node

    def _task(self, ends: Ends, _depth: int = 0) -> Ends:
        return _ends(self._node(ends))

    def _entry(self, kind: str = "task") -> Ends:
        node = self._node([], kind)
        self._entries.append(node.name)
        return _ends(node)

    def _single(self, ends: Ends) -> Ends:
        """Return one plain end, to which a shape can add an argument or a gather."""
        is_plain = len(ends) == 1 and not ends[0].gather
        return ends if is_plain else self._task(ends)

    def _any(self, ends: Ends, depth: int) -> Ends:
        if depth <= 0 or len(self._flow.nodes) > MOST_SOCKETS:
            return self._task(ends)
        shapes: dict[Callable[[Ends, int], Ends], float] = {
            self._task: 2,
            self._chain: 2,
            self._side_branch: 2,
            self._scatter: 1.5,
            self._gather: 7,
            self._two_gathers: 1,
            self._route: 2,
            self._gate: 2,
            self._merge: 1.5,
            self._join: 6,
            self._fallback: 2,
            self._approval: 2,
            self._schema: 0.4,
            self._loop: 0.6,
        }
        if self._network == HOME:
            shapes |= {self._canvas: 2.5, self._send: 1, self._link: 0.8, self._join_of_runs: 0.7}
            if all(node.network != INNER for node in self._flow.nodes.values()):
                shapes[self._subnetwork] = 1.2
        (shape,) = self._random.choices(list(shapes), list(shapes.values()))
        return shape(ends, depth - 1)

    def _maybe(self, ends: Ends, depth: int) -> Ends:
        return ends if self._chance(0.2) else self._any(ends, depth)

    def _chain(self, ends: Ends, depth: int) -> Ends:
        return self._any(self._any(ends, depth), depth)

    def _side_branch(self, ends: Ends, depth: int) -> Ends:
        ends = self._single(ends)
        self._task(self._maybe(ends, depth) if depth else ends)
        return self._any(ends, depth)

    def _generator(self, ends: Ends) -> Node:
        keys = {"stream": True} if self._chance(0.4) else {}
        return self._node(ends, "generator", keys=keys, table=self._table(0, 1, 2, 2, 3, 3))

    def _scatter(self, ends: Ends, depth: int) -> Ends:
        return self._maybe(_ends(self._generator(ends)), depth)

    def _gathering(self, generator: Node, depth: int) -> Ends:
        ends = self._maybe(_ends(generator), depth)
        if len(ends) > 1 and self._chance(0.15) and not any(end.gather for end in ends):
            return [self._gathered(end, generator) for end in ends]
        return [self._gathered(self._single(ends)[0], generator)]

    def _gathered(self, end: Plug, generator: Node) -> Plug:
        policy = self._random.choice(("omit_items", "wait", "wait", "fail", "omit"))
        return replace(end, gather=generator.name, keys={"on_failure": policy})

    def _gather(self, ends: Ends, depth: int) -> Ends:
        return self._task(self._gathering(self._generator(ends), depth))

    def _two_gathers(self, ends: Ends, depth: int) -> Ends:
        generator = self._generator(ends)
        if self._chance(0.5):
            shared = self._single(self._any(_ends(generator), depth))
            both = [[self._gathered(shared[0], generator)] for _ in "ab"]
        else:
            both = [self._gathering(generator, depth) for _ in "ab"]
        if self._chance(0.5):
            return self._joined(both, {})
        return self._task(both[0]) + self._task(both[1])

    def _route(self, ends: Ends, depth: int) -> Ends:
        kind = self._random.choice(("router", "router", "chooser"))
        choices = ("a", "b", "ab", "") if kind == "router" else ("a", "b", "ab")
        node = self._node(ends, kind, table=self._table(*choices))
        routes = ["a", "b", "unmatched"] if kind == "router" and self._chance(0.4) else ["a", "b"]
        return [end for name in routes for end in self._any(_ends(node, route=name), depth)]

    def _gate(self, ends: Ends, depth: int) -> Ends:
        node = self._node(ends, "gate", table=self._table(True, True, False))
        rejected = self._any(_ends(node, on="reject"), depth) if self._chance(0.4) else []
        return self._maybe(_ends(node), depth) + rejected

    def _schema(self, ends: Ends, depth: int) -> Ends:
        return self._maybe(_ends(self._node(ends, "schema")), depth)

    def _merge(self, ends: Ends, depth: int) -> Ends:
        ends = self._single(ends)
        return self._any(ends, depth) + self._any(ends, depth)

    def _branch(self, ends: Ends, depth: int) -> Ends:
        if self._chance(0.12):
            return self._gathering(self._generator(ends), depth)
        if self._chance(0.15):
            return self._scatter(ends, depth - 1)
        return self._maybe(ends, depth)

    def _join(self, ends: Ends, depth: int) -> Ends:
        ends = self._single(ends)
        branches = [self._branch(ends, depth) for _ in range(self._random.choice((2, 2, 2, 3)))]
        rules = [None] * 4 + [{"by": "run"}] * 3 + [{"by": "key"}] * 2
        rule = self._random.choice([*rules, "zip", "latest", {"mode": "latest", "by": "key"}])
        return self._joined(branches, {"join": rule} if rule else {})

    def _join_of_runs(self, ends: Ends, depth: int) -> Ends:
        rule = self._random.choice((None, "zip", {"by": "key"}, {"by": "key"}, {"by": "run"}))
        return self._joined(
            [ends, self._maybe(self._entry(), depth)], {"join": rule} if rule else {}
        )

    def _joined(self, branches: list[Ends], keys: dict[str, Any]) -> Ends:
        names = tuple("abc"[: len(branches)])
        optional: tuple[str, ...] = ()
        if self._chance(0.15):
            keys["wait"] = "all"
            branches = [own if len(own) == 1 else self._task(own) for own in branches]
        elif self._chance(0.2):
            optional = names if self._chance(0.3) else names[-1:]
        ends = [
            replace(end, argument=name)
            for name, own in zip(names, branches, strict=True)
            for end in own
        ]
        return _ends(self._node(ends, keys=keys, parameters=names, optional=optional))

    def _fallback(self, ends: Ends, depth: int) -> Ends:
        node = self._node(ends, failures=("broken", *self._table("", "", "broken")))
        return self._maybe(_ends(node), depth) + self._task(_ends(node, on="error"))

    def _approval(self, ends: Ends, depth: int) -> Ends:
        verdicts = self._table("approve", "approve", "approve", "reject", "cancel", "ignore")
        keys = {"timeout": "decision"} if "ignore" in verdicts else {}
        node = self._node(ends, "approval", table=verdicts, keys=keys)
        if self._chance(0.3):
            self._task(_ends(node, on="request"))
        others = []
        for outcome in ("reject", "error"):
            if self._chance(0.3):
                handled = self._task(_ends(node, on=outcome))
                others += handled if self._chance(0.6) else []
        return self._maybe(_ends(node), depth) + others

    def _loop(self, ends: Ends, _depth: int) -> Ends:
        first = self._node(ends, lap="count")
        gate = self._node(_ends(first), "gate", lap="test")
        self._flow.plugs.append(Plug(gate.name, first.name, keys={"allow_cycle": True}))
        return _ends(gate, on="reject")

    def _canvas(self, ends: Ends, _depth: int) -> Ends:
        kind = self._random.choice(("pipeline", "pipeline", "parallel", "funnel", "segment"))
        keys: dict[str, Any] = {}
        if kind == "segment":
            ends = _ends(self._node(ends, "listing", table=self._table(0, 1, 3, 4)))
            keys["size"] = self._random.randint(1, 2)
        if kind != "pipeline" and self._chance(0.25):
            keys["errors"] = "keep"
        steps = [
            self._node([], "generator", is_step=True, table=self._table(0, 2))
            if self._chance(0.15)
            else self._node([], is_step=True)
            for _ in range({"segment": 1, "funnel": 3}.get(kind, 2))
        ]
        names = tuple(step.name for step in steps)
        return _ends(self._node(ends, kind, steps=names, canvas_keys=keys))

    def _send(self, ends: Ends, depth: int) -> Ends:
        sender = self._node(ends, processor="typed")
        receiver = self._node(_ends(sender, on="send"), processor="typed")
        if depth:
            self._task(self._maybe(_ends(receiver), depth))
        return _ends(sender)

    def _link(self, ends: Ends, depth: int) -> Ends:
        ends = self._task(ends)
        self._network = FAR
        far = self._task(self._maybe(self._task(ends), depth) if depth else ends)
        self._network = HOME
        return self._task(far) if self._chance(0.4) else ends

    def _subnetwork(self, ends: Ends, depth: int) -> Ends:
        self._network = INNER
        ends = self._task(self._maybe(self._task(ends), depth))
        self._network = HOME
        return self._task(ends)

    def _cross(self) -> None:
        """Add a plug that no shape has: into a later socket, an argument or a gather."""
        flow = self._flow
        nodes = [n for n in flow.nodes.values() if n.network == HOME and not (n.is_step or n.lap)]
        if len(nodes) < 3:
            return
        first, second = sorted(self._random.sample(range(len(nodes)), 2))
        source, target = nodes[first], nodes[second]
        entering = [plug for plug in flow.entering(target.name) if plug.on != "send"]
        is_new = all(plug.source != source.name for plug in entering)
        is_free = source.kind not in ("router", "chooser") and "wait" not in target.keys
        if entering and is_new and is_free:
            like = self._random.choice(entering)
            own = {"argument": like.argument, "gather": like.gather, "keys": dict(like.keys)}
            flow.plugs.append(Plug(source.name, target.name, **own))


def _ends(node: Node, **fields: Any) -> Ends:
    return [Plug(node.name, "", **fields)]
