"""Draws compositions into a flow: some of its tasks return one, or a program sends one.

The tasks keep their keys and plugs, so compositions meet everything that a task can meet.
"""

from dataclasses import replace
from random import Random
from typing import Any

from tests.simulation.graph import HOME, Flow, Node, Part, Plug, Send
from tests.simulation.options import add_step_options

DEPTH = 2
_ENOUGH_SOCKETS = 5
"""After so many new ones, each further part is one call."""
_VERDICTS = (*["approve"] * 6, "reject", "reject", "reject", "ignore", "ignore", "cancel")


def add_compositions(flow: Flow, random: Random, running: set[str]) -> None:
    """Change a flow; `running` has the sockets whose functions succeed in it."""
    _Compositions(flow, random, running).add()


class _Compositions:
    def __init__(self, flow: Flow, random: Random, running: set[str]) -> None:
        self._flow = flow
        self._random = random
        self._former = list(flow.nodes.values())
        self._steps: list[Node] = []
        self._has_program = not flow.scheduled and self._chance(0.25)
        count = random.choice((0, 0, 1) if self._has_program else (1, 1, 1, 2))
        self._composing = self._choose_tasks(running, count)

    def add(self) -> None:
        for node in self._composing:
            self._compose(node, DEPTH)
            if not node.is_step:
                self._add_plugs(node)
        if self._has_program:
            self._add_program()
        add_step_options(self._flow, self._random, self._steps, self._composing)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _one_of(self, weights: dict[str, float]) -> str:
        return self._random.choices(list(weights), list(weights.values()))[0]

    def _table(self, *choices: Any) -> tuple[Any, ...]:
        return tuple(self._random.choice(choices) for _ in range(self._random.randint(1, 3)))

    def _node(self, kind: str = "task", **fields: Any) -> Node:
        name = f"s{len(self._flow.nodes)}"
        node = self._flow.nodes[name] = Node(name, kind, **fields)
        return node

    # Where compositions begin

    def _choose_tasks(self, running: set[str], count: int) -> list[Node]:
        able = [node for node in self._former if node.name in running and self._can_compose(node)]
        if not able:
            return []
        chosen = self._random.choices(able, list(map(self._weight, able)), k=count)
        return list({node.name: node for node in chosen}.values())

    def _can_compose(self, node: Node) -> bool:
        leaving = self._flow.leaving(node.name)
        needs_field = any("until" in plug.keys.get("delay", {}) for plug in leaving)
        is_free = node.processor in ("plain", "typed") and "batch" not in node.keys
        return node.kind == "task" and node.network == HOME and is_free and not needs_field

    def _weight(self, node: Node) -> int:
        """Prefer the tasks that something waits for, or that wait themselves."""
        if len(node.parameters) > 1:  # few flows have a join that runs
            return 30
        flow = self._flow
        around = [*flow.entering(node.name), *flow.reach(flow.leaving(node.name))]
        is_awaited = node.is_step or any(plug.gather or plug.argument for plug in around)
        return 1 + is_awaited + bool(node.keys)

    def _add_plugs(self, node: Node) -> None:
        """Show the result, and sometimes the failure, to a further task."""
        for outcome, share in (("result", 0.9), ("error", 0.5)):
            if not self._flow.leaving(node.name, outcome) and self._chance(share):
                self._flow.plugs.append(Plug(node.name, self._node().name, on=outcome))

    def _add_program(self) -> None:
        program = self._node("program")
        program.returns = self._with_arguments(DEPTH)
        for number in range(self._random.choice((1, 1, 2))):
            form = self._random.choice(("plain", "plain", "twice"))
            self._flow.sends.append(Send(program.name, number, form))

    def _compose(self, node: Node, depth: int) -> None:
        node.processor = "typed"
        if self._can_be_step(node) and self._chance(0.35):
            self._add_loop(node)
            if self._chance(0.5):
                return
            depth -= 1
        node.returns = self._with_arguments(depth)
        if self._chance(0.15):
            node.table = (True, *self._table(True, False))

    def _add_loop(self, node: Node) -> None:
        """Let a task call itself: alone, after or before another step, or several times."""
        again = Part("call", node.name)
        form = self._one_of({"alone": 4, "after": 2, "before": 1, "map": 1, "parallel": 1})
        node.rounds = self._random.choice((2, 3) if form == "map" else (2, 3, 4, 6))
        if form == "alone":
            node.loop = again
        elif form == "map":
            node.loop = self._map(again, 2)
        else:
            other = self._approval() if self._chance(0.25) else self._step()
            parts = (Part("call", other.name), again)
            if form == "before":
                parts = parts[::-1]
            node.loop = Part("parallel" if form == "parallel" else "chain", parts=parts)

    def _can_be_step(self, node: Node) -> bool:
        """Return whether the laws can tell the steps of a task from its other calls."""
        flow = self._flow
        has_timed_plugs = any({"queue", "delay"} & p.keys.keys() for p in flow.entering(node.name))
        can_refuse = "arguments" in node.keys or "ttl" in node.keys.get("queue", {})
        is_special = node.lap or flow.leaving(node.name, "send") or has_timed_plugs or can_refuse
        return node.kind == "task" and node.parameters == ("x",) and not is_special

    # Expressions

    def _is_last_level(self, depth: int) -> bool:
        return depth <= 0 or len(self._flow.nodes) - len(self._former) >= _ENOUGH_SOCKETS

    def _with_arguments(self, depth: int) -> Part:
        """Return a part that brings its own arguments."""
        form = self._one_of({"call": 1, "chain": 3 * depth, "map": 4, "parallel": 2.5})
        if form == "call" or self._is_last_level(depth):
            return self._call(depth)
        if form == "map":
            size = self._random.choice((0, 1, 2, 2, 3, 3, 3, 5))
            return self._map(self._without_arguments(depth - 1), size)
        if form == "parallel":
            count = self._random.choice((2, 2, 3))
            return Part(form, parts=tuple(self._with_arguments(depth - 1) for _ in range(count)))
        first = self._with_arguments(depth - 1)
        later = [self._later(depth - 1) for _ in range(self._random.choice((1, 1, 2)))]
        return Part(form, parts=(first, *later))

    def _map(self, part: Part, size: int) -> Part:
        """Return a map, in which some items often fail."""
        on_failure = "omit" if self._chance(0.4) else "stop"
        called = self._flow.nodes[self._random.choice([p.task for p in part.walk() if p.task])]
        if called in self._steps and called.kind == "task" and self._chance(0.45):
            called.failures = self._random.choice((("broken", ""), ("", "broken", "")))
        return Part("map", parts=(part,), size=size, on_failure=on_failure)

    def _later(self, depth: int) -> Part:
        """Return a part of a chain behind its first."""
        given = self._one_of({"result": 5, "extra": 1, "own": 1})
        if given == "extra":
            return Part("call", self._step(optional=("extra",)).name, input=given)
        if given == "own":
            return replace(self._with_arguments(depth), input=given)
        return self._without_arguments(depth)

    def _without_arguments(self, depth: int) -> Part:
        """Return a part that takes a result, or an item of a map."""
        form = self._one_of({"call": 4, "chain": 3, "parallel": 1})
        if form == "call" or self._is_last_level(depth):
            return self._call(depth)
        return Part(form, parts=(self._call(depth - 1), self._call(depth - 1)))

    # Steps

    def _call(self, depth: int) -> Part:
        kind = self._one_of(
            {"task": 6, "approval": 2.2, "composing": 2.6, "generator": 0.6, "plugged": 0.7}
        )
        if kind == "approval":
            node = self._approval()
        elif kind == "generator":
            keys = {"stream": True} if self._chance(0.4) else {}
            node = self._step(kind, table=self._table(0, 2), keys=keys)
        elif kind == "plugged" and (plugged := self._plugged_tasks()):
            node = self._random.choice(plugged)
        else:
            node = self._step()
            if kind == "composing" and not self._is_last_level(depth + 1):
                self._compose(node, 1)
        return Part("call", node.name)

    def _step(self, kind: str = "task", **fields: Any) -> Node:
        node = self._node(kind, is_step=True, **fields)
        self._steps.append(node)
        return node

    def _approval(self) -> Node:
        verdicts = ("approve", *self._table(*_VERDICTS))[self._random.randint(0, 1) :]
        keys = {"timeout": "decision"} if "ignore" in verdicts else {}
        node = self._step("approval", table=verdicts, keys=keys)
        if self._chance(0.2):
            self._flow.plugs.append(Plug(node.name, self._node().name, on="request"))
        return node

    def _plugged_tasks(self) -> list[Node]:
        """Return the tasks that can be steps, although they have plugs, which a step must not use."""
        flow = self._flow
        composing = {node.name for node in self._composing}
        return [
            node
            for node in self._former
            if node.network == HOME and node.name not in composing and self._can_be_step(node)
            if flow.entering(node.name) and flow.leaving(node.name)
        ]
