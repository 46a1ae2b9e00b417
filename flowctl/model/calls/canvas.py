"""A canvas: calls that make up one larger call, as a tree of patterns whose leaves are sockets.

The tree is immutable once it is sent. Messages carry only a `Pointer` to their node. The next steps
after a result are derived from the tree and the node (`planning/canvas.py`), in the transaction
that records the result (`state/calls/canvas.py`).
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import lru_cache
from typing import TYPE_CHECKING, Annotated, Union

from msgspec import Struct, structs

from flowctl.base.real_datetime import DATETIME
from flowctl.model.addresses import (
    NO_QUEUE,
    QueueName,
    SocketName,
    SocketReference,
    queue_of,
    resolve_reference,
)
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.messages import (
    RESULT_PLUG,
    Failure,
    Gather,
    Message,
    RunAttributes,
    SendOptions,
    run_attributes,
)
from flowctl.model.calls.pointers import Path, Pointer, path_text, read_pointer
from flowctl.model.calls.values import NULL, Value
from flowctl.model.declarations import CommandOption, RecipeKey
from flowctl.model.ids import CallId, child_call_id, descendant_id
from flowctl.model.states import CallStatus

BOUND = "application/x-flowctl-bound+json"
"""Content type of an input that is combined with arguments given in the canvas."""
FAILURE = "application/x-flowctl-failure+json"
"""Content type of a message that reports the failure of a canvas in a recipe."""
START, COMPLETE = "start", "complete"
"""The sockets of a processor that is a canvas: one receives the input, the other forwards the
result.
"""
STEP_FAILED = Failure(type="step", message="one of its steps has no result", step="")
"""The failure of the patterns around a failed step of a composition."""
COMPOSITION = "composition"
"""Names a sent composition whose root is a guard or a deadline: "deadline failed" would mislead."""
DEEPEST = 200
"""Maximum nesting of patterns."""


class CanvasKeys(Struct, frozen=True, kw_only=True):
    """The keys of a processor that declare its canvas.

    A `ProcessorSpec` has it as one expression.
    """

    steps: Annotated[
        tuple[str, ...],
        RecipeKey(
            "pipeline, parallel, funnel, segment: sockets to call; a nested list runs in parallel.",
            "steps",
        ),
        CommandOption(
            "pipeline, parallel, funnel, segment: socket to call, or a canvas such as"
            " 'a.x | [b.y, c.z]' (repeatable).",
            "--step",
            "CANVAS",
        ),
    ] = ()
    final: Annotated[
        str, RecipeKey("funnel: socket that receives the list of results.", "step"), CommandOption()
    ] = ""
    size: Annotated[
        int | None, RecipeKey("segment: number of values per call.", least=1), CommandOption()
    ] = None
    errors: Annotated[
        bool,
        RecipeKey(
            "If a branch fails: fail the call (stop) or keep the failure as a value (keep).",
            "errors",
            "stop",
        ),
        CommandOption(
            "parallel, funnel, segment: return failures as values, or fail at the first.",
            "--keep-errors/--stop-at-errors",
        ),
    ] = False


if TYPE_CHECKING:
    Time = float | datetime
else:
    Time = float | DATETIME[0]
"""Seconds from the start of a node, or a moment."""


class Step(Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="node", tag="step"):
    """A call of a socket with the input."""

    socket: SocketReference
    args: str = ""
    """JSON list of positional arguments that replace the input."""
    named: str = ""
    """JSON object of keyword arguments, which are combined with the input."""
    content_type: str = ""
    """If set, `args` is the whole body of the message, of this type."""
    delay: Time = 0.0
    priority: str = ""


class Pipeline(Struct, frozen=True, kw_only=True, tag_field="node", tag="pipeline"):
    """Steps in sequence, each with the result of the previous one."""

    steps: tuple[Node, ...]


class Parallel(Struct, frozen=True, kw_only=True, tag_field="node", tag="parallel"):
    """Branches in parallel with the same input; the result is the list of results, in order."""

    branches: tuple[Node, ...]
    keep: bool = False
    """Whether a failure becomes the result of its branch, instead of failing the canvas."""
    omit: bool = False
    """With `keep`: whether the list lacks such a failure."""
    catch: bool = False
    """With `keep`: whether such a failure is caught, as by a `Guard`."""
    omit_cancelled: bool = False
    """Without `keep`: whether the list lacks a cancelled branch, which then closes no other one.

    Such a branch contains no list, so it has no other open step.
    """


class Funnel(Struct, frozen=True, kw_only=True, tag_field="node", tag="funnel"):
    """Branches in parallel, then `final` with the list of their results."""

    branches: tuple[Node, ...]
    final: Node
    keep: bool = False


class Segment(Struct, frozen=True, kw_only=True, tag_field="node", tag="segment"):
    """A list split into chunks of `size`, with one call per chunk.

    The result is the list of results.
    """

    step: Node
    size: int
    keep: bool = False


class Guard(Struct, frozen=True, kw_only=True, tag_field="node", tag="guard"):
    """A body, and a handler that receives its failure when no step of the body is left to run.

    The result of the handler replaces that failure, unless the handler raises it again.
    """

    body: Node
    handler: Step
    always: bool = False
    """Whether the handler also runs after a result. It then leaves the outcome unchanged."""


class Deadline(Struct, frozen=True, kw_only=True, tag_field="node", tag="deadline"):
    """A body that fails unless it has ended at a time."""

    body: Node
    at: Time


BODY, HANDLER = 0, 1
"""The indexes of the children of a `Guard`; a `Deadline` has only the first."""

Node = Union[Step, Pipeline, Parallel, Funnel, Segment, Guard, Deadline]  # noqa: UP007 - msgspec resolves it by name


def moment_of(time: Time, start: datetime) -> datetime:
    """Return a time of a node that starts at `start`."""
    return time if isinstance(time, datetime) else start + timedelta(seconds=time)


class Composed(Struct, frozen=True):
    """A composition of tasks; see `flowctl.portable.tasks.steps.describe`."""

    program: Node
    values: tuple[dict[str, str], ...] = ()
    """References to the stored values in its arguments, which are quoted, so that no search finds
    them there.
    """


def around(path: Path) -> list[Path]:
    """Return the paths of the patterns that contain a node, without the root.

    >>> around((1, 0, 2))
    [(1,), (1, 0)]
    """
    return [path[:depth] for depth in range(1, len(path))]


@lru_cache(maxsize=64)  # the steps of a pattern all need its ID, as their parent
def node_id(canvas: CallId, path: Path) -> CallId:
    """Return the call ID of a node, always the same; that of the root is the ID of the canvas."""
    return CallId(descendant_id(canvas, "canvas", canvas, path_text(path))) if path else canvas


class Canvas(RunAttributes, frozen=True, kw_only=True):
    """A canvas in progress, with the attributes that its steps inherit."""

    id: CallId
    """Also the ID of the call that represents the canvas."""
    run_id: str
    network: str
    """The default network of sockets."""
    program: Node
    name: str = ""
    """The socket of the call that represents the canvas."""
    exit: QueueName = NO_QUEUE
    """The queue of the socket over whose plugs the outcome leaves; none if a program sent it."""
    outer: str = ""
    """The pointer of the outer canvas, if this one is a step of it."""
    reply_to: str = ""
    """The recipient of a reply with the outcome."""
    gathers: tuple[Gather, ...] = ()
    hops: int = 0
    is_returned: bool = False
    """Whether the function of its call has returned it, as a composition."""
    is_composition: bool = False
    """Whether it is made of tasks. Its calls then fail with a step, and are no failures of their
    own.
    """
    values: tuple[dict[str, str], ...] = ()
    """See `Composed.values`."""
    nest: str = ""
    """The outermost canvas around it; empty if there is none."""
    round: int = 0
    """The `round` of the call that has returned it, if that is a later round of a loop."""
    first_round: str = ""
    """With `round`: the call with which the loop began."""
    keeps_place: bool = False
    """Whether it keeps the place that its call had in a limit (`state/calls/kept_places.py`)."""

    @property
    def is_tolerated(self) -> bool:
        """Whether an outer canvas omits or keeps its failure."""
        pointer = self.outer_pointer
        return pointer is not None and pointer.keep

    @property
    def outer_pointer(self) -> Pointer | None:
        """The step of the outer canvas that it is, if any."""
        return read_pointer(self.outer) if self.outer else None

    @property
    def has_handlers(self) -> bool:
        """Whether it has a `catch` or an `always`; this reads the whole tree."""
        return any(isinstance(node, Guard) for _, node in nodes(self.program))

    def task_message(self) -> Message:
        """Return a message for the call that waits for the canvas, with its tickets."""
        return structs.replace(self.message(), gathers=self.gathers, hops=self.hops)

    def message(self, path: Path = ()) -> Message:
        """Return a message for the call that represents the canvas, or a pattern in it.

        That call is the parent of its steps.
        """
        options = SendOptions(run_id=self.run_id, **run_attributes(self))
        return Message.first(node_id(self.id, path), NULL, options, reply_to=self.reply_to)

    def queue_of(self, step: Step) -> QueueName:
        """Return the queue that receives the message of a step."""
        return queue_of(*resolve_reference(self.network, step.socket))

    def report(self, call_id: CallId, value: Value, sent_at: datetime | None = None) -> Message:
        """Return the message that brings the outcome of the canvas to its `exit`."""
        return self.message().child(
            call_id,
            value,
            plug=RESULT_PLUG if self.is_returned else "",
            hops=self.hops + 1,
            gathers=self.gathers,
            canvas=self.outer,
            sent_at=sent_at,
        )


class Breakage(Struct, frozen=True):
    """The node at which a canvas has failed."""

    pointer: Pointer
    cause: CallId
    """The step that failed or was cancelled. If the canvas could not use a value, the call that
    produced it.
    """


def result_id(canvas: CallId) -> CallId:
    """Return the ID of the call of `complete` that receives the result; others report failures."""
    return child_call_id(canvas, COMPLETE, 0)


class Launch(Struct, frozen=True, kw_only=True):
    """A canvas that starts, and its input."""

    canvas: Canvas
    input: Value
    resumes: str = ""
    """That of the message of its call."""


def answer_of(canvas: Canvas, result: Value) -> tuple[Message, Answer]:
    """Return the reply for a canvas that succeeded."""
    answer = Answer(
        id=canvas.id, socket=SocketName(canvas.name), status=CallStatus.FINISHED, result=result
    )
    return canvas.message(), answer


def complaint_of(canvas: Canvas, failure: Failure) -> tuple[Message, Answer]:
    """Return the reply for a canvas that failed."""
    answer = Answer(
        id=canvas.id,
        socket=SocketName(canvas.name),
        status=CallStatus.FAILED,
        failure=failure.without_original(),
    )
    return canvas.message(), answer


def children(node: Node) -> tuple[Node, ...]:
    """Return the nodes directly below a node."""
    if isinstance(node, Pipeline):
        return node.steps
    if isinstance(node, Parallel):
        return node.branches
    if isinstance(node, Funnel):
        return (*node.branches, node.final)
    if isinstance(node, Guard):
        return node.body, node.handler
    if isinstance(node, Deadline):
        return (node.body,)
    return (node.step,) if isinstance(node, Segment) else ()


def nodes(program: Node) -> Iterator[tuple[int, Node]]:
    """Yield all nodes of a tree with their depths."""
    waiting = [(0, program)]
    while waiting:
        depth, node = waiting.pop()
        yield depth, node
        if not isinstance(node, Step):
            waiting += [(depth + 1, child) for child in reversed(children(node))]


def positioned_steps(program: Node) -> Iterator[tuple[Path, Step]]:
    """Yield all steps of a tree with their positions; of a segment, that of the first chunk."""
    waiting: list[tuple[Path, Node]] = [((), program)]
    while waiting:
        path, node = waiting.pop()
        if isinstance(node, Step):
            yield path, node
        waiting += [((*path, index), child) for index, child in enumerate(children(node))]


def name_of(node: Node) -> str:
    """Return the name of a node: its socket, or the name of its pattern."""
    if isinstance(node, Guard):
        return "always" if node.always else "catch"
    return node.socket if isinstance(node, Step) else type(node).__name__.lower()
