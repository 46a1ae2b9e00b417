"""Finds the steps that would end with cancelled ones.

A cancelled step is a final failure. It closes the other branches of its composition, up to the part
that omits, keeps or catches a failure (`state/calls/canvas_closing.py`).
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, Pipeline, node_id, positioned_steps
from flowctl.model.calls.pointers import Path, Pointer, Position, read_pointer
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at, omitted_item, part_of, pointer_of
from flowctl.services.control import Control


def read_layout(control: Control, run_calls: Sequence[Call], cancelled: Set[str]) -> Layout:
    """Return the steps of the open and failed compositions of a run, except `cancelled` ones.

    Raises:
        StateDenied: the account may not read the compositions.
    """
    unfinished = (CallStatus.WAITING, CallStatus.FAILED)
    roots = [call for call in run_calls if call.status in unfinished and call.outputs]
    if not (ids := [call.id for call in roots if call.id not in cancelled]):
        return Layout({}, {}, ())

    store = control.store.traffic.canvases
    canvases = {canvas.id: canvas for canvas in store.find(ids)}
    sent: dict[str, Pointer] = {
        node_id(id_, step.path): pointer_of(canvases[id_], step.path)
        for id_, steps in store.steps(list(canvases.values())).items()
        for step in steps
        if step.path is not None
    }
    return Layout(canvases, sent, run_calls)


class Layout:
    """The positions of all steps of some canvases, also of those that are not sent yet.

    It leaves out handlers, which still run after a cancellation.
    """

    def __init__(
        self, canvases: Mapping[CallId, Canvas], sent: Mapping[str, Pointer], calls: Sequence[Call]
    ) -> None:
        self.canvases = canvases
        self._sent = sent.keys()
        self._recorded = {str(call.id) for call in calls}
        self._finished = {str(call.id) for call in calls if call.status is CallStatus.FINISHED}

        failures = (call for call in calls if call.status is CallStatus.FAILED)
        pointers = {str(call.id): read_pointer(call.canvas) for call in failures}
        failed = {id_: step for id_, step in pointers.items() if step and not step.keep}
        self._open = {*sent, *failed}

        planned: dict[str, Pointer] = {
            node_id(canvas.id, path): pointer_of(canvas, path)
            for canvas in canvases.values()
            for path, _ in positioned_steps(canvas.program)
        }
        steps = {**planned, **sent, **failed}
        self._steps = {id_: step for id_, step in steps.items() if not step.is_handler}

    def ended_with(self, cancelled: Set[str], of_others: Set[str]) -> set[str]:
        """Return the other steps that a cancellation of these calls ends.

        The steps after a cancelled one belong to its work, except those `of_others`.
        """
        following = self.following(cancelled)
        started = cancelled & self._open
        future = cancelled - following - self._open - self._recorded

        closed_now = self._beside(started, spares_own=False) & self._open
        if self._sent.isdisjoint(started | closed_now):
            closed_now = set()  # nothing runs there, so its other failures stay retriable

        ended = closed_now | self._beside(future, spares_own=True) | following & of_others
        return ended - cancelled - self._finished

    def unfinished(self) -> set[str]:
        """Return the steps that are open, can be retried, or are not sent yet."""
        return self._open | (self._steps.keys() - self._recorded)

    def following(self, cancelled: Set[str]) -> set[str]:
        """Return the steps that come after these calls in the pipelines that they close."""
        closed = self._closed(cancelled - self._finished, are_pipelines=True)
        firsts = {node: min(children) for node, children in closed.items()}
        return {id_ for id_, node, index in self._branches() if index > firsts.get(node, index)}

    def _beside(self, ids: Set[str], *, spares_own: bool) -> set[str]:
        """Return the steps in the other branches of the lists that these close.

        With `spares_own`, a branch does not count if it has one of these steps itself.
        """
        closed = self._closed(ids, are_pipelines=False)
        return {
            id_
            for id_, node, index in self._branches()
            if (children := closed.get(node))
            and (index not in children if spares_own else children != {index})
        }

    def _closed(self, ids: Set[str], *, are_pipelines: bool) -> dict[Position, set[int]]:
        """Return the pipelines or lists that these steps close, with the children they are in."""
        children = defaultdict[Position, set[int]](set)
        for id_ in self._steps.keys() & ids:
            for cause, part in _closed_parts(self.canvases, self._steps[id_]):
                program = self.canvases[cause.canvas].program
                for depth in range(len(part), len(cause.path)):
                    if isinstance(at(program, cause.path[:depth]), Pipeline) is are_pipelines:
                        children[cause.canvas, cause.path[:depth]].add(cause.path[depth])
        return children

    def _branches(self) -> Iterator[tuple[str, Position, int]]:
        """Yield each step with each node around it, and with the child that contains the step."""
        for id_, step in self._steps.items():
            for depth, index in enumerate(step.path):
                yield id_, (step.canvas, step.path[:depth]), index


def _closed_parts(
    canvases: Mapping[CallId, Canvas], step: Pointer | None
) -> Iterator[tuple[Pointer, Path]]:
    """Yield the position of a final failure and the part that it closes, from the inside out."""
    while step and (canvas := canvases.get(step.canvas)):
        part = omitted_item(canvas.program, step.path) or part_of(canvas.program, step.path)
        yield step, part
        step = None if part else canvas.outer_pointer
