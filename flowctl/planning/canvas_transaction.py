"""Collects the moves of canvases in one transaction, as messages and records. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec import json, structs

from flowctl.model.addresses import SocketName
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.canvas import (
    FAILURE,
    Canvas,
    Path,
    Pointer,
    around,
    path_text,
    place_id,
    result_id,
)
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.model.ids import CallId, RunId, derived_id
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import (
    Arrive,
    Break,
    Close,
    End,
    Move,
    Open,
    Send,
    describe_path,
    fail_child,
)

Place = tuple[CallId, Path]


@dataclass(frozen=True, slots=True)
class Arrival:
    """A value of a list, and the call whose outcome it is."""

    index: int
    body: bytes
    cause: CallId


@dataclass(slots=True)
class CanvasChanges:
    """Collects changes; each message belongs to the call that caused it."""

    now: datetime
    outgoing: list[tuple[CallId, Outgoing]] = field(default_factory=list)
    opened: dict[CallId, Call] = field(default_factory=dict)
    """Started patterns, except roots, which are recorded already."""
    roots: dict[CallId, int] = field(default_factory=dict)
    """Started roots, with the number of calls that they start."""
    nodes: list[tuple[CallId, str, int]] = field(default_factory=list)
    closed: dict[CallStatus, list[CallId]] = field(default_factory=lambda: defaultdict(list))
    """Ended patterns with their status."""
    arrivals: dict[Place, list[Arrival]] = field(default_factory=lambda: defaultdict(list))
    ended: list[tuple[Canvas, Value]] = field(default_factory=list)
    broken: list[tuple[Canvas, Path, CallId, Failure]] = field(default_factory=list)
    answers: list[tuple[Message, Answer]] = field(default_factory=list)
    """Replies to send after the commit to senders that wait for a canvas."""
    _moments: int = 0

    def follow(self, canvas: Canvas, moves: Iterable[Move], cause: CallId) -> None:
        """Collect the moves that follow from the outcome of `cause`."""
        for move in moves:
            self._collect(canvas, move, cause)

    def _collect(self, canvas: Canvas, move: Move, cause: CallId) -> None:
        if isinstance(move, Send):
            self._send(canvas, move, cause)
        elif isinstance(move, Open):
            self._open(canvas, move)
        elif isinstance(move, Close):
            self._close(place_id(canvas.id, move.path), CallStatus.FINISHED)
        elif isinstance(move, Arrive):
            arrival = Arrival(move.index, move.value.body, cause)
            self.arrivals[canvas.id, move.path].append(arrival)
        elif isinstance(move, End):
            self._end(canvas, move.value, cause)
        elif isinstance(move, Break):
            self._break(canvas, move, cause)

    def _send(self, canvas: Canvas, move: Send, cause: CallId) -> None:
        if len(move.value.body) > MAX_SENT:
            failure = _too_large("input", move.value)
            self.follow(canvas, fail_child(canvas.program, move.path, failure), cause)
        else:
            self.outgoing.append((cause, _step_message(canvas, move, self._moment())))

    def _end(self, canvas: Canvas, value: Value, cause: CallId) -> None:
        if canvas.exit and len(value.body) > MAX_SENT:
            self._break(canvas, Break((), _too_large("result", value)), cause)
        else:
            self.ended.append((canvas, value))
            self._exit(canvas, cause, value, result_id(canvas.id))

    def _break(self, canvas: Canvas, move: Break, cause: CallId) -> None:
        failure = move.failure
        if move.path:  # else it is the canvas itself, which is named already
            message = f"{describe_path(canvas.program, move.path)}: {failure.message}"
            failure = structs.replace(failure, message=message)
        self.broken.append((canvas, move.path, cause, failure))
        status = CallStatus.FAILED if failure.is_of_step else CallStatus.CANCELLED
        for path in around(move.path):
            self._close(place_id(canvas.id, path), status)

    def _moment(self) -> datetime:
        """Return the present time, each time slightly later, which keeps the order of branches."""
        self._moments += 1
        return self.now + timedelta(microseconds=self._moments)

    def _open(self, canvas: Canvas, move: Open) -> None:
        self.nodes.append((canvas.id, path_text(move.path), move.total))
        if not move.path:
            self.roots[canvas.id] = move.starts
            return
        call = _pattern(canvas, move, self._moment())
        self.opened[call.id] = call

    def _close(self, call_id: CallId, status: CallStatus) -> None:
        if (call := self.opened.get(call_id)) is None:
            self.closed[status].append(call_id)
        else:
            self.opened[call_id] = structs.replace(
                call, status=status, finished_at=self.now, duration=0.0
            )

    def exit_broken(
        self, canvas: Canvas, cause: CallId, failure: Failure, earlier: int = 0
    ) -> None:
        """Send the failure of a canvas over the plugs of its processor.

        `earlier` is the number of its failures that were retried.
        """
        number = f"{failure.attempt}.{earlier}" if earlier else str(failure.attempt)
        call_id = CallId(derived_id("broken", canvas.id, cause, number))
        self._exit(canvas, cause, Value(json.encode(failure), FAILURE), call_id)

    def _exit(self, canvas: Canvas, cause: CallId, value: Value, call_id: CallId) -> None:
        """Send the result of a canvas over the plugs of its processor."""
        if canvas.exit:
            message = canvas.report(call_id, value, self.now)
            self.outgoing.append((cause, Outgoing(queue=canvas.exit, message=message)))


def _too_large(what: str, value: Value) -> Failure:
    """Return an error if a value exceeds the size limit of messages."""
    size = f"{len(value.body):,} bytes are over the limit of {MAX_SENT:,}"
    return Failure(type="TooLarge", message=f"its {what} cannot be sent: {size}")


def _step_message(canvas: Canvas, move: Send, now: datetime) -> Outgoing:
    message = canvas.message(move.path[:-1]).child(
        place_id(canvas.id, move.path),
        move.value,
        hops=canvas.hops,
        canvas=Pointer(canvas.id, move.path, move.keep, canvas.is_composition).text(),
        sent_at=now,
    )
    return Outgoing(queue=canvas.queue_of(move.step), message=message)


def _pattern(canvas: Canvas, move: Open, now: datetime) -> Call:
    return Call(
        id=place_id(canvas.id, move.path),
        run_id=RunId(canvas.run_id),
        parent=place_id(canvas.id, move.path[:-1]),
        network=canvas.network,
        socket=SocketName(move.name),
        plug="",
        argument="",
        status=CallStatus.WAITING,
        attempt=1,
        worker="",
        agent="",
        sent_at=None,
        received_at=now,
        started_at=now,
        finished_at=None,
        duration=None,
        outputs=move.starts,
    )
