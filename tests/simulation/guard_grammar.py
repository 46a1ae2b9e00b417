"""Draws `catch`, `always`, kept failures, delays, priorities and a deadline into the compositions of a flow."""

from copy import deepcopy
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

from tests.simulation.composition_grammar import add_compositions
from tests.simulation.grammar import MOST_STEPS, count_steps, draw_plugs, is_specified
from tests.simulation.graph import Flow, Node, Part
from tests.simulation.interpreter import Interpreter

_MOST_GUARDS = 4
_TRIES = 6
"""Extensions of one flow of plugs that are tried, before another one is drawn."""


def draw_with_guards(seed: int) -> Flow:
    """Return the first flow of a seed that is small enough, has one result, and runs a handler or catches a failure."""
    random = Random(f"guards/{seed}")
    for attempt in count():
        if attempt % _TRIES == 0:
            plugs = replace(draw_plugs(seed + attempt * 1_000_000), seed=seed)
            running = {socket for socket, _ in Interpreter(plugs).run(plugs.sends).ledger}
        flow = deepcopy(plugs)
        add_compositions(flow, random, running)
        Guards(flow, random).add()
        is_usable = not flow.scheduled and is_specified(flow) and count_steps(flow) <= MOST_STEPS
        if is_usable and Interpreter(flow).run(flow.sends).guarded:
            return flow
    raise AssertionError


class Guards:
    DEADLINE_SHARE = 0.4
    COMPOSING_HANDLER_SHARE = 0.3

    def __init__(self, flow: Flow, random: Random) -> None:
        self._flow = flow
        self._random = random
        self._guards = 0
        self._lacks_deadline = random.random() < self.DEADLINE_SHARE
        """Two deadlines in a flow could race."""

    def add(self) -> None:
        for node in list(self._flow.nodes.values()):
            if node.returns:
                node.returns = self._changed(node.returns, may_wait=True)
            if node.loop:
                node.loop = self._changed(node.loop, may_wait=False)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _changed(self, part: Part, *, may_wait: bool) -> Part:
        if part.input == "extra":
            return part
        parts = tuple(self._changed(inner, may_wait=may_wait) for inner in part.parts)
        changed = replace(part, parts=parts, input="result")
        if part.form in ("map", "parallel") and self._chance(0.3):
            changed = replace(changed, on_failure="catch")
        if self._chance(0.12):
            changed = Part(self._random.choice(("delay", "priority")), parts=(changed,))
        if may_wait and self._lacks_deadline and self._chance(0.3):
            self._lacks_deadline = False
            changed = self._with_deadline(changed)
        return replace(self._guarded(changed, 0.5 if parts else 0.2), input=part.input)

    def _guarded(self, part: Part, share: float) -> Part:
        while self._guards < _MOST_GUARDS and self._chance(share):
            self._guards += 1
            form = self._random.choice(("catch", "catch", "always"))
            part = Part(form, self._handler().name, parts=(part,))
            share = 0.25
        return part

    def _with_deadline(self, part: Part) -> Part:
        """Return a part that mostly waits for something that never happens."""
        if self._chance(0.8):
            endless = self._guarded(Part("call", self._endless().name), 0.3)
            part = Part(self._random.choice(("chain", "parallel")), parts=(part, endless))
        return Part("deadline", parts=(part,))

    def _endless(self) -> Node:
        if self._chance(0.5):
            return self._step("approval", table=("forget",))
        return self._step("task", role="polls")

    def _handler(self) -> Node:
        handler = self._step("task", role=self._random.choice(("handler", "handler", "reraises")))
        if self._chance(0.25):
            handler.keys["retry"] = {"max": 1, "backoff": "backoff"}
            handler.failures = ("once",)
        if handler.role == "handler" and self._chance(self.COMPOSING_HANDLER_SHARE):
            calls = tuple(Part("call", self._step("task", role="clean-up").name) for _ in range(2))
            handler.returns = Part(self._random.choice(("chain", "parallel")), parts=calls)
        return handler

    def _step(self, kind: str, **fields: Any) -> Node:
        name = f"s{len(self._flow.nodes)}"
        node = self._flow.nodes[name] = Node(name, kind, processor="typed", is_step=True, **fields)
        return node
