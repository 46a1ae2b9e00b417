"""Builds the tree of a run from its records (`run_nodes.py`).

Patterns that only connect steps, such as `pipeline` and `catch`, get no node unless they are
children of a list. The outermost pattern of a returned composition has no record
(`returned_patterns.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime, timedelta
from math import inf

from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.returned_patterns import is_sent_beside
from flowctl.model.calls.run_nodes import (
    OPEN_STATUSES,
    NodeKind,
    Progress,
    RunNode,
    RunRecords,
    RunTree,
    Tally,
)
from flowctl.model.calls.runs import OF_OPEN_RECORD, RunStatus
from flowctl.model.states import TERMINAL, CallStatus

RUN_KEY = "run"
RETRIED = "retried"
_LISTS = ("parallel", "segment", "funnel")
_GUARDS = ("catch", "always")
_LEAST_SENDS = 3
"""Calls to one socket that make a list, unless they are steps."""
_STATUSES = {
    **OF_OPEN_RECORD,
    CallStatus.WAITING: RunStatus.RUNNING,
    CallStatus.FAILED: RunStatus.FAILED,
    CallStatus.CANCELLED: RunStatus.CANCELLED,
}


def build_tree(records: RunRecords) -> RunTree:
    """Return the tree of a run."""
    root = _Builder(records).root()
    nodes = {}
    for node in root.subtree():
        nodes[node.key] = node
        for child in node.children:
            child.parent = node
    return RunTree(root, nodes, records)


def run_end(call: Call) -> datetime | None:
    """Return when the function of a call has returned; its steps may end later."""
    if call.started_at is None or call.duration is None or not has_socket(call.socket):
        return None
    return call.started_at + timedelta(seconds=call.duration)


def _sent_at(call: Call) -> datetime | None:
    moments = (call.sent_at, call.received_at, call.started_at, call.finished_at)
    return min(filter(None, moments), default=None)


class _Builder:
    def __init__(self, records: RunRecords) -> None:
        self._records = records
        self._below = defaultdict[str, list[Call]](list)
        for call in records.calls:
            self._below[call.parent if call.parent != call.id else ""].append(call)
        self._calls_at = Counter(call.socket for call in records.calls)
        self._nodes: dict[str, RunNode] = {}
        """By call, from when its subtree is complete."""

    def root(self) -> RunNode:
        known = {call.id for call in self._records.calls}
        absent = [parent for parent in self._below if parent not in known]
        top_down = [call for parent in absent for call in self._below[parent]]
        for call in top_down:  # it grows during the iteration
            top_down += self._below.get(call.id, ())

        cycles = _cycles(top_down)
        later = {call.id for rounds in cycles.values() for call in rounds}
        for calls in self._below.values():
            calls[:] = [call for call in calls if call.id not in later]

        for call in reversed(top_down):
            self._nodes[call.id] = self._node_of(call)
            if call.id in cycles:
                self._nodes[call.id] = self._cycle([call, *cycles[call.id]])

        tops = [self._without_parent(parent) for parent in absent]
        tops.sort(key=lambda node: node.begin)
        return _complete(self._container(RUN_KEY, NodeKind.RUN, _spliced(tops)))

    def _container(self, key: str, kind: NodeKind, children: list[RunNode]) -> RunNode:
        """Return a node without a record."""
        begin = min((child.begin for child in children), default=self._records.now)
        is_step = bool(children) and children[0].is_step
        return RunNode(
            key=key, kind=kind, children=children, begin=begin, end=begin, is_step=is_step
        )

    def _without_parent(self, parent: str) -> RunNode:
        """Return the first calls of the run, or the children of a call that has no record."""
        children = self._children(parent, None)
        node = self._container(f"{parent}/children", NodeKind.CHAIN, children)
        node.owner = parent
        node.is_unread = bool(parent) and self._is_unread(parent)
        self._arrange(node, children)
        return _complete(node)

    def _is_unread(self, call_id: str) -> bool:
        read = self._records.read
        return read is not None and call_id not in read

    def _node_of(self, call: Call) -> RunNode:
        children = self._children(call.id, call)
        node = self._bare_node(call, children)
        if call.socket in _LISTS:
            return self._pattern_with_list(node, call, children)
        if rounds := _rounds(call, children):
            return self._loop(node, call, children, rounds)
        for child in children:
            if child.role and child.role != RETRIED and call.socket in _GUARDS:
                child.role = call.socket
        self._arrange(node, children)
        return _complete(node)

    def _bare_node(self, call: Call, children: Sequence[RunNode]) -> RunNode:
        now = self._records.now
        begin = _sent_at(call) or now
        end = (call.finished_at or begin) if call.status in TERMINAL else now
        is_pattern = not has_socket(call.socket)
        status = _STATUSES.get(call.status, RunStatus.DONE)
        if is_pattern and children and status is RunStatus.FAILED:
            end = begin  # its record ends only with the other branches of its composition

        return RunNode(
            key=call.id,
            kind=NodeKind.CHAIN if is_pattern else NodeKind.CALL,
            call=call,
            owner=call.id,
            own_status=self._records.statuses.get(call.id, status),
            begin=begin,
            end=max(begin, end),
            is_step=is_pattern or bool(call.canvas),
            position=_position(call, children),
            role="handler" if call.is_handler else "",
            is_unread=bool(call.outputs) and self._is_unread(call.id),
        )

    def _children(self, parent: str, call: Call | None) -> list[RunNode]:
        """Return the nodes of the records below a call; a retry contains the call it repeats."""
        calls = self._below.get(parent, ())
        nodes = {str(child.id): self._nodes[child.id] for child in calls}
        for retry in (child for child in calls if child.replays in nodes):
            earlier = nodes.pop(retry.replays)
            earlier.role = RETRIED
            earlier.own_status = RunStatus.DONE
            self._nodes[retry.id].children.insert(0, _complete(earlier))
            _complete(self._nodes[retry.id])
        children = _in_order(list(nodes.values()))
        if call is not None:
            _date_unrecorded(call, children)
        return children

    def _further(self, owner: str, socket: str = "") -> Tally:
        tally = self._records.further.get(owner, Tally())
        return Tally({key: count for key, count in tally.items() if socket in ("", key[0])})

    def _arrange(self, node: RunNode, children: list[RunNode]) -> None:
        """Give a node its children, with lists in place of those that are alike."""
        groups = defaultdict[tuple[bool, str], list[RunNode]](list)
        for child in children:
            groups[child.is_step, _socket(child)].append(child)

        is_pattern = node.kind is NodeKind.CHAIN and node.call is not None
        has_one_task = sum(is_step for is_step, _ in groups) == 1
        stored = self._records.patterns.get(node.owner)
        may_be_map = not is_pattern and has_one_task and stored in (None, *_LISTS)

        node.missing = self._further(node.owner).total()
        lists = {}
        for (is_step, socket), alike in groups.items():
            further = self._further(node.owner, socket).total()
            others = len(children) - len(alike) + node.missing - further
            if is_step:
                is_rest = self._is_rest_of_map(node, alike, others)
                is_list = may_be_map and (further > 0 or is_rest or _are_parallel(alike))
            else:
                is_list = len(alike) + further >= _LEAST_SENDS
            if is_list:
                lists[is_step, socket] = self._list_of(node, alike, others)

        node.missing -= sum(listed.missing for listed in lists.values())
        arranged = (lists.get((child.is_step, _socket(child)), child) for child in children)
        node.children = _spliced(list(dict.fromkeys(arranged)))

    def _started_parts(self, parts: Sequence[RunNode]) -> int:
        """Return how many parts of the whole run begin like these; 0 if that is not stored."""
        first = parts[0]
        while first.kind is NodeKind.CHAIN and first.children:
            first = first.children[0]
        is_call = first.kind is not NodeKind.LIST
        return self._records.part_totals.get(_socket(first), 0) if is_call else 0

    def _is_rest_of_map(self, owner: RunNode, steps: Sequence[RunNode], others: int) -> bool:
        """Return whether a step is the only part on record of the only list of its task."""
        expected = owner.call.outputs - others if owner.call else 0
        first = steps[0].first_call
        is_alone = first is not None and self._calls_at[first.socket] == 1
        return is_alone and 1 < expected == self._started_parts(steps)

    def _list_of(self, owner: RunNode, parts: list[RunNode], others: int) -> RunNode:
        """Return a list that has no record; its owner has so many `others` below it."""
        socket = _socket(parts[0])
        node = self._container(f"{owner.owner}/{socket}", NodeKind.LIST, parts)
        node.owner = owner.owner
        node.is_unread = owner.is_unread
        total = 0
        if node.is_step and owner.call is not None:
            total = owner.call.outputs - others
            # The outputs include those over plugs, which may have no record.
            total = min(total, self._started_parts(parts) or total)
        return self._counted(node, self._further(owner.owner, socket), total)

    def _pattern_with_list(self, node: RunNode, call: Call, children: list[RunNode]) -> RunNode:
        further = self._further(call.id)
        if call.socket != "funnel":
            node.kind = NodeKind.LIST
            node.children = children
            return self._counted(node, further, call.outputs)
        final = [child for child in children if child.position == call.outputs - 1]
        parts = [child for child in children if child not in final]
        branches = self._container(f"{call.id}/branches", NodeKind.LIST, parts)
        branches.owner = call.id
        branches.is_unread = node.is_unread
        node.children = [self._counted(branches, further, call.outputs - 1), *final]
        return _complete(node)

    def _loop(
        self, first: RunNode, call: Call, children: list[RunNode], rounds: list[RunNode]
    ) -> RunNode:
        """Return a loop. The record of its first round has the outcome of the whole loop."""
        loop = self._bare_node(call, children)
        loop.kind = NodeKind.LOOP

        later = set(rounds)
        others = [child for child in children if child not in later]
        followers = [child for child in others if child.call and child.call.plug]

        first.key = f"{call.id}/first"
        first.role = ""
        first.own_status = RunStatus.DONE
        first.end = max(first.begin, run_end(call) or first.begin)
        first.children = _spliced([child for child in others if child not in followers])

        loop.children = [_complete(first), *sorted(rounds, key=lambda node: node.begin)]
        self._counted(loop, self._further(call.id, call.socket), 0)
        if not followers:
            return loop

        chain = self._container(f"{call.id}/loop", NodeKind.CHAIN, [loop, *followers])
        return _complete(chain)

    def _cycle(self, rounds: Sequence[Call]) -> RunNode:
        """Return the loop of calls of which each has led to the next by sends or plugs."""
        nodes = [self._nodes[call.id] for call in rounds]
        loop = self._container(f"{rounds[0].id}/cycle", NodeKind.LOOP, nodes)
        loop.position = nodes[0].position
        is_counted = self._records.read is None
        loop.progress = Progress(len(nodes), len(nodes) if is_counted else None)
        return _complete(loop)

    def _counted(self, node: RunNode, further: Tally, total: int) -> RunNode:
        """Complete a list or loop of at least `total` parts; those without a record are done."""
        node.missing = further.total()
        _complete(node)
        if node.is_unread:
            return node

        statuses = Counter(map(_status_as_part, node.children))
        for (_, status), count in further.items():
            statuses[_STATUSES.get(status, RunStatus.DONE)] += count
        if node.kind is NodeKind.LIST and node.is_step:
            total = max(total, *((part.position or 0) + 1 for part in node.children), 0)
        total = max(total, statuses.total())

        failed = statuses[RunStatus.FAILED]
        cancelled = statuses[RunStatus.CANCELLED]
        done = total - cancelled - sum(statuses[status] for status in OPEN_STATUSES)
        if not _keeps_failures(node):
            done -= failed

        # What follows from a send may be open although the send has finished.
        is_sent = node.kind is NodeKind.LIST and not node.is_step
        is_known = not is_sent or self._records.has_all_unfinished
        node.progress = Progress(total, done if is_known else None, failed, cancelled)
        return node


def _socket(node: RunNode) -> str:
    call = node.call or node.first_call
    return call.socket if call else ""


def _position(call: Call, children: Sequence[RunNode]) -> int | None:
    """Return the index of a step or pattern; most patterns have it only in their steps."""
    if pointer := read_pointer(call.canvas):
        return pointer.path[-1] if pointer.path else None
    depth = 1
    while children and not has_socket(call.socket):
        depth += 1
        inner = children[0].call
        if inner and (pointer := read_pointer(inner.canvas)):
            return pointer.path[-depth] if len(pointer.path) >= depth else None
        children = children[0].children if inner and inner.socket in _LISTS else ()
    return None


def _is_dated(node: RunNode) -> bool:
    return node.call is None or _sent_at(node.call) is not None


def _in_order(nodes: list[RunNode]) -> list[RunNode]:
    """Return siblings by position if that is known, and else by time."""
    nodes.sort(key=lambda node: node.begin)
    has_positions = all(node.position is not None for node in nodes)
    if has_positions or not all(map(_is_dated, nodes)):
        nodes.sort(key=lambda node: inf if node.position is None else node.position)
    return nodes


def _date_unrecorded(parent: Call, children: Sequence[RunNode]) -> None:
    """Let queued calls without a record begin when the step before them, or their parent, ended."""
    moment = run_end(parent) or parent.started_at
    sockets = {_socket(child) for child in children}
    is_chain = parent.socket not in _LISTS and (len(sockets) > 1 or not has_socket(parent.socket))
    for child in children:
        if moment and not _is_dated(child):
            child.begin = min(moment, child.end)
        elif is_chain and child.is_step and not child.is_open:
            moment = child.end


def _are_parallel(steps: Sequence[RunNode]) -> bool:
    if len(steps) < 2:
        return False
    first, second = steps[:2]
    # The end of a node includes that of the calls which it has sent.
    ended_at = first.call.finished_at if first.call else first.end
    return not _is_dated(second) or is_sent_beside(second.begin, first.begin, ended_at)


def _rounds(call: Call, children: Sequence[RunNode]) -> list[RunNode]:
    """Return the later rounds if a call begins a loop: each is the last step of its canvas."""
    if not has_socket(call.socket):
        return []
    by_canvas = defaultdict[str, list[RunNode]](list)
    for child in children:
        if child.is_step:
            pointer = read_pointer(child.call.canvas) if child.call else None
            by_canvas[pointer.canvas if pointer else child.key].append(child)
    rounds = []
    for steps in by_canvas.values():
        own = [step for step in steps if _socket(step) == call.socket]
        if own == steps[-1:] and own[0].kind is NodeKind.CALL:
            rounds += own
    return rounds


def _cycles(top_down: Sequence[Call]) -> dict[str, list[Call]]:
    """Return the later rounds of cycles of sends or plugs, by their first calls.

    A call that leads to several of its own socket is the root of a tree, and no round.
    """
    # For each call: the calls that have led to it since the last round, by their sockets.
    senders: dict[str, dict[str, str]] = {}
    successors = defaultdict[str, list[Call]](list)
    for call in top_down:
        above = senders.get(call.parent, {}) if has_socket(call.socket) and not call.canvas else {}
        if earlier := above.get(call.socket):
            successors[earlier].append(call)
        senders[call.id] = ({} if earlier else above) | {call.socket: call.id}
    cycles = defaultdict[str, list[Call]](list)
    first_rounds: dict[str, str] = {}
    for earlier, calls in successors.items():
        if len(calls) == 1:
            first_rounds[calls[0].id] = first_rounds.get(earlier, earlier)
            cycles[first_rounds[calls[0].id]] += calls
    return cycles


def _status_as_part(part: RunNode) -> RunStatus:
    """A part is done once its result waits in a gather or join for those of the others."""
    has_delivered = part.status is RunStatus.JOIN and part.cause is not None
    return RunStatus.DONE if has_delivered else part.status


def _keeps_failures(node: RunNode) -> bool:
    """Return whether a list continues after a part has failed."""
    first = next(filter(None, (part.first_call for part in node.children)), None)
    pointer = read_pointer(first.canvas) if first else None
    has_ended_early = node.own_status in (RunStatus.FAILED, RunStatus.CANCELLED)
    return pointer is not None and pointer.keep and not has_ended_early


def _spliced(nodes: Sequence[RunNode]) -> list[RunNode]:
    """Return nodes with the steps of chains in place of these chains."""
    spliced = []
    for node in nodes:
        has_news = node.is_unread or node.missing or node.has_own_failure or not node.children
        spliced += [node] if node.kind is not NodeKind.CHAIN or has_news else node.children
    return spliced


def _complete(node: RunNode) -> RunNode:
    """Derive the times, status and problems of a node from those of its children."""
    children = node.children
    node.begin = min([node.begin, *(child.begin for child in children)])
    node.end = max([node.end, *(child.end for child in children)])
    node.problems = node.is_problem + sum(child.problems for child in children)
    cause = _explaining_child(node)
    node.status = cause.status if cause else node.own_status
    node.cause = cause and (cause.cause or cause)
    return node


def _explaining_child(node: RunNode) -> RunNode | None:
    call = node.call
    has_steps = call is not None and call.status is CallStatus.WAITING and bool(call.started_at)
    if node.own_status in OPEN_STATUSES and not has_steps:
        return None
    if still_open := [child for child in node.children if child.is_open]:
        return min(still_open, key=lambda child: OPEN_STATUSES.index(child.status))
    if node.has_own_failure or node.own_status in OPEN_STATUSES:
        return None

    # The record of a composition has the outcome of its steps, which may have been caught.
    is_kept = call is None and node.kind is NodeKind.LIST and _keeps_failures(node)
    follows_steps = (call is None and not is_kept) or node.own_status is not RunStatus.DONE
    candidates = [child for child in node.children if follows_steps or not child.is_step]
    for status in (RunStatus.FAILED, RunStatus.CANCELLED):
        lost = [child for child in candidates if child.status is status]
        if lost and node.own_status in (RunStatus.DONE, status):
            return lost[-1]
    return None
