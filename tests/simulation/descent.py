"""Calls, messages and forks: "Plugs and positions" and "Joins" of docs/reference/flows.md."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import islice
from typing import Any, NamedTuple

from tests.simulation.graph import Flow, Node, Plug
from tests.simulation.values import Arguments

FAILED = -1
"""The index of a step over an error plug."""
PAIR = "pair"
"""The kind of the stand-ins in `Call.pairs`."""


@dataclass(eq=False)
class Call:
    node: Node
    arguments: Arguments
    descent: Descent
    run: int
    passed: int = 0
    """The values that its stream has passed on."""
    way: Way = ()
    late: frozenset[object] = frozenset()
    """The gathers and joins that have continued without it."""
    taken: dict[int | None, list[Plug]] = field(default_factory=dict)
    """The plugs of its output, or of each value of a generator."""
    pairs: list[Call] | None = None
    """If it pairs the values for the branches that they choose: a stand-in for each fork."""


class Step(NamedTuple):
    """A call that something descends from, and the position if it is an output of a generator."""

    call: Call
    index: int | None = None


Descent = tuple[Step, ...]
Position = tuple[Step, ...]
Way = tuple[tuple[int, str], ...]
"""The index and the plug of each message before one. It sorts the values of a gather or join."""


class Message(NamedTuple):
    value: Any
    descent: Descent
    run: int
    way: Way = ()
    late: frozenset[object] = frozenset()


class Gathered(list[Any]):
    """The list of a gather, with the position of each value."""

    positions: list[Position]


def is_within(descent: Descent, scope: Step) -> bool:
    """Return whether a descent has a call, or one position of it."""
    return any(step.call is scope.call and scope.index in (None, step.index) for step in descent)


def position(descent: Descent, scope: Step) -> Position:
    """Return the outputs of generators that lie between a call, or one position of it, and a message."""
    start = next(at for at, step in enumerate(descent) if step.call is scope.call)
    below = descent[start + (scope.index is not None) :]
    return tuple(step for step in below if step.index not in (None, FAILED))


def place_of(descent: Descent, scope: Step) -> tuple[int, ...]:
    """Return the position as numbers. The call of a join has the deepest position of its values."""
    places = [
        (*place_of(step.call.descent, scope), step.index)
        for step in position(descent, scope)
        if is_within(step.call.descent, scope)
    ]
    if not scope.call.node.routes:  # values that choose their branches have no position
        places += [(step.index,) for step in position(descent, scope) if step.call is scope.call]
    return min(places, key=lambda place: (-len(place), place), default=())


def merged(messages: Sequence[Message], corners: set[str]) -> Descent:
    """Return the descent of the call of a join; of two positions of one generator, it has the first."""
    indexes: dict[Call, int | None] = {}
    for step in (step for message in messages for step in message.descent):
        known = {indexes.get(step.call), step.index} - {None}
        if len(known) > 1:
            corners.add("a join of two positions of one generator")
        indexes[step.call] = min(known, default=None)
    return tuple(Step(*item) for item in indexes.items())


class Forks:
    """Finds the fork of a value in a join."""

    def __init__(self, flow: Flow, corners: set[str]) -> None:
        self._flow = flow
        self._corners = corners
        self._reached = {plug: flow.reach([plug]) for plug in flow.plugs}
        self._joins_runs = cache(flow.joins_runs)

    def joins_runs(self, join: Node) -> bool:
        """Return whether the rule of a join asks for values of different runs."""
        return self._joins_runs(join.name)

    def find(self, join: Node, descent: Descent) -> Step | None:
        """Return the outermost fork, with an index if that position is a separate fork."""
        plugged = {plug.argument for plug in self._flow.entering(join.name)}
        pairs_by_descent = "mode" not in join.join and join.join.get("by", "run") == "run"
        if not pairs_by_descent or not plugged >= set(join.parameters) - set(join.optional):
            return None
        found = list(islice(self._forks_in(descent, join, plugged), 1))
        if found and self.others(join, descent, found[0]):
            self._corners.add("a value descends from two forks of one join")
        return found[0] if found else None

    def others(self, join: Node, descent: Descent, fork: Step) -> list[Step]:
        """Return the further forks of a value that a join by arrival or by a field has made."""
        plugged = {plug.argument for plug in self._flow.entering(join.name)}
        unrelated = [
            step
            for step in descent
            if step.call is not fork.call
            and not is_within(step.call.descent, Step(fork.call))
            and not is_within(fork.call.descent, Step(step.call))
        ]
        return list(self._forks_in(tuple(unrelated), join, plugged))

    def _forks_in(self, descent: Descent, join: Node, plugged: set[str]) -> Iterator[Step]:
        for step in descent:
            node = step.call.node
            if node.kind == PAIR:
                yield step
            elif node.routes and self.is_fork(node, join):
                self._corners.add("a generator that chooses branches is a fork")
                yield from [Step(step.call)] if step.call.pairs is None else ()
            elif self._has_fork_before_gather(node, join, plugged):
                yield Step(step.call)
            elif self._forks(self._flow.leaving(node.name), join, plugged):
                always = self._flow.leaving(node.name, "result")
                is_chosen = node.kind in ("router", "chooser")
                if is_chosen or step.index == FAILED or not self._forks(always, join, plugged):
                    self._corners.add("a fork whose plugs do not all get a message")
                    if not self._has_forked(step, join, plugged):
                        continue
                if node.kind != "generator":
                    yield Step(step.call)
                elif step.index is not None:
                    yield step

    def is_fork(self, node: Node, join: Node) -> bool:
        """Return whether the plugs of a socket separate the branches of a join."""
        plugged = {plug.argument for plug in self._flow.entering(join.name)}
        return self._forks(self._flow.leaving(node.name, "result"), join, plugged)

    def _has_forked(self, step: Step, join: Node, plugged: set[str]) -> bool:
        """Return whether an output has gone to all branches; without a rule, one may do."""
        if step.index == FAILED:
            return False
        taken = step.call.taken.get(step.index, ())
        offered = self._flow.leaving(step.call.node.name, "result", "reject")
        has_chosen = self.filled(taken, join) < self.filled(offered, join)
        is_default = not self._flow.join_rule(join.name).keys() - {"timeout"}
        return self._forks(taken, join, plugged) or (is_default and has_chosen)

    def filled(self, plugs: Iterable[Plug], join: Node) -> frozenset[str]:
        """Return the arguments of a join that some plugs lead to."""
        reached = (plug for first in plugs for plug in self._reached[first])
        return frozenset(plug.argument for plug in reached if plug.target == join.name)

    def ends_behind(self, first: Plug, descent: Descent) -> set[Plug | str]:
        """Return the gathers, and the sockets of the joins, that a descent is inside of and that a plug leads to."""
        generators = {step.call.node.name for step in descent}
        reached = self._reached[first]
        joins = {plug.target for plug in reached if plug.argument}
        forked = {name for name in joins if self.find(self._flow.nodes[name], descent)}
        return {plug for plug in reached if plug.gather in generators} | forked

    def _forks(self, plugs: Iterable[Plug], join: Node, plugged: set[str]) -> bool:
        """Return whether plugs together lead to all arguments, but not each; those that lead to none do not count."""
        filled = [{p.argument for p in self._reached[o] if p.target == join.name} for o in plugs]
        return set().union(*filled) == plugged and any(own and own != plugged for own in filled)

    def _has_fork_before_gather(self, generator: Node, join: Node, plugged: set[str]) -> bool:
        """Return whether a join forks between a generator and a gather of it that leads to the join."""
        flow = self._flow
        for gather in flow.plugs:
            if gather.gather != generator.name:
                continue
            if all(plug.target != join.name for plug in self._reached[gather]):
                continue
            inside = flow.reach(flow.leaving(generator.name), [gather])
            before = {plug.source for plug in inside if gather in self._reached[plug]}
            if any(self._forks(flow.leaving(name), join, plugged) for name in before):
                return True
        return False
