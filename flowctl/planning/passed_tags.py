"""Which steps get a tag from an earlier step of their pipeline. Pure.

The tag of a step passes to the later steps of its pipeline. That is uncertain if these may also
serve others: one of them, or a call around the pipeline, has another value of the tag; or the tag
is that of one branch of a list, or of a call that a step has only sent. No value passes from a part
with several, such as a map over customers.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from datetime import timedelta
from operator import attrgetter
from typing import NamedTuple

from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, name_of, node_id, positioned_steps
from flowctl.model.calls.pointers import Pointer, Position, read_pointer
from flowctl.model.calls.tag_spellings import spellings
from flowctl.model.calls.tags import Tag
from flowctl.planning.canvas import at, pointer_of

_PIPELINE, _PARALLEL = "pipeline", "parallel"
_LISTS = (_PARALLEL, "funnel", "segment")
_MOST_ANCESTORS = 50
"""Levels above a call that are read; in a long loop, each round is one more."""


class PassedTag(NamedTuple):
    """A tag, and a step that comes after the call that received it."""

    tag: Tag
    step: str
    is_certain: bool
    gets_result: bool
    """Whether it continues the tagged work alone, although a later step may have another value."""


class _Source(NamedTuple):
    """A tag somewhere in one child of a pipeline."""

    tag: Tag
    value: str
    """In its standard spelling."""
    has_result: bool
    """Whether the result of the child is that of the tagged work alone."""


def passed(
    calls: Sequence[Call], receivers: Sequence[tuple[Tag, str]], canvases: Iterable[Canvas] = ()
) -> list[PassedTag]:
    """Return the tags that pass to the recorded steps, and to all steps of the `canvases`."""
    tree = _Tree(calls, canvases)

    sources = defaultdict[tuple[Position, str], dict[int, list[_Source]]](dict)
    values = defaultdict[tuple[str, str], set[str]](set)
    for tag, call_id in receivers:
        value = spellings(tag.value)[0]
        values[call_id, tag.name].add(value)
        for pipeline, index, has_result in tree.pipelines_around(call_id):
            sources[pipeline, tag.name].setdefault(index, []).append(
                _Source(tag, value, has_result)
            )

    passed_tags: list[PassedTag] = []
    for (pipeline, name), by_child in sources.items():
        outer = {value for id_ in tree.ancestors(pipeline[0]) for value in values[id_, name]}
        passed_tags += _along_pipeline(tree.children[pipeline], by_child, outer)
    return passed_tags


def certain(passed_tags: Iterable[PassedTag]) -> list[tuple[Tag, str]]:
    """Return the steps that belong to a tag, as further receivers of it."""
    return [(one.tag, one.step) for one in passed_tags if one.is_certain]


def _along_pipeline(
    children: Mapping[int, Mapping[str, Pointer]],
    sources: Mapping[int, Sequence[_Source]],
    outer_values: Set[str],
) -> Iterator[PassedTag]:
    """Pass a value of one tag from each child to the next, until a child has another one."""
    last_child = {source.value: index for index in sorted(sources) for source in sources[index]}
    current: _Source | None = None

    for index in sorted(children):
        held = list(sources.get(index, ()))

        if current:
            later_values = (value for value, last in last_child.items() if last >= index)
            gets_result = current.has_result and outer_values <= {current.value}
            is_certain = gets_result and all(value == current.value for value in later_values)
            for id_, step in children[index].items():
                if not step.is_handler:
                    yield PassedTag(current.tag, id_, is_certain, gets_result)

            if all(source.value == current.value for source in held):
                held.append(current)

        has_one_value = len({source.value for source in held}) == 1
        current = max(held, key=attrgetter("has_result")) if has_one_value else None


class _Tree:
    """The compositions of a run, also the finished ones, of which only the calls are left."""

    def __init__(self, calls: Sequence[Call], canvases: Iterable[Canvas]) -> None:
        self._calls = {str(call.id): call for call in calls}
        self._canvases = {canvas.id: canvas for canvas in canvases}
        self._kinds: dict[Position, str] = {}

        recorded = {
            id_: call.canvas for id_, call in self._calls.items() if has_socket(call.socket)
        }
        self._steps = {id_: step for id_, text in recorded.items() if (step := read_pointer(text))}
        for canvas in self._canvases.values():
            for path, _ in positioned_steps(canvas.program):
                self._steps[node_id(canvas.id, path)] = pointer_of(canvas, path)

        self.children = defaultdict[Position, dict[int, dict[str, Pointer]]](dict)
        """For each pattern, the steps in each of its children."""
        for id_, step in self._steps.items():
            for depth, index in enumerate(step.path):
                self.children[step.canvas, step.path[:depth]].setdefault(index, {})[id_] = step

    def ancestors(self, call_id: str) -> list[str]:
        """Return a call and those that lead to it; a step follows from the call of its canvas."""
        ids: dict[str, None] = {}
        while call_id and call_id not in ids and len(ids) < _MOST_ANCESTORS:
            ids[call_id] = None
            if step := self._steps.get(call_id):
                call_id = step.canvas
            elif call := self._calls.get(call_id):
                call_id = call.parent
        return list(ids)

    def pipelines_around(self, call_id: str) -> Iterator[tuple[Position, int, bool]]:
        """Yield each pipeline with the child that leads to a call, and `_Source.has_result`."""
        has_result = True
        for id_ in self.ancestors(call_id):
            if not (step := self._steps.get(id_)):
                has_result = False
                continue

            for depth in reversed(range(len(step.path))):
                pattern = step.canvas, step.path[:depth]
                if pattern not in self._kinds:
                    self._kinds[pattern] = self._kind(pattern)
                if self._kinds[pattern] == _PIPELINE:
                    yield pattern, step.path[depth], has_result
                has_result &= self._kinds[pattern] not in _LISTS

    def _kind(self, pattern: Position) -> str:
        """Return the name of a pattern; one that is unknown counts as a list."""
        canvas_id, path = pattern
        if canvas := self._canvases.get(canvas_id):
            return name_of(at(canvas.program, path))

        call = self._calls.get(node_id(*pattern))
        if call and not has_socket(call.socket):
            return call.socket

        # The root of a returned composition has the record of the task that returned it.
        is_pipeline = call and (call.outputs == 1 or self._has_started_in_turn(pattern))
        return _PIPELINE if is_pipeline else _PARALLEL

    def _has_started_in_turn(self, pattern: Position) -> bool:
        """Return whether the second child of a pattern was sent after the end of the first."""
        canvas_id, path = pattern
        first, second = (self._calls.get(node_id(canvas_id, (*path, index))) for index in (0, 1))
        if not (first and second and first.finished_at):
            return False

        first_sent, second_sent = (call.sent_at or call.started_at for call in (first, second))
        if not (first_sent and second_sent) or second_sent < first.finished_at:
            return False

        # The end may be by a clock that is behind, but a list dates its nodes 1 µs apart.
        most_nodes = sum(len(step.path) for step in self.children[pattern].get(0, {}).values())
        return second_sent - first_sent > timedelta(microseconds=most_nodes)
