"""Starts the composition that a function has returned, as a canvas. Pure.

The call then waits, and ends with the canvas (`flowctl/state/calls/canvas_ends.py`).
"""

from datetime import datetime

import msgspec
from msgspec import structs

from agentd.worker.call import routing
from agentd.worker.call.routing import CallEnd, CallRoute
from agentd.worker.call.sent_calls import socket_of_step
from flowctl.base import decoding
from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import (
    DEEPEST,
    Canvas,
    Composed,
    Funnel,
    Launch,
    Segment,
    Step,
    nodes,
)
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Message, run_attributes
from flowctl.model.calls.values import NULL
from flowctl.recipe.load.canvases import rename_sockets


def launch_composition(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    """Return what is committed for a call whose function has returned a composition.

    Raises:
        InvalidInput: the composition is invalid, or it or a send names a socket that the network
            lacks.
    """
    composed = _read(outcome.result.body)
    names = {node.socket for _, node in nodes(composed.program) if isinstance(node, Step)}
    sockets: dict[str, str] = {
        name: socket_of_step(name, route.network, route.queues, route.names) for name in names
    }

    limit = route.socket.spec.limit
    canvas = Canvas(
        id=message.id,
        run_id=message.run_id,
        network=route.network,
        program=rename_sockets(composed.program, sockets),
        name=route.socket.name,
        exit=route.socket.queue,
        outer=message.canvas,
        reply_to=message.reply_to,
        gathers=message.gathers if outcome.gathers is None else outcome.gathers,
        hops=message.hops if message.round else message.hops + 1,
        round=message.round,
        first_round=message.parent if message.round else "",
        keeps_place=bool(limit and limit.covers_composition),
        is_returned=True,
        is_composition=True,
        values=composed.values,
        **run_attributes(message),
    )

    call = structs.replace(
        routing.waiting_record(route, message, received_at=received_at),
        started_at=outcome.started_at,
        duration=outcome.duration,
        output=outcome.printed,
        version=outcome.version,
    )

    launch = Launch(canvas=canvas, input=NULL, resumes=message.resumes)
    finished = Finished(call=call, launch=launch)
    if outcome.sends:
        routing.add_sends(finished, route, message, outcome)
    return finished


def _read(body: bytes) -> Composed:
    """Return the composition of an executor, whose code can write any frame."""
    try:
        composed = decoding.decode(body, Composed)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidInput(f"the executor sent an invalid composition: {error}") from error
    for depth, node in nodes(composed.program):
        if depth > DEEPEST:
            raise InvalidInput(f"the composition is nested more than {DEEPEST} levels deep")
        if isinstance(node, Funnel | Segment) or (depth == 0 and isinstance(node, Step)):
            raise InvalidInput("the executor sent an invalid composition")
    return composed
