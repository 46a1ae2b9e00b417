"""The tree of a composition, and its form as a canvas (`flowctl.model.calls.canvas`)."""

from __future__ import annotations

from typing import Any, Callable, Iterator, NamedTuple, Union

from flowctl.portable.formats.references import KEY, ids_in

ARGUMENTS = "application/x-flowctl-arguments"
"""As in `flowctl.model.calls.inputs`, which executors cannot import."""
COMPOSITION = "application/x-flowctl-composition+json"
"""The content type of the outcome of a function that returns a composition; the body is from `describe`."""
NOT_DEBOUNCED = (
    "`debounce` does not apply to a step, because its composition needs each result;"
    " to debounce the calls, send them or connect the task with a plug"
)
NOT_JOINED = (
    "a step does not wait in the `join` of its task; to wait for the other values, end the composition"
    " before this task, and plug the task that returns it to this one with argument=..."
)


class Step(NamedTuple):
    """One call of a task or an approval."""

    target: Any
    """It has `app`, `name` and `socket`."""
    value: Any = None
    """JSON values: the whole input; without a `content_type`, the arguments beside the previous result."""
    content_type: str = ""


class Series(NamedTuple):
    """Parts that run one after the other."""

    parts: tuple[Part, ...]


class Branches(NamedTuple):
    """Parts that run in parallel."""

    parts: tuple[Part, ...]
    omits: bool = False
    """Whether the list of results is passed on without those of failed parts."""


Part = Union[Step, Series, Branches]


def kept_arguments(arguments: Any) -> Any:
    """Return a snapshot of converted arguments that are sent only later."""
    from flowctl.portable.formats.snapshots import snapshot  # its imports take time

    return snapshot(arguments)


def in_series(first: Part, second: Part) -> Series:
    """Return one series of both, so that a long chain is not nested."""
    sides = (side.parts if isinstance(side, Series) else (side,) for side in (first, second))
    return Series(tuple(part for side in sides for part in side))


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
        if isinstance(part, Series):
            return {"node": "pipeline", "steps": [node_of(inner) for inner in part.parts]}
        if isinstance(part, Branches):
            branches = [node_of(inner) for inner in part.parts]
            return {
                "node": "parallel",
                "branches": branches,
                "keep": part.omits,
                "omit": part.omits,
            }
        node = {"node": "step", "socket": socket_of(part)}
        if part.value is None and not part.content_type:
            return node
        body = write(part)
        stored.update(dict.fromkeys(ids_in(body)))
        if part.content_type:
            return {**node, "args": body.decode(), "content_type": part.content_type}
        return {**node, "named": body.decode()}

    program = node_of(Series((part,)) if isinstance(part, Step) else part)
    return {"program": program, "values": [{KEY: value_id} for value_id in stored]}
