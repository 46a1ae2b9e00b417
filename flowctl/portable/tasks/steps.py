"""The tree of a composition, and its form as a canvas (`flowctl.model.calls.canvas`)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

from flowctl.portable.formats.references import KEY, ids_in

ARGUMENTS = "application/x-flowctl-arguments"
"""As in `flowctl.model.calls.inputs`, which executors cannot import."""
COMPOSITION = "application/x-flowctl-composition+json"
"""The content type of the outcome of a function that returns a composition; the body is from
`describe`.
"""
MOST_STEPS = 100_000
DEEPEST = 200
"""The limits of a canvas, which a composition checks while it is built."""
NOT_DEBOUNCED = (
    "`debounce` does not apply to a step, because its composition needs each result;"
    " to debounce the calls, send them instead"
)
NOT_JOINED = (
    "a step does not wait in the `join` of its task; to wait for the other values, "
    "end the composition"
    " before this task, and plug the task that returns it to this one with argument=..."
)

Time = float | datetime
"""Seconds from the start of a part, or a moment."""


class Step(NamedTuple):
    """One call of a task or an approval."""

    target: Any
    """It has `app`, `name` and `socket`."""
    value: Any = None
    """JSON values: the whole input; without a `content_type`, the arguments beside the previous
    result.
    """
    content_type: str = ""
    delay: Time = 0.0
    priority: str = ""

    @property
    def size(self) -> int:
        """The number of steps."""
        return 1

    @property
    def depth(self) -> int:
        """The number of levels around the innermost step."""
        return 0


class Series(NamedTuple):
    """Parts that run one after the other; see `in_series`."""

    parts: tuple[Part, ...]
    size: int
    depth: int


class Branches(NamedTuple):
    """Parts that run in parallel; see `in_parallel`."""

    parts: tuple[Part, ...]
    size: int
    depth: int
    on_failure: str
    """What a failed part does: `fail` the whole, or `omit` or `keep` its place in the list."""
    omit_cancelled: bool = False


class Guard(NamedTuple):
    """A body, and the step that handles its failure; see `with_handler`."""

    parts: tuple[Part, ...]
    size: int
    depth: int
    always: bool
    """Whether the handler also runs after a result."""


class Deadline(NamedTuple):
    """One part that must have ended at a time; see `with_deadline`."""

    parts: tuple[Part, ...]
    size: int
    depth: int
    at: Time


Part = Step | Series | Branches | Guard | Deadline


def kept_arguments(arguments: Any) -> Any:
    """Return a snapshot of converted arguments that are sent only later."""
    from flowctl.portable.formats.snapshots import snapshot  # its imports take time

    return snapshot(arguments)


def in_series(first: Part, second: Part) -> Series:
    """Return one series of both, so that a long chain is not nested."""
    start = _as_series(first)
    end = _as_series(second)
    size = start.size + end.size
    depth = max(start.depth, end.depth)
    check_size(size)
    check_depth(depth)
    return Series(start.parts + end.parts, size, depth)


def _as_series(part: Part) -> Series:
    return part if isinstance(part, Series) else Series((part,), part.size, part.depth + 1)


def in_parallel(parts: Iterable[Part], *, on_failure: str = "fail") -> Branches:
    """Return parts as branches; an endless source is read only up to the limit of steps."""
    branches = []
    size = 0
    for part in parts:
        branches.append(part)
        size += max(part.size, 1)  # an empty part is a node, too
        check_size(size)
    depth = max((part.depth + 1 for part in branches), default=0)
    check_depth(depth)
    return Branches(tuple(branches), size, depth, on_failure)


def omitting_cancelled(items: Branches) -> Branches:
    """Return the items of a map, of which a cancelled one leaves the list and lets the others run.

    Raises:
        TypeError: the map keeps failures, or an item has several branches.
    """
    if items.on_failure == "keep":
        raise TypeError(
            'map(): on_failure="keep" has a Failure in the place of a cancelled item; '
            "remove it, or `omit_cancelled`"
        )
    if items.on_failure == "omit":
        return items
    if any(map(_has_branches, items.parts[:1])):  # all items have the same form
        raise TypeError(
            "map(): with `omit_cancelled`, an item cannot contain parallel(); "
            "map a task that returns that composition"
        )
    return items._replace(omit_cancelled=True)


def _has_branches(part: Part) -> bool:
    if isinstance(part, Step):
        return False
    return isinstance(part, Branches) or any(map(_has_branches, part.parts))


def with_handler(body: Part, handler: Part, *, always: bool) -> Guard:
    """Return a part with the step of a `catch` or an `always`."""
    check_size(body.size + 1)
    check_depth(body.depth + 1)
    return Guard((body, handler), body.size + 1, body.depth + 1, always)


def with_deadline(body: Part, at: Time) -> Deadline:
    """Return a part that fails unless it has ended at a time."""
    check_depth(body.depth + 1)
    return Deadline((body,), body.size, body.depth + 1, at)


def check_size(steps: int) -> None:
    """Raise InvalidInput for more steps than a composition can have."""
    if steps > MOST_STEPS:
        raise _invalid_input(
            f"the composition has more than {MOST_STEPS:,} steps; "
            "map batches of values to a task that maps their items"
        )


def check_depth(levels: int) -> None:
    """Raise InvalidInput for more levels than a composition can have."""
    if levels > DEEPEST:
        raise _invalid_input(
            f"the composition is nested more than {DEEPEST} levels deep; "
            "give all branches to one parallel(), or let a task return the inner part"
        )


def _invalid_input(message: str) -> Exception:
    """Return the error with which a send also refuses such a canvas.

    Executors have a replacement for its class.
    """
    from flowctl.errors import InvalidInput

    return InvalidInput(message)


def steps_of(part: Part) -> Iterator[Step]:
    """Yield all steps, in the order of their declaration."""
    if isinstance(part, Step):
        yield part
        return
    for inner in part.parts:
        yield from steps_of(inner)


def describe(
    part: Part, socket_of: Callable[[Step], str], write: Callable[[Step], bytes]
) -> dict[str, Any]:
    """Return the `program` of a canvas, and the stored `values` that its arguments refer to.

    `write` returns the value of a step as JSON.
    """
    stored: dict[str, None] = {}

    def node_of(part: Part) -> dict[str, Any]:
        if not isinstance(part, Step):
            return _pattern(part, [node_of(inner) for inner in part.parts])
        node: dict[str, Any] = {"node": "step", "socket": socket_of(part)}
        if part.delay:
            node["delay"] = _written(part.delay)
        if part.priority:
            node["priority"] = part.priority
        if part.value is None and not part.content_type:
            return node
        body = write(part)
        stored.update(dict.fromkeys(ids_in(body)))
        if part.content_type:
            return {**node, "args": body.decode(), "content_type": part.content_type}
        return {**node, "named": body.decode()}

    program = node_of(_as_series(part) if isinstance(part, Step) else part)
    return {"program": program, "values": [{KEY: value_id} for value_id in stored]}


def _pattern(part: Series | Branches | Guard | Deadline, inner: list[Any]) -> dict[str, Any]:
    """Return the node of a part, from the nodes of its inner parts."""
    if isinstance(part, Series):
        return {"node": "pipeline", "steps": inner}
    if isinstance(part, Guard):
        return {"node": "guard", "body": inner[0], "handler": inner[1], "always": part.always}
    if isinstance(part, Deadline):
        return {"node": "deadline", "body": inner[0], "at": _written(part.at)}
    return {
        "node": "parallel",
        "branches": inner,
        "keep": part.on_failure != "fail",
        "omit": part.on_failure == "omit",
        "catch": part.on_failure == "keep",
        **({"omit_cancelled": True} if part.omit_cancelled else {}),
    }


def _written(time: Time) -> float | str:
    return time.isoformat() if isinstance(time, datetime) else time
