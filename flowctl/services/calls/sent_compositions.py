"""Starts a composition again that a program has sent, from its stored canvas."""

from __future__ import annotations

from msgspec import structs

from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, Composed
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.services.calls import canvases
from flowctl.services.control import Control
from flowctl.services.records import call_descent


def send_again(control: Control, old: Call, canvas: Canvas, value: Value) -> CallId:
    """Send the canvas of a call as a new run, with the tags of the old one; return its call."""
    prepared = canvases.prepare(
        control,
        canvas.program,
        [Payload(value.body, value.content_type)],
        SendOptions(priority=canvas.priority),
        network=canvas.network,
        composed=Composed(canvas.program, canvas.values),
    )
    [launch] = prepared.launches
    launch.call = structs.replace(launch.call, replays=old.id)
    for socket in prepared.sockets[:1]:
        call_descent.inherit_tags(control, {launch.call.id: old}, socket)
    canvases.start(control, prepared)
    return launch.call.id
