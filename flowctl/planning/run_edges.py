"""Counts how often a run went from one socket to another without a plug, from its records. Pure.

The children of a composition, or of a pattern in it, run in stages, and each stage gets the results
of the one before. A pipeline has a stage for each child, and a list has one. The outermost pattern
of a returned composition has no record (`model/calls/returned_patterns.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import node_id
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.returned_patterns import is_sent_beside
from flowctl.model.states import CallStatus
from flowctl.portable.celery.names import is_for_other_tasks

Pair = tuple[str, str]
_Sockets = Mapping[str, int]
"""Numbers of calls, by their sockets."""
_IN_ORDER = ("pipeline", "catch", "always")
_AT_ONCE = ("parallel", "segment")


class QueuedStep(NamedTuple):
    """A step that was sent, and has no record yet."""

    parent: str
    socket: str


@dataclass
class RunEdges:
    """The calls on each edge of a run."""

    sends: Counter[Pair] = field(default_factory=Counter)
    catches: Counter[Pair] = field(default_factory=Counter)
    """From failed steps to the tasks that have received their failures."""


class _Ends(NamedTuple):
    """Where a step or a pattern has begun, and where it has ended."""

    first: _Sockets
    last: _Sockets
    has_failed: bool = False
    began_at: datetime | None = None
    ended_at: datetime | None = None


def count(
    calls: Sequence[Call],
    queued: Iterable[QueuedStep] = (),
    known: Collection[Pair] = (),
    declared: Collection[str] = (),
    patterns: Mapping[str, str] = frozendict(),
) -> RunEdges:
    """Return the edges of a run.

    `known` are the edges of other runs. The sockets `declared` start canvases of a recipe, which
    are left out. `patterns` are as in `RunRecords`.
    """
    by_id: dict[str, Call] = {call.id: call for call in calls}
    edges = RunEdges()
    children = defaultdict[str, list[Call]](list)
    outermost = []

    for call in calls:
        if pattern := _pattern_of(call, by_id):
            children[pattern].append(call)
            continue
        outermost.append(call)
        sender = by_id.get(call.parent)
        if sender and has_socket(sender.socket) and not (call.plug or call.replays):
            edges.sends[sender.socket, call.socket] += sender.socket not in declared

    ends = defaultdict[str, list[_Ends]](list)
    for step in queued:
        ends[step.parent].append(_Ends({step.socket: 1}, {}))

    from_outside = [(call, "") for call in outermost if call.socket not in declared]
    for call, _ in from_outside:  # it grows; a loop may be too deep for recursion
        if call.socket not in declared:
            from_outside += [(child, call.id) for child in children.get(call.id, ())]
    for call, pattern in reversed(from_outside):
        stages = _stages(call, patterns.get(call.id, call.socket), ends.pop(call.id, []))
        ends[pattern].append(_connect(call, stages, edges))

    _bypass_chord_calls(edges.sends, calls, known)
    return RunEdges(+edges.sends, edges.catches)


def _bypass_chord_calls(
    sends: Counter[Pair], calls: Sequence[Call], known: Collection[Pair]
) -> None:
    """Lead the parts of a chord of Celery to its body, which a call for other tasks has sent.

    Records do not name the parts, but the scheduler has learned their sockets.
    """
    unknown = [pair for pair in sends if pair not in known]
    bodies = {target for source, target in unknown if is_for_other_tasks(source)}
    if not bodies:
        return
    finished = Counter[str](call.socket for call in calls if call.status is CallStatus.FINISHED)
    parts = {pair: finished[pair[0]] for pair in known if pair[1] in bodies and finished[pair[0]]}
    if not parts:
        return
    for pair in unknown:
        if any(map(is_for_other_tasks, pair)):
            del sends[pair]
    sends.update({pair: values for pair, values in parts.items() if pair not in sends})


def _pattern_of(call: Call, by_id: Mapping[str, Call]) -> str:
    """Return the call of which a call is a step or a pattern; empty if it is neither."""
    parent = by_id.get(call.parent)
    if parent is None or call.plug or (has_socket(call.socket) and not call.canvas):
        return ""
    # All rounds of a loop have the first one as their parent.
    if parent.socket == call.socket and (pointer := read_pointer(call.canvas)):
        pattern = node_id(pointer.canvas, pointer.path[:-1])
        return pattern if pattern in by_id else parent.id
    return parent.id


def _connect(call: Call, stages: list[_Ends], edges: RunEdges) -> _Ends:
    """Add the edges among the stages of a call, and return its ends."""
    own: _Sockets = {call.socket: 1} if has_socket(call.socket) else {}
    first = own
    last = own
    if stages:
        for before, after in pairwise([_Ends(own, own), *stages]):
            _add(edges.catches if before.has_failed else edges.sends, before.last, after.first)
        first = own or stages[0].first
        last = stages[-1].last
    has_failed = call.status in (CallStatus.FAILED, CallStatus.CANCELLED)
    return _Ends(first, last, has_failed, call.sent_at or call.received_at, call.finished_at)


def _stages(call: Call, pattern: str, children: list[_Ends]) -> list[_Ends]:
    """Return the ends of the stages of a call, in their order."""
    if not children:
        return []
    if pattern in _AT_ONCE:
        return [stage] if (stage := _together(children)).first else []

    recorded = sorted((child for child in children if child.began_at), key=_beginning)
    queued = [child for child in children if not child.began_at]

    stages: list[list[_Ends]] = []
    for child in recorded:
        if not stages or pattern in _IN_ORDER or not _is_beside(child, stages[-1]):
            stages.append([])
        stages[-1].append(child)

    if stages and queued and pattern not in _IN_ORDER:
        has_ended = all(child.ended_at for child in stages[-1])
        is_final = len(children) == call.outputs if pattern == "funnel" else len(stages[-1]) == 1
        if not (has_ended and is_final and len(queued) == 1):
            queued = stages.pop() + queued

    return [stage for stage in map(_together, [*stages, queued]) if stage.first]


def _beginning(child: _Ends) -> datetime:
    assert child.began_at
    return child.began_at


def _is_beside(child: _Ends, stage: Sequence[_Ends]) -> bool:
    sent_at = _beginning(child)
    return any(
        is_sent_beside(sent_at, _beginning(other), other.ended_at) for other in reversed(stage)
    )


def _together(branches: Sequence[_Ends]) -> _Ends:
    """Return the ends of a list; it ends at its failures only if it has no result."""
    if len(branches) == 1:
        return branches[0]
    with_result = [branch for branch in branches if not branch.has_failed]
    first = _sum(branch.first for branch in branches)
    last = _sum(branch.last for branch in with_result or branches)
    return _Ends(first, last, has_failed=not with_result)


def _sum(parts: Iterable[_Sockets]) -> _Sockets:
    total = Counter[str]()
    for part in parts:
        for socket, calls in part.items():
            total[socket] += calls
    return total


def _add(edges: Counter[Pair], sources: _Sockets, targets: _Sockets) -> None:
    """Count each value of a list, or else each step that gets the one value."""
    is_list = sum(sources.values()) > 1
    for source, values in sources.items():
        for target, steps in targets.items():
            edges[source, target] += values if is_list else steps
