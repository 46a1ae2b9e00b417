"""Inputs that users type as JSON: the whole input of a call, or its arguments."""

import json

from msgspec.structs import replace

from flowctl.model.addresses import socket_name
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.arguments import function_of, join_arguments
lazy from flowctl.services.networks import recipe_reading


def needed_arguments(spec: NetworkSpec, socket: str) -> tuple[str, ...]:
    """Return the arguments that a call of a socket needs, if there are several."""
    for processor in spec.processors:
        for socket_spec in processor.sockets:
            if socket_name(processor.name, socket_spec.name) == socket:
                return join_arguments(
                    socket_spec, function_of(processor, socket_spec, recipe_reading.source_text)
                )
    return ()


def with_arguments(spec: NetworkSpec, socket: str, payload: Payload) -> Payload:
    """Return an input as the arguments of its function.

    That applies only to a JSON object with all that a join needs; other inputs stay unchanged.
    """
    if payload.content_type != JSON or payload.argument:
        return payload
    needed = needed_arguments(spec, socket)
    value = json.loads(payload.body) if needed else None
    has_all = isinstance(value, dict) and set(needed) <= value.keys()
    return replace(payload, content_type=ARGUMENTS) if has_all else payload
