"""Draws flows in which handlers, a deadline, limits and keys meet in one composition.

Many rules apply only where several of these meet, and the independent choices of the other grammars rarely get there.
"""

from copy import deepcopy
from dataclasses import replace
from random import Random
from typing import Any

from tests.simulation.composition_grammar import add_compositions
from tests.simulation.compositions import Failed
from tests.simulation.grammar import MOST_STEPS, count_steps, draw_plugs, is_specified
from tests.simulation.graph import Flow, Node, Part, Send
from tests.simulation.guard_grammar import Guards
from tests.simulation.interpreter import Interpreter

_MOST_SOCKETS = 6
"""Before the compositions are added."""
_TURN = {"calls": 1, "per": "turn"}
_LIMITS: tuple[dict[str, Any], ...] = (
    *[{"concurrency": 1}] * 3,
    {"concurrency": 2},
    *[{"rate": _TURN}] * 2,
)


def draw_combined(seed: int) -> Flow:
    """Return the first flow of a seed that is small enough, has one result, and starts a part with a handler."""
    random = Random(f"combined/{seed}")
    while True:
        flow = replace(draw_plugs(random.getrandbits(48)), seed=seed, repeats_keys=True)
        if len(flow.nodes) > _MOST_SOCKETS or flow.scheduled:
            continue
        if len(flow.sends) == 1:  # a limit needs calls that compete
            flow.sends.append(Send(flow.sends[0].target, 1))
            if not is_specified(flow):
                continue
        running = {socket for socket, _ in Interpreter(flow).run(flow.sends).ledger}
        # Only the first task of a run gets the key of its send.
        add_compositions(flow, random, running & {"s0"} if random.random() < 0.8 else running)
        _DenseGuards(flow, random).add()
        _add_limits(flow, random)
        _add_keys(flow, random)
        if is_specified(flow) and count_steps(flow) <= MOST_STEPS:
            compositions = Interpreter(flow).run(flow.sends).compositions
            if any(composition.guards for composition in compositions):
                return flow


class _DenseGuards(Guards):
    DEADLINE_SHARE = 0.8
    COMPOSING_HANDLER_SHARE = 0.45

    def add(self) -> None:
        outermost = [n for n in self._flow.nodes.values() if n.returns and not n.is_step]
        super().add()
        for node in outermost:
            if self._lacks_deadline:
                self._lacks_deadline = False
                node.returns = self._with_deadline(node.returns)
            node.returns = self._guarded(node.returns, 0.6)

    def _with_deadline(self, part: Part) -> Part:
        """Often let the deadline end a body from outside."""
        (inner,) = super()._with_deadline(part).parts
        return Part("deadline", parts=(self._guarded(inner, 0.5),))

    def _endless(self) -> Node:
        """Sometimes wait in a nested composition, which must inherit the deadline."""
        endless = super()._endless()
        if self._chance(0.35):
            return self._step("task", returns=self._guarded(Part("call", endless.name), 0.3))
        return endless


def _add_limits(flow: Flow, random: Random) -> None:
    """Limit steps, handlers and polls."""
    for node in flow.nodes.values():
        is_free = not {"limit", "fair", "queue"} & node.keys.keys()
        if node.kind == "task" and node.is_step and is_free and random.random() < 0.4:
            # The first argument of a handler is a failure, which has no partition.
            by = {"by": "part"} if not node.role and random.random() < 0.4 else {}
            node.keys["limit"] = deepcopy(random.choice(_LIMITS)) | by


def _add_keys(flow: Flow, random: Random) -> None:
    for send in flow.sends:
        entry = flow.nodes[send.target]
        can_have_key = entry.composes and not (send.expires or "queue" in entry.keys)
        if can_have_key and random.random() < 0.7:
            send.form = "twice"


def with_cover(flow: Flow) -> Flow:
    """Often let the limit of a task cover its compositions. Call this last: it depends on all sends and disturbances."""
    random = Random(f"cover/{flow.seed}")
    # A composition that awaits a retry keeps its place, and the interpreter does not know which calls it blocks.
    compositions = Interpreter(flow).run(flow.sends).compositions
    blocking = [
        c.node for c in compositions if isinstance(c.outcome, Failed) and not c.outcome.is_final
    ]
    steps = {name for node in flow.nodes.values() for name in node.called}
    able = [
        node.name
        for node in flow.nodes.values()
        if node.kind == "task" and node.composes and "queue" not in node.keys
        if node.name not in steps and node not in blocking
    ]
    if not able or _depends_on_time(flow) or random.random() < 0.2:
        return flow
    changed = deepcopy(flow)
    keys = changed.nodes[random.choice(able)].keys
    keys.pop("fair", None)
    keys["limit"] = {"concurrency": 1, "covers": "composition"}
    # A purged step awaits its undo, and keeps the place too.
    changed.disturbances = [
        (lines, "cancel_composition" if name == "purge" else name)
        for lines, name in flow.disturbances
    ]
    return changed


def _depends_on_time(flow: Flow) -> bool:
    """Return whether a wait for several deadlines could change the result."""
    keys = [owner.keys for owner in (*flow.nodes.values(), *flow.plugs)]
    can_expire = any("ttl" in own.get("queue", {}) for own in keys)
    return (
        can_expire or any("debounce" in own for own in keys) or any(s.expires for s in flow.sends)
    )
