"""Reads what a screen shows of one run, and no more (`model/calls/run_nodes.py`)."""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from flowctl.errors import NotFound, StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.run_folding import Folding, Unfolding
from flowctl.model.calls.run_nodes import (
    PAGE,
    CallDetails,
    NodeKind,
    RunNode,
    RunRecords,
    RunTree,
    TracedRun,
)
from flowctl.model.calls.run_periods import deciding_path, shares
from flowctl.model.calls.run_trees import build_tree
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.values import Value
from flowctl.model.networks.releases import ReleaseMark
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.control import Control
from flowctl.services.runs.queued_steps import TaskDefinitions
from flowctl.services.runs.run_loader import Page, RunLoader, keeping_time
lazy from flowctl.services.calls import calls, due_labels, queued, run_states
lazy from flowctl.services.records import separate_runs
lazy from flowctl.services.waits import waits

MOST_MATCHES = 200
_MOST_DESCENTS = 16
"""Levels of a large run by which one read goes deeper."""
_MOST_LOADED = 4000
"""Calls beyond which only the children of rows are loaded."""
_QUEUES_SEARCHED_EVERY = 30.0
"""Seconds; during a search of RabbitMQ, workers do not receive the searched messages."""
_IN_DATABASE = (RunStatus.HELD, RunStatus.DELAYED)
_COMPARED = 4
"""The parts of each list whose inputs are read in any case, to find out in what they differ."""


class _Search(NamedTuple):
    text: str = ""
    ids: Sequence[str] = ()
    is_cut: bool = False
    expires_at: float = 0.0


class RunReader:
    """Follows one run, given by its ID, that of a call, or the beginning of one.

    It keeps what cannot change, so one thread at a time may use it.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._start = ""
        self._loader: RunLoader | None = None
        self._definitions: TaskDefinitions
        self._pages: set[Page] = set()
        """Those that the last read has needed."""
        self._search = _Search()
        self._inputs: dict[str, Value | None] = {}
        self._last: tuple[Unfolding, TracedRun] | None = None
        self._expires_at = 0.0
        self._first: queued.QueuedCall | None = None
        self._first_expires_at = 0.0

    def read(
        self, control: Control, unfolding: Unfolding, selected: str | None = None
    ) -> TracedRun:
        """Return the run, with the details of the node `selected`; by default the first target.

        Raises:
            NotFound: there is neither such a run nor such a call.
        """
        now = control.clock.monotonic()
        if self._last and self._last[0] == unfolding and now < self._expires_at:
            run = self._last[1]
        else:
            run = self._read_run(control, unfolding)
            self._last = unfolding, run
            # Its state is counted from the calls that have not finished.
            self._expires_at = now + keeping_time(run.calls - run.state.finished)
        if selected is None:
            targets = Folding(run.tree, unfolding, run.matches, run.start).targets
            selected = targets[0].key if targets else ""
        node = run.tree.nodes.get(selected, run.tree.root)
        return replace(run, details=run.details or self._details(control, node))

    def _read_run(self, control: Control, unfolding: Unfolding) -> TracedRun:
        try:
            state = run_states.read(control, self._name)
        except NotFound:
            return _before_first_record(control, self._find_first(control))

        loader = self._loader or self._begin(control, state)
        loader.begin(control, state)
        search = self._find(control, loader, state, unfolding.search)
        loader.add(control, [self._start, *search.ids, *(unfolding.revealed or ())])
        loader.add_queued(control, search.ids)

        tree = self._load(control, loader, unfolding)
        rows = [row.node for row in Folding(tree, unfolding, search.ids, self._start).rows()]
        slowest = [share.longest.node for share in shares(tree.root, tree.records)[:1]]
        self._read_inputs(control, loader, _naming_calls([*rows, *slowest]))

        explained = (node.cause or node for node in rows)
        return TracedRun(
            tree=tree,
            state=state,
            calls=_count_loaded(tree) if loader.is_whole else _count_stored(control, state),
            tags=due_labels.tags_of(control, state.id),
            separate=separate_runs.started_by(control, tree.records.calls),
            start=self._start,
            search=search.text,
            matches=search.ids,
            has_more_matches=search.is_cut,
            inputs=dict(self._inputs),
            waits=waits.explain(control, [node.call for node in explained if node.call]),
            task_names=self._definitions.names,
            releases=_releases_during(control, tree),
            cuts=calls.cuts_of_trace(control, tree.records.calls),
        )

    def _find_first(self, control: Control) -> queued.QueuedCall:
        """Return the first call of a run that has no record."""
        now = control.clock.monotonic()
        if self._first and now < self._first_expires_at:
            call = self._first.call
            recipient = Recipient(call.network, call.socket)
            if call.status in TERMINAL or not calls.is_dropped(control, [call.id], recipient):
                return self._first
        self._first = queued.find_first(control, self._name)
        is_queued = run_states.of_call(control, self._first.call).status not in _IN_DATABASE
        if is_queued and not control.settings.broker.startswith("embedded:"):
            self._first_expires_at = now + _QUEUES_SEARCHED_EVERY
        return self._first

    def _begin(self, control: Control, state: RunState) -> RunLoader:
        with suppress(NotFound):  # the first call of a run may have no record
            named = calls.find(control, self._name).id
            self._start = "" if str(named) == state.id else named
        self._name = state.id
        self._definitions = TaskDefinitions(control)
        self._loader = RunLoader(state.id, self._definitions)
        return self._loader

    def _load(self, control: Control, loader: RunLoader, unfolding: Unfolding) -> RunTree:
        """Load the children that the rows need, level by level, and return the tree."""
        loaded: set[Page] = set()
        pages = self._pages
        for _ in range(0 if loader.is_whole else _MOST_DESCENTS):
            loader.descend(control, pages)
            loaded |= pages
            tree = build_tree(loader.outline(control))
            folding = Folding(tree, unfolding, self._search.ids, self._start)
            self._pages = set(_needed_pages(tree, folding, unfolding))
            if not (pages := self._pages - loaded):
                break
        return build_tree(loader.records(control))

    def _find(self, control: Control, loader: RunLoader, state: RunState, text: str) -> _Search:
        now = control.clock.monotonic()
        if not text:
            self._search = _Search()
        elif text != self._search.text or now >= self._search.expires_at:
            ids = self._matching_calls(control, loader, text)
            expires_at = now + keeping_time(state.ended + state.open)
            self._search = _Search(text, ids[:MOST_MATCHES], len(ids) > MOST_MATCHES, expires_at)
        return self._search

    def _matching_calls(self, control: Control, loader: RunLoader, text: str) -> list[str]:
        """Return the calls with a text in their input, task, error or status."""
        traffic = control.store.traffic
        records = loader.records(control)
        escaped = (json.dumps(text, ensure_ascii=only)[1:-1] for only in (False, True))
        spellings = list(dict.fromkeys([text, *escaped]))

        inputs: dict[str, Value | None] = {}
        try:
            ids = traffic.branches.search(self._name, spellings, MOST_MATCHES + 1, in_inputs=True)
            inputs |= traffic.calls.inputs(ids, cut=True)
        except StateDenied:  # payloads are hidden
            ids = traffic.branches.search(self._name, spellings, MOST_MATCHES + 1, in_inputs=False)
        else:
            inputs = {**inputs, **loader.queued_steps.search(control, spellings, MOST_MATCHES + 1)}

        texts = {id_: given.body.decode(errors="replace") for id_, given in inputs.items() if given}
        for call in traffic.calls.find(ids):
            message = call.failure.message if call.failure else ""
            texts[call.id] = f"{call.socket} {message} {texts.get(call.id, '')}"

        return list(
            dict.fromkeys([*_best_matches(texts, spellings), *_open_matches(records, text)])
        )

    def _read_inputs(self, control: Control, loader: RunLoader, naming: Iterable[Call]) -> None:
        """Keep the inputs of these calls; that of an open step is taken from its composition."""
        new = {call.id: call for call in naming if self._inputs.get(call.id) is None}
        if not new:
            return
        with suppress(StateDenied):  # payloads are hidden
            self._inputs |= control.store.traffic.calls.inputs(list(new), cut=True)
            lacking = [call for call in new.values() if self._inputs.get(call.id) is None]
            unended = [call for call in lacking if call.status not in TERMINAL]
            self._inputs |= loader.queued_steps.inputs(control, unended)

    def _details(self, control: Control, node: RunNode) -> CallDetails | None:
        call = node.subject.first_call
        if call is None:
            return None
        with suppress(NotFound):
            call = calls.find(control, call.id)
        given, result = queued.payloads(control, call)
        return CallDetails(call, given or self._inputs.get(call.id), result)


def _before_first_record(control: Control, first: queued.QueuedCall) -> TracedRun:
    call = first.call
    state = run_states.of_call(control, call)
    statuses = {} if call.status in TERMINAL else {str(call.id): state.status}
    records = RunRecords(run_id=state.id, now=control.clock.now(), calls=[call], statuses=statuses)
    return TracedRun(
        tree=build_tree(records),
        state=state,
        calls=1,
        tags=due_labels.tags_of(control, state.id),
        waits={call.id: first.waits} if first.waits else {},
        task_names=TaskDefinitions(control).names,
        details=CallDetails(call, first.given),
    )


def _releases_during(control: Control, tree: RunTree) -> list[ReleaseMark]:
    networks = {call.network for call in tree.records.calls}
    try:
        since_begin = control.store.journal.release_marks("", tree.root.begin)
    except StateDenied:  # a caller sees only its runs
        return []
    return [mark for mark in since_begin if mark.network in networks and mark.at <= tree.root.end]


def _count_stored(control: Control, state: RunState) -> int:
    """Return the number of calls that the list of runs shows."""
    totals = control.store.traffic.calls.run_totals([state.id])
    return sum(row.calls for row in totals) + state.unrecorded


def _count_loaded(tree: RunTree) -> int:
    records = tree.records
    return len(records.calls) + sum(tally.total() for tally in records.further.values())


def _best_matches(texts: dict[str, str], spellings: Sequence[str]) -> list[str]:
    """Return the calls in which a number is whole, so that "17" does not find 170; else all."""
    patterns = (
        ("(?<![0-9])" if text[0].isdigit() else "")
        + re.escape(text)
        + ("(?![0-9])" if text[-1].isdigit() else "")
        for text in spellings
    )
    whole = re.compile("|".join(patterns), re.IGNORECASE)
    return [id_ for id_, text in texts.items() if whole.search(text)] or list(texts)


def _open_matches(records: RunRecords, text: str) -> Iterator[str]:
    """Yield the unfinished calls that have this status, or are queued for such a task."""
    word = text.lower()
    for call in records.calls:
        status = records.statuses.get(call.id, call.status)
        is_for_task = call.status is CallStatus.QUEUED and word in call.socket.lower()
        if is_for_task or (word == status and call.status is not CallStatus.FINISHED):
            yield call.id


def _needed_pages(tree: RunTree, folding: Folding, unfolding: Unfolding) -> Iterator[Page]:
    """Yield the children that are shown, or that decide the name or the bar of a row."""
    has_room = len(tree.records.calls) < _MOST_LOADED
    for row in folding.rows():
        node = row.node
        needed = [node]
        if has_room:
            needed += (member for member, _ in deciding_path(node, tree.records))
            needed += _leading_nodes(node)

        for member in needed:
            if member.owner and member.can_unfold:
                yield member.owner, "", PAGE

        if node.owner and (size := unfolding.sizes.get(node.key)):
            first = node.first_call if node.has_parts and not node.is_step else None
            yield node.owner, first.socket if first else "", size

    # The patterns between two rows have no node once their children are known.
    absent = {call.parent for call in tree.records.calls} - tree.nodes.keys() - {""}
    yield from ((parent, "", PAGE) for parent in absent & (tree.records.read or set()))


def _leading_nodes(node: RunNode) -> Iterator[RunNode]:
    """Yield the nodes down to the first calls of a node, and of its first parts."""
    for start in node.children[:_COMPARED] if node.has_parts else [node]:
        yield (first := start)
        while first.kind is not NodeKind.CALL and first.children:
            first = first.children[0]
            yield first


def _naming_calls(nodes: Iterable[RunNode]) -> Iterator[Call]:
    """Yield the calls whose inputs name these nodes, or the parts that they are in."""
    seen = set[RunNode]()
    for node in nodes:
        for part in (node, *node.ancestors()):
            if part in seen:
                break
            seen.add(part)
            if part.parent is not None and part.is_part:
                named = (part, *part.parent.children[:_COMPARED])
                yield from filter(None, (other.first_call for other in named))
