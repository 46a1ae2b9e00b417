"""Which calls follow from which. Pure.

`edges` is the only definition. Each edge has a `Link`, and each question selects some of these:

| links | question |
|---|---|
| `CAUSED` | Which calls has the result of a call affected? |
| `REDONE` | Which calls does a replay of a call make again? |
| `OF_TAGS` | Which calls belong to the tag that a call has received? |
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from datetime import datetime
from enum import Enum, auto
from itertools import pairwise
from typing import NamedTuple

from flowctl.model.addresses import SocketName, has_short_name, has_socket, processor_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import COMPLETE, node_id
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Processor
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.derived_ids import is_keyed_id

_LISTS = ("parallel", "segment")
_IN_ORDER = ("pipeline", "catch", "always")


class Link(Enum):
    """How a call follows from another."""

    SENT = auto()
    """By a send without a key, or over a plug."""
    KEYED = auto()
    """By a send with a key, which drops the same send of a replay."""
    STEP = auto()
    """As a step or pattern of its composition; all rounds of a loop are steps of the first."""
    ROUND = auto()
    """As the next round of a loop."""
    NEXT = auto()
    """By the result of an earlier step."""
    JOINED = auto()
    """As the call that took its value in a join by a field, perhaps in another run."""
    COLLECTED = auto()
    """As the call of a gather or of another join that took its value."""
    GATHERED = auto()
    """As the call that got the whole list of a generator."""
    REPEATED = auto()
    """As its retry or replay."""
    UNRECORDED = auto()
    """From the first call of its run, through calls without a record."""


CAUSED = frozenset(Link) - {Link.REPEATED}
REDONE = frozenset(
    {Link.SENT, Link.STEP, Link.ROUND, Link.GATHERED, Link.REPEATED, Link.UNRECORDED}
)
OF_TAGS = frozenset({Link.SENT, Link.KEYED, Link.STEP, Link.JOINED, Link.GATHERED, Link.REPEATED})


class Placed(NamedTuple):
    """The columns of a call that place it in its run."""

    id: CallId
    run_id: RunId
    parent: str
    network: str
    socket: SocketName
    plug: str
    canvas: str
    replays: str
    status: CallStatus
    sent_at: datetime | None
    received_at: datetime | None
    started_at: datetime | None
    finished_at: datetime | None


type Record = Call | Placed
type Node = str | tuple[object, ...]
"""The ID of a call; or a junction, through which n calls lead to m others with n + m edges."""


class Edge(NamedTuple):
    """`target` follows directly from `source`."""

    source: Node
    target: Node
    link: Link


class Wiring(NamedTuple):
    """What the records of calls do not show."""

    joined: Mapping[str, str] = frozendict()
    """The call that took each value in a join by a field."""
    generators: Mapping[str, str] = frozendict()
    """The socket of the generator, by the plug of each gather."""
    keyless: Set[tuple[str, str]] = frozenset()
    """See `keyless_processors`."""


class Descent:
    """The `edges` among some calls."""

    def __init__(self, calls: Iterable[Record], wiring: Wiring | None = None) -> None:
        self.calls: dict[str, Record] = {call.id: call for call in calls}
        self.wiring = wiring or Wiring()
        self._later = defaultdict[Node, list[tuple[Node, Link]]](list)
        self._earlier = defaultdict[Node, list[tuple[Node, Link]]](list)
        for source, target, link in edges(self.calls, self.wiring):
            self._later[source].append((target, link))
            self._earlier[target].append((source, link))

    def followers(self, ids: Iterable[str], links: Set[Link]) -> set[str]:
        """Return these calls with all that follow from them."""
        return set(_walk(ids, self._later, links, set()))

    def ancestors(self, ids: Iterable[str], links: Set[Link]) -> list[str]:
        """Return these calls with all from which they follow, the nearest first."""
        return list(_walk(ids, self._earlier, links, set()))

    def origins(self, ids: Iterable[str], links: Set[Link]) -> dict[str, str]:
        """Return the calls that follow from these, each with the first from which it does."""
        origins: dict[str, str] = {}
        passed: set[Node] = set()
        for source in ids:
            if source not in origins:
                later = (node for node, link in self._later.get(source, ()) if link in links)
                followers = _walk(later, self._later, links, passed)
                origins |= {id_: source for id_ in followers if id_ != source}
        return origins

    def sources(self, call_id: str, links: Set[Link]) -> list[str]:
        """Return the calls from which a call follows directly."""
        earlier = self._earlier.get(call_id, ())
        return [node for node, link in earlier if link in links and isinstance(node, str)]

    def targets(self, call_id: str, links: Set[Link]) -> list[str]:
        """Return the calls that follow directly from a call."""
        later = self._later.get(call_id, ())
        return [node for node, link in later if link in links and isinstance(node, str)]

    def has_key(self, call_id: str) -> bool:
        """Return whether a function has sent a call with a key; a retry of it is no such call."""
        call = self.calls.get(call_id)
        return call is not None and not call.replays and bool(self.sources(call_id, {Link.KEYED}))


def _walk(
    starts: Iterable[Node],
    neighbours: Mapping[Node, Sequence[tuple[Node, Link]]],
    links: Set[Link],
    passed: set[Node],
) -> Iterator[str]:
    """Yield the calls that are reached breadth first, and were not `passed` before."""
    reached = list(starts)
    for node in reached:  # it grows meanwhile
        if node in passed:
            continue
        passed.add(node)
        reached += [other for other, link in neighbours.get(node, ()) if link in links]
        if isinstance(node, str):
            yield node


def keyless_processors(processors: Iterable[Processor]) -> set[tuple[str, str]]:
    """Return the processors whose calls have derived IDs, which only look like those of keys."""
    return {
        (processor.network, processor.name)
        for processor in processors
        if processor.spec.canvas or processor.spec.source.application
    }


def edges(calls: Mapping[str, Record], wiring: Wiring) -> Iterator[Edge]:
    """Yield how these calls follow from others, which may have no record."""
    holders = {id_: holder for id_, call in calls.items() if (holder := _holder(call, calls))}

    for call in calls.values():
        yield from _edges_to(call, calls, holders.get(call.id, ""), wiring)
    yield from _edges_of_joins(calls, wiring.joined)
    yield from _edges_of_results(calls, holders)


def _edges_to(call: Record, calls: Mapping[str, Record], holder: str, wiring: Wiring) -> list[Edge]:
    """Return the edges from the calls that have made a call."""
    sources: list[tuple[str, Link]] = []
    if generator := _generator(call, calls, wiring.generators):
        sources += [(generator, Link.GATHERED), (call.parent, Link.COLLECTED)]
    elif holder:
        sources.append((call.parent, Link.STEP))
        if holder != call.parent:
            sources.append((holder, Link.ROUND if call.parent in calls else Link.STEP))
    elif call.parent:
        is_keyed = _is_keyed(_first_attempt(call, calls), wiring.keyless)
        sources.append((call.parent, Link.KEYED if is_keyed else Link.SENT))

    if call.replays:
        sources.append((call.replays, Link.REPEATED))

    found = [Edge(source, call.id, link) for source, link in sources]
    if str(call.id) != call.run_id and (holder or call.parent) not in calls:
        found.append(Edge(call.run_id, call.parent or call.id, Link.UNRECORDED))
    return found


def _holder(call: Record, calls: Mapping[str, Record]) -> str:
    """Return the pattern, composition or round of which a call is a step; empty for other calls."""
    if call.plug or not call.parent:
        return ""

    # A call of `complete` only ends the step that its parent is.
    is_end = has_short_name(call.socket, COMPLETE) and not call.canvas.startswith(f"{call.parent}:")
    if not is_end and (pointer := read_pointer(call.canvas)):
        around = (node_id(pointer.canvas, pointer.path[:-1]), pointer.canvas)
        return next((id_ for id_ in around if id_ in calls), call.parent)

    parent = calls.get(call.parent)
    is_in_pattern = parent is not None and not has_socket(parent.socket)
    return call.parent if is_in_pattern or not has_socket(call.socket) else ""


def _generator(call: Record, calls: Mapping[str, Record], generators: Mapping[str, str]) -> str:
    """Return the call of the generator if a call got its whole list."""
    if call.plug not in generators or call.status in (CallStatus.WAITING, CallStatus.JOINED):
        return ""

    ancestor = calls.get(call.parent)
    while ancestor and ancestor.socket != generators[call.plug]:
        ancestor = calls.get(ancestor.parent)
    return ancestor.id if ancestor else ""


def _first_attempt(call: Record, calls: Mapping[str, Record]) -> Record:
    while (earlier := calls.get(call.replays)) and earlier.run_id == call.run_id:
        call = earlier
    return call


def _is_keyed(call: Record, keyless: Set[tuple[str, str]]) -> bool:
    if call.plug or call.replays or not is_keyed_id(call.id, call.parent):
        return False
    return (call.network, processor_of(call.socket)) not in keyless


def _edges_of_joins(calls: Mapping[str, Record], joined: Mapping[str, str]) -> Iterator[Edge]:
    """Yield the edges from values to the calls that took them; most records do not name these."""
    yield from (Edge(value, taker, Link.JOINED) for value, taker in joined.items())

    junctions = set()
    for call in calls.values():
        if call.status is CallStatus.JOINED and joined.get(call.id) not in calls:
            junctions.add(junction := (call.run_id, call.network, call.socket))
            yield Edge(call.id, junction, Link.COLLECTED)

    for call in calls.values() if junctions else ():
        if call.started_at and (junction := (call.run_id, call.network, call.socket)) in junctions:
            yield Edge(junction, call.id, Link.COLLECTED)


def _edges_of_results(calls: Mapping[str, Record], holders: Mapping[str, str]) -> Iterator[Edge]:
    """Yield the edges from steps to the later steps, and to the outputs of their compositions.

    The outermost pattern of a returned composition has no record, so times tell its order.
    """
    steps = defaultdict[str, list[Record]](list)
    for id_, holder in holders.items():
        steps[holder].append(calls[id_])
    first_ends = _first_ends(calls, holders)
    positions = _positions(calls, holders)

    def result(call_id: str) -> Node:
        return (call_id, "result") if call_id in steps else call_id

    for holder, own in steps.items():
        yield from (Edge(result(step.id), result(holder), Link.NEXT) for step in own)

        pattern = calls[holder].socket if holder in calls else ""
        if pattern in _IN_ORDER and all(step.id in positions for step in own):
            in_order = sorted(own, key=lambda step: positions[step.id])
            yield from _edges_of_stages(holder, [[step] for step in in_order], result)
        elif pattern not in _LISTS:
            yield from _edges_of_stages(holder, _stages(own, first_ends), result)

    for call in calls.values():
        is_output = call.parent in steps and call.id not in holders
        if is_output and _has_begun_after(call, first_ends.get(call.parent)):
            yield Edge(result(call.parent), call.id, Link.NEXT)


def _edges_of_stages(
    holder: str, stages: Sequence[Sequence[Record]], result: Callable[[str], Node]
) -> Iterator[Edge]:
    for index, (before, after) in enumerate(pairwise(stages)):
        yield from (Edge(result(step.id), (holder, index), Link.NEXT) for step in before)
        yield from (Edge((holder, index), step.id, Link.NEXT) for step in after)


def _positions(calls: Mapping[str, Record], holders: Mapping[str, str]) -> dict[str, int]:
    """Return the index of each step and pattern in the one around it; only steps record theirs."""
    positions: dict[str, int] = {}
    for step in holders:
        pointer = read_pointer(calls[step].canvas)
        around = step
        for index in reversed(pointer.path if pointer else ()):
            if around in positions or around not in holders:
                break
            positions[around] = index
            around = holders[around]
    return positions


def _first_ends(calls: Mapping[str, Record], holders: Mapping[str, str]) -> dict[str, datetime]:
    """Return for each step and composition when it, or the first step inside it, has ended."""
    ends = ((calls[id_].finished_at, id_) for id_ in holders)
    first_ends: dict[str, datetime] = {}
    for end, step in sorted((end, id_) for end, id_ in ends if end):
        around: str | None = step
        while around and around not in first_ends:
            first_ends[around] = end
            around = holders.get(around)
    return first_ends


def _stages(steps: Sequence[Record], first_ends: Mapping[str, datetime]) -> list[list[Record]]:
    """Group steps in the order of time: a stage begins after a step of the one before has ended."""
    begun = sorted((start, index) for index, step in enumerate(steps) if (start := _start(step)))

    stages: list[list[Record]] = []
    first_end = None
    for _, index in begun:
        step = steps[index]
        if not stages or _has_begun_after(step, first_end):
            stages.append([])
            first_end = None
        stages[-1].append(step)
        first_end = min(filter(None, (first_end, first_ends.get(step.id))), default=None)
    return stages


def _start(call: Record) -> datetime | None:
    return call.sent_at or call.received_at


def _has_begun_after(call: Record, moment: datetime | None) -> bool:
    start = _start(call)
    return start is not None and moment is not None and start >= moment
