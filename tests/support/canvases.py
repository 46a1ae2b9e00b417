"""Canvases for tests: small trees, and a worker that plays all of their steps by plain functions."""

import json
import random
from collections.abc import Callable, Sequence
from typing import Any

from msgspec import structs

from flowctl.model.calls.canvas import (
    BOUND,
    Canvas,
    Funnel,
    Launch,
    Node,
    Parallel,
    Pipeline,
    Segment,
    Step,
)
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import REJECTED, Failure, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.stores import call

BAD = Failure(type="ValueError", message="bad row", traceback="Traceback: bad row")

FUNCTIONS: dict[str, Callable[[Any], Any]] = {
    "a.mark": lambda value: ["a", value],
    "b.mark": lambda value: ["b", value],
    "c.list": lambda value: [value, value, value],
    "d.size": lambda value: len(json.dumps(value)),
    "e.null": lambda value: None,
}
"""What the sockets of these tests do."""


def step(socket: str = "a.mark") -> Step:
    """A step."""
    return Step(socket=socket)


def pipeline(*steps: Node) -> Pipeline:
    """One after the other."""
    return Pipeline(steps=steps)


def parallel(*branches: Node, keep: bool = False) -> Parallel:
    """All at once."""
    return Parallel(branches=branches, keep=keep)


def funnel(*branches: Node, final: Node, keep: bool = False) -> Funnel:
    """All at once, then one."""
    return Funnel(branches=branches, final=final, keep=keep)


def segment(inner: Node, size: int) -> Segment:
    """A call a chunk."""
    return Segment(step=inner, size=size)


def evaluate(node: Node, value: Any) -> Any:
    """What plain Python makes of a value on a tree."""
    if isinstance(node, Step):
        return FUNCTIONS[node.socket](value)
    if isinstance(node, Pipeline):
        for step in node.steps:
            value = evaluate(step, value)
        return value
    if isinstance(node, Segment):
        cuts = range(0, len(value), node.size)
        return [evaluate(node.step, value[cut : cut + node.size]) for cut in cuts]
    found = [evaluate(branch, value) for branch in node.branches]
    return evaluate(node.final, found) if isinstance(node, Funnel) else found


def launch_commit(program: Node, value: Any, id_: str = "root", **canvas: Any) -> Finished:
    """What is committed where a canvas begins."""
    run_id = str(canvas.pop("run_id", "run"))
    made = Canvas(id=CallId(id_), run_id=run_id, network="shop", program=program, **canvas)
    root = call(
        id_,
        run_id=run_id,
        socket="pipeline",
        status=CallStatus.WAITING,
        finished_at=None,
        duration=None,
        worker="",
    )
    return Finished(call=root, launch=Launch(canvas=made, input=Value(json.dumps(value).encode())))


def returned_commit(program: Node, step: Outgoing | None = None, **fields: Any) -> Finished:
    """What is committed where a task returns a composition: the call `task`, or a step."""
    id_ = step.message.id if step else "task"
    outer = step.message.canvas if step else ""
    marks = {"is_returned": True, "is_composition": True}
    made = launch_commit(program, 5, id_, exit="shop.parse.rows", outer=outer, **marks)
    parent = step.message.parent if step else ""
    values = {"socket": "parse.rows", "worker": "w", "parent": parent, "canvas": outer}
    made.call = structs.replace(made.call, duration=0.25, **values | fields)
    return made


def rejection_commit(outgoing: Outgoing, **fields: Any) -> Finished:
    """What is committed of a step that a person rejected."""
    made = failure_commit(outgoing, Failure(type=REJECTED, message="no"))
    made.call = structs.replace(made.call, **fields)
    return made


def success_commit(outgoing: Outgoing, **fields: Any) -> Finished:
    """What is committed of a step that its function finished."""
    message = outgoing.message
    socket = outgoing.queue.partition(".")[2]
    of_message = {"run_id": message.run_id, "parent": message.parent, "canvas": message.canvas}
    record = call(message.id, socket=socket, **of_message | fields)
    value = json.loads(message.body)
    if message.content_type == BOUND:
        value = value["input"]
    result = json.dumps(FUNCTIONS[socket](value)).encode()
    return Finished(call=record, result=Value(result), pointer=message.canvas)


def failure_commit(outgoing: Outgoing, failure: Failure = BAD) -> Finished:
    """What is committed of a step that failed."""
    made = success_commit(outgoing, status=CallStatus.FAILED, failure=failure)
    made.result = None
    return made


def cancel_commit(outgoing: Outgoing) -> Finished:
    """What is committed of a step that a person ended."""
    made = failure_commit(outgoing, Failure(type="cancelled", message="a person cancelled it"))
    made.call = structs.replace(made.call, status=CallStatus.CANCELLED)
    return made


def play(store: Store, start: Finished, *, seed: int = 0, most: int = 4) -> list[str]:
    """Work a canvas off in any order, with repeats; return the ids of the calls that ran."""
    luck = random.Random(seed)
    waiting = list(store.traffic.recorder.commit([start]).next_steps[start.call.id])
    ran: list[str] = []
    while waiting:
        luck.shuffle(waiting)
        some, waiting = waiting[:most], waiting[most:]
        batch = [success_commit(outgoing) for outgoing in some]
        follow = store.traffic.recorder.commit(batch).next_steps
        assert set(follow) == {finished.call.id for finished in batch}
        ran += [finished.call.id for finished in batch]
        if luck.random() < 0.3:
            repeat_all(store, batch)
        store.traffic.outbox.mark_sent(some)
        waiting += [outgoing for more in follow.values() for outgoing in more]
    return ran


def repeat_all(store: Store, batch: Sequence[Finished]) -> None:
    """Commit the same outcomes again, as another worker would."""
    for finished in batch:
        again = call(
            finished.call.id,
            run_id=finished.call.run_id,
            socket=finished.call.socket,
            worker="late",
        )
        assert (
            store.traffic.recorder.commit([Finished(call=again, pointer=finished.pointer)]).won
            == set()
        )


def value_of(store: Store, id_: str = "root") -> Any:
    """The result of a canvas that has ended well."""
    assert store.traffic.calls.get(id_).status is CallStatus.FINISHED
    return json.loads(store.traffic.calls.result(id_).body)
