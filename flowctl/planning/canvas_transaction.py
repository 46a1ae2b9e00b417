"""Collects the moves of canvases in one pass of a commit, as messages and records. Pure.

Each move names two calls: the move follows from the outcome of `cause`, and `owner` is the call of
the commit that sends the messages. The two differ when the end of one canvas completes a step of
another canvas.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec import Struct, json, structs

from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Answer, Call, workerless_call
from flowctl.model.calls.canvas import FAILURE, Canvas, Guard, moment_of, node_id, result_id
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.pointers import Path, Pointer, path_text
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.model.ids import CallId, RunId, derived_id
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import (
    Arrive,
    Break,
    Close,
    End,
    Hold,
    Move,
    Open,
    Send,
    at,
    describe_path,
    fail_child,
    is_last_step,
    pointer_of,
)

CanvasPosition = tuple[CallId, Path]


class Arrival(Struct, frozen=True):
    """A value of a list."""

    index: int
    body: bytes
    cause: CallId
    owner: CallId
    is_failure: bool


class StepEnd(Struct, frozen=True):
    """The result or failure of the call that is a step."""

    pointer: Pointer
    call: CallId
    owner: CallId
    outcome: Value | Failure
    reraises: bool = False
    """See `Finished.reraises`."""


class PatternEnd(Struct, frozen=True):
    """A pattern or a whole canvas that has its result."""

    id: CallId
    run_id: RunId
    size: int = 0
    """Bytes of the result; only a whole canvas stores one."""
    outputs: int = 0
    """The number of calls that the result starts over plugs."""


@dataclass(slots=True)
class CanvasChanges:
    """Collects changes."""

    now: datetime
    steps: list[StepEnd] = field(default_factory=list)
    """The steps whose moves have yet to be followed."""
    outgoing: list[tuple[CallId, Outgoing]] = field(default_factory=list)
    """Messages with their owners."""
    opened: dict[CallId, Call] = field(default_factory=dict)
    """Started patterns, except roots, which are recorded already."""
    nodes: list[tuple[CallId, str, int, datetime | None]] = field(default_factory=list)
    """Started patterns: canvas, position, length of the list, and deadline."""
    lists: list[tuple[Canvas, Path, int]] = field(default_factory=list)
    """Those of them that have a list, with its length."""
    held: list[tuple[CallId, Hold]] = field(default_factory=list)
    """The guards whose handlers start, each with its canvas."""
    finished: list[PatternEnd] = field(default_factory=list)
    arrivals: dict[CanvasPosition, list[Arrival]] = field(default_factory=lambda: defaultdict(list))
    ended: list[tuple[Canvas, Value, CallId]] = field(default_factory=list)
    """Canvases with their results, and the owners of these."""
    broken: list[tuple[CallId, Path, CallId, Failure]] = field(default_factory=list)
    """Failed positions, each with its canvas and cause."""
    touched: dict[CallId, dict[Path, CallId]] = field(default_factory=dict)
    """The positions at which a step has ended, with the owner, by their canvas."""
    answers: list[tuple[Message, Answer]] = field(default_factory=list)
    """Replies to send after the commit to senders that wait for a canvas."""
    _moments: int = 0

    @property
    def has_work(self) -> bool:
        """Whether anything was collected."""
        return bool(self.steps or self.nodes or self.touched or self.outgoing or self.answers)

    def touch(self, canvas: Canvas, path: Path, owner: CallId) -> None:
        """Note that the parts around a position may have no step left to run."""
        self.touched.setdefault(canvas.id, {})[path] = owner

    def follow(self, canvas: Canvas, moves: Iterable[Move], cause: CallId, owner: CallId) -> None:
        """Collect the moves that follow from the outcome of `cause`."""
        for move in moves:
            self._collect(canvas, move, cause, owner)

    def _collect(self, canvas: Canvas, move: Move, cause: CallId, owner: CallId) -> None:
        if isinstance(move, Send):
            self._send(canvas, move, cause, owner)
        elif isinstance(move, Open):
            self._open(canvas, move)
        elif isinstance(move, Close):
            self._close(canvas, move)
        elif isinstance(move, Arrive):
            arrival = Arrival(move.index, move.value.body, cause, owner, move.is_failure)
            self.arrivals[canvas.id, move.path].append(arrival)
        elif isinstance(move, End):
            self._end(canvas, move.value, cause, owner)
        elif isinstance(move, Break):
            self._break(canvas, move, cause, owner)
        elif isinstance(move, Hold):
            self.held.append((canvas.id, move))

    def _send(self, canvas: Canvas, move: Send, cause: CallId, owner: CallId) -> None:
        if len(move.value.body) > MAX_SENT:
            self._break(canvas, Break(move.path, _too_large("input", move.value)), cause, owner)
        else:
            self.outgoing.append((owner, _step_message(canvas, move, self._moment())))

    def _end(self, canvas: Canvas, value: Value, cause: CallId, owner: CallId) -> None:
        if canvas.exit and len(value.body) > MAX_SENT:
            self._break(canvas, Break((), _too_large("result", value)), cause, owner)
        else:
            self.ended.append((canvas, value, owner))

    def _break(self, canvas: Canvas, move: Break, cause: CallId, owner: CallId) -> None:
        self.broken.append((canvas.id, move.path, cause, _with_position(canvas, move, cause)))
        self.touch(canvas, move.path, owner)

    def _moment(self) -> datetime:
        """Return the present time, each time slightly later, which keeps the order of branches."""
        self._moments += 1
        return self.now + timedelta(microseconds=self._moments)

    def _open(self, canvas: Canvas, move: Open) -> None:
        deadline = None if move.deadline is None else moment_of(move.deadline, self.now)
        self.nodes.append((canvas.id, path_text(move.path), move.total, deadline))
        if move.total:
            self.lists.append((canvas, move.path, move.total))
        if move.path:
            call = _pattern(canvas, move, self._moment())
            self.opened[call.id] = call

    def _close(self, canvas: Canvas, move: Close) -> None:
        call_id = node_id(canvas.id, move.path)
        if (call := self.opened.get(call_id)) is None:
            self.finished.append(PatternEnd(call_id, RunId(canvas.run_id)))
        else:
            self.opened[call_id] = structs.replace(
                call, status=CallStatus.FINISHED, finished_at=self.now, duration=0.0
            )

    def report_result(self, canvas: Canvas, result: Value, owner: CallId) -> None:
        """Send the result of a canvas to its `exit`."""
        self._report(canvas, result, result_id(canvas.id), owner)

    def report_failure(
        self, canvas: Canvas, failure: Failure, cause: CallId, earlier: int, owner: CallId
    ) -> None:
        """Send the failure of a canvas to its `exit`, after so many `earlier` ones."""
        number = f"{failure.attempt}.{earlier}" if earlier else str(failure.attempt)
        call_id = CallId(derived_id("broken", canvas.id, cause, number))
        self._report(canvas, Value(json.encode(failure), FAILURE), call_id, owner)

    def _report(self, canvas: Canvas, value: Value, call_id: CallId, owner: CallId) -> None:
        message = canvas.report(call_id, value, self.now)
        self.outgoing.append((owner, Outgoing(queue=canvas.exit, message=message)))


def _with_position(canvas: Canvas, move: Break, cause: CallId) -> Failure:
    """Return a failure whose message names the step, unless it becomes a value.

    The canvas itself is named already, and so is a step of an inner composition or of a guard.
    """
    failure = move.failure
    is_of_inner = failure.step and failure.step != cause
    is_passed_on = isinstance(at(canvas.program, move.path), Guard)
    if not move.path or is_of_inner or is_passed_on or _is_taken(canvas, move):
        return failure
    message = f"{describe_path(canvas.program, move.path)}: {failure.message}"
    return structs.replace(failure, message=message)


def _is_taken(canvas: Canvas, move: Break) -> bool:
    """Return whether a failure will be omitted, or be given to a task."""
    if pointer_of(canvas, move.path).is_caught:
        return True
    return not isinstance(next(fail_child(canvas.program, move.path, move.failure)), Break)


def _too_large(what: str, value: Value) -> Failure:
    """Return an error if a value exceeds the size limit of messages."""
    size = f"{len(value.body):,} bytes are over the limit of {MAX_SENT:,}"
    return Failure(type="TooLarge", message=f"its {what} cannot be sent: {size}")


def _step_message(canvas: Canvas, move: Send, now: datetime) -> Outgoing:
    queue = canvas.queue_of(move.step)
    pointer = pointer_of(canvas, move.path)
    if pointer.is_handler:  # its failure is a dead letter, even if an outer part continues
        pointer = structs.replace(pointer, keep=False, is_caught=False)

    message = canvas.message(move.path[:-1]).child(
        node_id(canvas.id, move.path),
        move.value,
        hops=canvas.hops,
        canvas=pointer.text(),
        sent_at=now,
    )

    if canvas.is_returned and queue == canvas.exit and is_last_step(canvas.program, move.path):
        first_round = canvas.first_round or canvas.id
        message = structs.replace(message, round=canvas.round + 1, parent=first_round)

    step = move.step
    if step.priority or pointer.is_handler:
        priority = step.priority or message.priority
        message = structs.replace(message, priority=priority, cleans_up=pointer.cleans_up)

    delay = (moment_of(step.delay, now) - now).total_seconds() if step.delay else 0.0
    return Outgoing(queue=queue, message=message, delay=max(0.0, delay))


def _pattern(canvas: Canvas, move: Open, now: datetime) -> Call:
    pointer = pointer_of(canvas, move.path)
    call = workerless_call(
        node_id(canvas.id, move.path),
        run_id=RunId(canvas.run_id),
        parent=node_id(canvas.id, move.path[:-1]),
        network=canvas.network,
        socket=SocketName(move.name),
        started_at=now,
        canvas=pointer.text() if pointer.is_caught else "",
    )
    return structs.replace(call, outputs=move.starts)
