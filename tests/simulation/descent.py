"""Calls, messages and forks: "Plugs and positions" and "Joins" of docs/reference/flows.md."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice, permutations
from typing import Any, NamedTuple

from tests.simulation.graph import Flow, Node, Plug
from tests.simulation.values import Arguments

FAILED = -1
"""The index of a step over an error plug."""


class Unspecified(Exception):
    """The page leaves the result open: it depends on the order of delivery, or no rule covers it."""


@dataclass(eq=False)
class Call:
    node: Node
    arguments: Arguments
    descent: Descent
    run: int
    passed: int = 0
    """The values that its stream has passed on."""


class Step(NamedTuple):
    """A call that something descends from, and the position if it is an output of a generator."""

    call: Call
    index: int | None = None


Descent = tuple[Step, ...]
Position = tuple[Step, ...]


class Message(NamedTuple):
    value: Any
    descent: Descent
    run: int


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


def merged(messages: Sequence[Message]) -> Descent:
    """Return the descent of the call of a join."""
    indexes: dict[Call, int | None] = {}
    for step in (step for message in messages for step in message.descent):
        known = indexes.get(step.call)
        if None not in (known, step.index) and known != step.index:
            raise Unspecified("a join of two positions of one generator")
        indexes[step.call] = step.index if known is None else known
    return tuple(Step(*item) for item in indexes.items())


class Forks:
    """Finds the fork of a value in a join."""

    def __init__(self, flow: Flow) -> None:
        self._flow = flow
        self._reached = {plug: flow.reach([plug]) for plug in flow.plugs}

    def find(self, join: Node, descent: Descent) -> Step | None:
        """Return the outermost fork, with an index if that position is a separate fork."""
        plugged = {plug.argument for plug in self._flow.entering(join.name)}
        pairs_by_descent = "mode" not in join.join and join.join.get("by", "run") == "run"
        if not pairs_by_descent or not plugged >= set(join.parameters) - set(join.optional):
            return None
        found = list(islice(self._forks_in(descent, join, plugged), 1))
        for step in descent if found else ():
            is_related = step.call is found[0].call or any(
                is_within(one.descent, Step(other)) for one, other in permutations((step.call, found[0].call))
            )  # fmt: skip
            if not is_related and any(self._forks_in((step,), join, plugged)):
                raise Unspecified("a value that descends from two forks of one join")
        return found[0] if found else None

    def _forks_in(self, descent: Descent, join: Node, plugged: set[str]) -> Iterator[Step]:
        for step in descent:
            node = step.call.node
            if self._has_fork_before_gather(node, join, plugged):
                yield Step(step.call)
            elif self._forks(self._flow.leaving(node.name), join, plugged):
                always = self._flow.leaving(node.name, "result")
                is_chosen = node.kind in ("router", "chooser")
                if is_chosen or step.index == FAILED or not self._forks(always, join, plugged):
                    raise Unspecified("a fork whose plugs do not all get a message")
                if node.kind != "generator":
                    yield Step(step.call)
                elif step.index is not None:
                    yield step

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


def pair(
    join: Node, fork: Step, arrived: dict[str, list[Message]]
) -> tuple[list[dict[str, Message]], list[Message]]:
    """Return the calls of a join whose fork is complete, and the values that fail as `incomplete`."""
    if not arrived or set(join.parameters) - set(join.optional) - arrived.keys():
        return [], []
    single: dict[str, Message] = {}
    several: dict[str, dict[tuple[Any, ...], list[Message]]] = {}
    for name, messages in arrived.items():
        by_position = defaultdict(list)
        for message in messages:
            by_position[tuple(s.index for s in position(message.descent, fork))].append(message)
        if list(by_position) == [()] and len(messages) == 1:
            single[name] = messages[0]
        else:
            several[name] = by_position
    if not several:
        return [single], []
    if len(several) == 1:
        (name,) = several
        return [{**single, name: message} for message in arrived[name]], []
    calls, incomplete = _pair_positions(join, several)
    return [single | call for call in calls], incomplete


def _pair_positions(
    join: Node, several: dict[str, dict[tuple[Any, ...], list[Message]]]
) -> tuple[list[dict[str, Message]], list[Message]]:
    places = sorted({place for own in several.values() for place in own})
    if len({len(place) for place in places}) > 1:
        raise Unspecified("positions of different depth in a join")
    calls, incomplete = [], []
    for place in places:
        found = {name: own[place] for name, own in several.items() if place in own}
        if any(len(messages) > 1 for messages in found.values()):
            raise Unspecified("the order in which the values of branches that meet are paired")
        if len(found) == len(several):
            calls.append({name: messages[0] for name, messages in found.items()})
            continue
        is_gap = any(max(own) > place for own in several.values() if place not in own)
        if is_gap or join.optional or len(found) > 1:
            raise Unspecified("a position that lacks a value, but not of a shorter generator")
        incomplete += next(iter(found.values()))
    return calls, incomplete
